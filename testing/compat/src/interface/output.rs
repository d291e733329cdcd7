use std::process::Command;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// What a program has printed, and its exit code.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) printed: String,
    pub(crate) messages: String,
}

impl Output {
    pub(crate) fn of(command: &mut Command) -> Result<Self> {
        let ended = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
        Ok(Self {
            code: ended.status.code().ok_or_else(|| format!("{command:?}: {}", ended.status))?,
            printed: String::from_utf8(ended.stdout)?,
            messages: String::from_utf8(ended.stderr)?,
        })
    }

    /// The standard output of a program that must succeed.
    pub(crate) fn text(command: &mut Command) -> Result<String> {
        let Self { code, printed, messages } = Self::of(command)?;
        if code == 0 { Ok(printed) } else { Err(format!("{command:?} has exited with {code}: {messages}").into()) }
    }
}
