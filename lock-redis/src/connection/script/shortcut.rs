//! Puts together the texts that the server gets.

/// If a script has this line, the text before it runs once for the whole batch.
const FOR_EACH_LOCK: &str = "\n-- For each lock:\n";

/// Lua that runs before a script, in the same request, and serves its usual case with less work for the server. It
/// raises no error, and leaves every other case to the script. The default is no shortcut.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
pub struct Shortcut {
    /// The shortcut for one lock. It returns the answer, or falls through to the script.
    pub(crate) alone: &'static str,
    /// For a batch, as `batch.lua` describes.
    pub(crate) batch: &'static str,
}

#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
impl Shortcut {
    /// The text that runs `script` for one lock.
    #[must_use]
    pub fn alone(&self, script: &str) -> String {
        if self.alone.is_empty() { script.to_owned() } else { ["do\n", self.alone, "end\n", script].concat() }
    }

    /// The text that runs `script` for a batch.
    #[must_use]
    pub fn batch(&self, script: &str) -> String {
        let (once, each) = script.split_once(FOR_EACH_LOCK).unwrap_or(("", script));
        let looped = include_str!("batch.lua").replacen("--[[each]]", each, 1).replacen("--[[once]]", once, 1);
        looped.replacen("--[[shortcut]]", self.batch, 1)
    }
}
