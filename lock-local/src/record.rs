//! The content of a state's file: the key and the label, for `list` and `inspect`. No decision of the protocol depends
//! on it.

/// The prefix and the key, each on a line. If the holder has a label, its token, the label's length in bytes and the
/// label follow, separated by spaces. Each grant overwrites the file from its start, so older bytes may follow.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) bytes: Vec<u8>,
}

impl Record {
    pub(crate) fn new(prefix: &str, key: &str, token: u64, label: Option<&str>) -> Self {
        let label = label.map_or_default(|label| format!("{token} {} {label}\n", label.len()));
        Self { bytes: format!("{prefix}\n{key}\n{label}").into_bytes() }
    }

    pub(crate) fn prefix_and_key(&self) -> Option<(&str, &str)> {
        let mut parts = self.parts();
        let prefix = parts.next()?;
        let key = parts.next()?;
        Some((str::from_utf8(prefix).ok()?, str::from_utf8(key).ok()?))
    }

    /// Returns the label, if it is that of the grant with `token`.
    pub(crate) fn label(&self, token: u64) -> Option<String> {
        let mut parts = self.parts();
        let _prefix = parts.next()?;
        let _key = parts.next()?;
        let rest = parts.next()?;
        let rest = String::from_utf8_lossy(rest);
        let (length, label) = rest.strip_prefix(&format!("{token} "))?.split_once(' ')?;
        Some(label.get(..length.parse().ok()?)?.to_owned())
    }

    /// The prefix, the key, and the rest.
    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.bytes.splitn(3, |byte| *byte == b'\n')
    }
}
