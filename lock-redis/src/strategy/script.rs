use std::fmt;

use redis::Cmd;

/// A Lua script and its digest.
#[derive(Debug)]
pub struct Script {
    source: &'static str,
    digest: String,
}

impl Script {
    /// Makes a script from its text.
    #[must_use]
    pub fn new(source: &'static str) -> Self {
        Self { source, digest: redis::Script::new(source).get_hash().to_owned() }
    }

    /// The command that runs the script by its digest.
    pub(crate) fn evalsha(&self, call: &Call<'_>) -> Cmd {
        call.command("EVALSHA", &self.digest)
    }

    /// The command that runs the script by its text, for a server that does not have it. The server keeps it
    /// afterwards.
    pub(crate) fn eval(&self, call: &Call<'_>) -> Cmd {
        call.command("EVAL", self.source)
    }

    /// The commands that were refused inside the script, and their key. Servers before 7.2 report only the line number.
    /// Without a line number it was the first `redis.pcall` on a key, whose error the script returns.
    pub(crate) fn step(&self, call: &Call<'_>, message: &str) -> Option<String> {
        let number =
            message.split_once("user_script:").map(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
        let line = match number {
            Some(number) => self.source.lines().nth(number?.parse::<usize>().ok()?.checked_sub(1)?)?,
            None => self.source.lines().find(|line| line.contains("redis.pcall('") && line.contains("KEYS["))?,
        };
        let commands: Vec<_> = line.split("call('").skip(1).filter_map(|rest| rest.split('\'').next()).collect();
        let key = line.split_once("KEYS[").and_then(|(_, rest)| rest.split(']').next()?.parse::<usize>().ok());
        let commands = (!commands.is_empty()).then(|| commands.join(", "))?;
        match key.and_then(|at| call.keys.get(at.checked_sub(1)?)) {
            Some(key) => Some(format!("{commands} on the key `{key}`")),
            None => Some(commands),
        }
    }
}

/// The keys and arguments for one run of a [`Script`].
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "a script has keys and arguments and nothing else")]
pub struct Call<'a> {
    /// The KEYS of the script.
    pub keys: &'a [&'a str],
    /// The ARGV of the script.
    pub args: &'a [&'a str],
}

impl Call<'_> {
    /// The bytes of the keys and arguments.
    pub(crate) fn len(&self) -> usize {
        self.keys.iter().chain(self.args).map(|arg| arg.len()).sum()
    }

    fn command(&self, name: &str, script: &str) -> Cmd {
        let mut command = Cmd::with_capacity(3 + self.keys.len() + self.args.len(), self.len() + script.len() + 16);
        command.arg(name).arg(script).arg(self.keys.len()).arg(self.keys).arg(self.args);
        command
    }
}

/// The scripts of a strategy, or their texts.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct Scripts<T> {
    pub acquire: T,
    pub renew: T,
    pub release: T,
    pub force_release: T,
}

impl<T> Scripts<T> {
    pub fn map<U>(self, make: impl Fn(T) -> U) -> Scripts<U> {
        Scripts {
            acquire: make(self.acquire),
            renew: make(self.renew),
            release: make(self.release),
            force_release: make(self.force_release),
        }
    }
}

/// Omits the texts, which are long.
impl<T> fmt::Debug for Scripts<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Scripts")
    }
}
