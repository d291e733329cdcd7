//! The two ways to write an address: `postgres://db/shop`, and `host=db dbname=shop`.

use std::env;

use lock_core::cli::NO_DANGER;
use percent_encoding::percent_decode_str;
use url::Url;

/// The parts of an address under their names in libpq, in the order of the text. A later value replaces an earlier one.
pub(crate) struct Parameters {
    pub(super) list: Vec<(String, String)>,
    /// Reads a variable of the environment.
    pub(crate) environment: fn(&str) -> Option<String>,
}

impl Parameters {
    pub(crate) fn is_url(text: &str) -> bool {
        text.starts_with("postgres://") || text.starts_with("postgresql://")
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let list = if Self::is_url(text) {
            of_url(text)?
        } else {
            let mut list = keywords(text).map_err(|why| format!("it {why}"))?;
            // `hostaddr` overrides `host` in any order, so move it to the end.
            list.sort_by_key(|(name, _)| name == "hostaddr");
            list
        };
        Ok(Self { list, environment: |name| env::var(name).ok() })
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.list.iter().filter(move |(known, _)| known == name).map(|(_, value)| &**value)
    }

    pub(super) fn written(&self, name: &'static str) -> Option<&str> {
        self.all(name).last().filter(|value| !value.is_empty())
    }

    pub(super) fn variable(&self, name: &str) -> Option<String> {
        (self.environment)(name).filter(|value| !value.is_empty())
    }

    /// The value in the address, or else the environment variable. An empty value in the address hides the variable.
    pub(super) fn value(&self, name: &'static str, variable: &str) -> Option<String> {
        let value = self.all(name).last().map(str::to_owned).or_else(|| self.variable(variable));
        value.filter(|value| !value.is_empty())
    }

    /// As [`value`](Self::value), in lower case.
    pub(super) fn word(&self, name: &'static str, variable: &str) -> Option<String> {
        self.value(name, variable).map(|word| word.trim().to_ascii_lowercase())
    }

    pub(super) fn positive(&self, name: &'static str) -> Option<u32> {
        let number = self.written(name)?.trim().parse::<i32>();
        let number = number
            .inspect_err(|_| tracing::warn!(name: NO_DANGER, "`{name}` has no effect; write a whole number"))
            .ok()?;
        u32::try_from(number).ok().filter(|number| *number > 0)
    }
}

/// Whether the text begins like `host=db dbname=shop`.
#[must_use]
pub fn has_keywords(text: &str) -> bool {
    let name = text.split_once('=').map_or("", |(name, _)| name.trim());
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

/// Reads `name=value name='other value'`, where a backslash escapes the next character.
///
/// # Errors
///
/// What is wrong, as a sentence without its subject.
pub fn keywords(text: &str) -> Result<Vec<(String, String)>, &'static str> {
    let mut found = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let Some((name, after)) = rest.split_once('=').filter(|_| has_keywords(rest)) else {
            return Err("has a word that is not name=value; write a value with spaces in single quotes");
        };
        let after = after.trim_start();
        let is_quoted = after.starts_with('\'');
        let mut chars = after[usize::from(is_quoted)..].chars();
        let mut value = String::new();
        loop {
            match chars.next() {
                Some('\\') => value.extend(chars.next()),
                Some('\'') if is_quoted => break,
                Some(char) if is_quoted || !char.is_ascii_whitespace() => value.push(char),
                None if is_quoted => return Err("has a quote that is never closed; write \\' for a quote"),
                _ => break,
            }
        }
        found.push((name.trim().to_owned(), value));
        // Pasted text may have invisible characters between its words.
        rest = chars.as_str().trim_start_matches(|char: char| !char.is_ascii_graphic() && !char.is_alphanumeric());
    }
    Ok(found)
}

fn of_url(text: &str) -> Result<Vec<(String, String)>, String> {
    // Strip the characters that `Url` ignores. `Url` cannot parse a list of hosts, so it gets a placeholder host.
    let text = text.trim_end_matches(|char| char <= ' ').replace(['\t', '\r', '\n'], "");
    let rest = text.split_once("://").map_or("", |(_, rest)| rest);
    let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let url = Url::parse(&format!("postgres://{login}host{tail}")).map_err(|error| error.to_string())?;
    let (hosts, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(split_port).unzip();

    let mut list = Vec::new();
    for (name, value) in [
        ("host", &*hosts.join(",")),
        ("port", &ports.join(",")),
        ("user", url.username()),
        ("password", url.password().unwrap_or_default()),
        ("dbname", url.path().trim_start_matches('/')),
    ] {
        let value = percent_decode_str(value).decode_utf8().map_err(|_| format!("`{name}` is not UTF-8"))?;
        list.extend((!value.is_empty()).then(|| (name.to_owned(), value.into_owned())));
    }
    list.extend(url.query_pairs().map(|(name, value)| as_in_libpq(&name, &value)));
    Ok(list)
}

fn split_port(host: &str) -> (&str, &str) {
    // The colons of an IPv6 address do not separate a port.
    host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((host, ""))
}

/// Translates the names that only sqlx has.
fn as_in_libpq(name: &str, value: &str) -> (String, String) {
    if let Some(setting) = name.strip_prefix("options[").and_then(|rest| rest.strip_suffix(']')) {
        return ("options".to_owned(), format!("-c {setting}={value}"));
    }
    let name = match name {
        "ssl-mode" => "sslmode",
        "ssl-root-cert" | "ssl-ca" => "sslrootcert",
        "ssl-cert" => "sslcert",
        "ssl-key" => "sslkey",
        name => name,
    };
    (name.to_owned(), value.to_owned())
}
