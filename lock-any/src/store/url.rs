//! Reads the URL of a store. No error contains a part of the URL that may be a password.
//!
//! Each part is [cleaned](crate::input) on its own, because a script may put a URL together from several variables.

mod libpq;
mod scheme;

use std::path::{self, Path, PathBuf};
use std::time::Duration;

use lock_core::Secrets;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode, utf8_percent_encode};

use self::scheme::PLAIN;
pub use self::scheme::Scheme;
use super::password::PasswordFile;
use crate::{duration, input};

/// What a URL may contain unchanged in a user, a password and a parameter (RFC 3986, "unreserved").
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PARAMETER: &AsciiSet = &COMPONENT.remove(b':').remove(b'/');

const ENCODE: &str = "percent-encode special characters in the password (`%23` for `#`, `%26` for `&`, `%2C` for `,`, \
                      `%2F` for `/`, `%3F` for `?`, `%40` for `@`), or keep it out of the URL (`hasp` has \
                      --password-file)";

const FORMS: &str = "write redis://HOST, redis+unix:///PATH, redis-cluster://HOST,HOST, \
                     redis-sentinel://HOST,HOST/MASTER, redlock:URL,URL,URL, etcd://HOST,HOST, \
                     zookeeper://HOST,HOST/PATH, postgres://HOST/DATABASE, mysql://HOST/DATABASE, \
                     kubernetes:NAMESPACE or local:/PATH";

/// The parameters for user and password in the URL of a socket, which has no place for them before the host.
const USER: &str = "user";
const PASSWORD: &str = "pass";

pub(super) const SENTINEL_USER: &str = "sentinel-user";
pub(super) const SENTINEL_PASSWORD: &str = "sentinel-password";

/// The names under which clients take the user and the password as parameters.
const USERS: [&str; 2] = [USER, "username"];
const PASSWORDS: [&str; 2] = [PASSWORD, "password"];

/// `scheme://user:password@host:port,host:port/path?name=value`, or `scheme:///path?name=value` for a socket.
#[derive(Clone)]
pub struct Url {
    pub scheme: Scheme,
    pub is_tls: bool,
    /// The name of the scheme, for turning the URL back into text.
    name: String,
    /// A missing user or password is empty.
    pub user: String,
    pub password: String,
    /// Where the password came from, if it can be read there again.
    pub password_file: Option<PasswordFile>,
    /// The secrets that the program has passed. The parts that they set override those in the URL.
    pub secrets: Option<Secrets>,
    /// Host and port of each server. Empty for a Redis socket, `local`, `kubernetes` and `memory`.
    pub hosts: Vec<String>,
    /// With the slash at its beginning, if there is a path. It is not decoded. For Kubernetes, the namespace.
    pub path: String,
    parameters: Vec<(String, String)>,
    /// The names of the parameters that follow one with a password. They may be the rest of that password.
    after_password: Vec<String>,
    /// Whether a parameter has set the user, and the password, even to an empty one.
    pub(super) has_user_parameter: bool,
    pub(super) has_password_parameter: bool,
}

impl Url {
    /// Reads one URL or the nodes of a Redlock, and returns whether it is a Redlock.
    pub fn parse_list(text: &str) -> Result<(Vec<Self>, bool), String> {
        match input::clean_start(text).split_once(':') {
            Some((name, nodes)) if name.eq_ignore_ascii_case("redlock") => {
                Ok((split_nodes(nodes).into_iter().map(Self::parse).collect::<Result<_, _>>()?, true))
            }
            _ => Ok((vec![Self::parse(text)?], false)),
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        // These parameters are free text or a password, so they may contain `password=`.
        const FREE_TEXT: [&str; 5] = ["prefix", "schema", "options", "application_name", SENTINEL_PASSWORD];

        let url = Self::split(text)?;
        // After a wrong separator the password is part of another value, which errors and servers would show.
        let values = url.parameters.iter().filter(|(name, _)| !FREE_TEXT.contains(&&**name)).map(|(_, value)| value);
        let path = (!matches!(url.scheme, Scheme::Local | Scheme::ZooKeeper)).then_some(&url.path);
        let has_password =
            |text: &String| percent_decode_str(text).decode_utf8_lossy().to_ascii_lowercase().contains("password=");
        if values.chain(&url.hosts).chain(path).any(has_password) || has_password(&url.user) {
            return refuse(
                "has a password inside another value; separate parameters by `&`, or by spaces after host=HOST, and \
                 leave out those that are empty",
            );
        }
        Ok(url)
    }

    fn split(text: &str) -> Result<Self, String> {
        let text = input::clean_start(text);
        let (name, rest) = text.split_at(text.find([':', '?']).unwrap_or(text.len()));
        let name = input::clean(name).to_ascii_lowercase();
        let begins_like_a_url = !name.contains(' ') && rest.starts_with("://");
        if !begins_like_a_url && libpq::has_keywords(text) {
            let mut url = Self::new(Scheme::Postgres, PLAIN, "postgres");
            for (name, value) in libpq::keywords(text)? {
                url.add(name, value)?;
            }
            url.take_login()?;
            return libpq::locate(&mut url, "").map(|()| url);
        }
        let Some((scheme, is_tls)) = Scheme::parse(&name) else { return refuse(&unknown_form(&name)) };
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = Self::new(scheme, is_tls, &name);
        if scheme == Scheme::Memory {
            let is_bare = matches!(input::clean(rest), "" | ":" | "://");
            return if is_bare { Ok(url) } else { refuse("has more than `memory:`; remove the rest") };
        }
        if scheme == Scheme::Local {
            url.path = directory(input::clean(address))?;
            return url.read_query(query).map(|()| url);
        }
        if scheme == Scheme::Kubernetes {
            url.path = namespace(input::clean(address))?;
            return url.read_query(query).map(|()| url);
        }
        let address = match address.strip_prefix("://") {
            Some(address) => address,
            None if scheme == Scheme::RedisSocket => address.strip_prefix(':').unwrap_or(address),
            None => return refuse(&format!("needs `//` after `{}:`; write {0}://HOST", url.name)),
        };
        if rest.contains('#') {
            return refuse(&format!("contains a `#`, which has no meaning; remove a comment, or {ENCODE}"));
        }
        let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        let is_login = |pair: &&str| pair.split_once('=').is_some_and(|(name, _)| is_login(name));
        if path.contains('@') || query.split('&').filter(|pair| !is_login(pair)).any(|pair| pair.contains('@')) {
            return refuse(&format!("has an `@` after its first `/` or `?`; {ENCODE}"));
        }
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        (url.user, url.password) = (decoded(user)?, decoded(password)?);
        url.read_query(query)?;
        url.take_login()?;
        url.path = url.clean_path(path).to_owned();
        match scheme {
            Scheme::RedisSocket if !authority.is_empty() || !url.has_path() => {
                return refuse("does not name the path of a socket; write redis+unix:///run/redis.sock");
            }
            Scheme::RedisSocket => {}
            Scheme::Postgres => libpq::locate(&mut url, input::clean(hosts))?,
            _ => url.hosts = hosts.split(',').map(|host| with_port(host, scheme)).collect::<Result<_, _>>()?,
        }
        Ok(url)
    }

    fn new(scheme: Scheme, is_tls: bool, name: &str) -> Self {
        // `hasp run` passes the URL to its command, which may run an older `hasp` that does not know the aliases.
        let name = match scheme {
            Scheme::ZooKeeper if !is_tls => "zookeeper",
            Scheme::MySql if name.contains('+') => "mysql",
            _ if name.starts_with("postgresql+") => "postgresql",
            _ => name,
        };
        Self {
            scheme,
            is_tls,
            name: name.to_owned(),
            user: String::new(),
            password: String::new(),
            password_file: None,
            secrets: None,
            hosts: Vec::new(),
            path: String::new(),
            parameters: Vec::new(),
            after_password: Vec::new(),
            has_user_parameter: false,
            has_password_parameter: false,
        }
    }

    fn read_query(&mut self, query: &str) -> Result<(), String> {
        for pair in query.split('&').filter(|pair| !input::clean(pair).is_empty()) {
            // A parameter without `=` may be the rest of a password, so it is not shown.
            let Some((name, value)) = pair.split_once('=') else {
                return refuse(&format!("has a parameter without a value; write ?name=value, and {ENCODE}"));
            };
            let name = decoded(input::clean(name))?.to_ascii_lowercase();
            let value = match (&*name, self.scheme) {
                _ if is_login(&name) => value,
                // On these stores, no existing lock has a prefix that cleaning would change, so cleaning is safe.
                ("prefix", Scheme::Local | Scheme::MySql | Scheme::Postgres | Scheme::ZooKeeper) => input::clean(value),
                ("prefix", _) => as_written("the prefix", input::without_line_end(value)),
                ("schema", _) => as_written("the schema", value),
                _ => input::clean(value),
            };
            self.add(name, decoded(value)?)?;
        }
        Ok(())
    }

    fn add(&mut self, name: String, value: String) -> Result<(), String> {
        if self.has(&name) {
            let name = if self.after_password.contains(&name) { "***" } else { &name };
            return refuse(&format!("has the parameter `{name}` twice; remove one"));
        }
        if self.parameters.iter().any(|(earlier, _)| earlier.contains("pass")) {
            self.after_password.push(name.clone());
        }
        self.parameters.push((name, value));
        Ok(())
    }

    /// Moves the user and the password from the parameters to their fields.
    fn take_login(&mut self) -> Result<(), String> {
        self.has_user_parameter = USERS.iter().any(|name| self.has(name));
        self.has_password_parameter = PASSWORDS.iter().any(|name| self.has(name));
        for name in USERS.into_iter().chain(PASSWORDS) {
            let Some(value) = self.take(name) else { continue };
            let field = if USERS.contains(&name) { &mut self.user } else { &mut self.password };
            if !field.is_empty() && *field != value {
                return refuse(&format!("has a login, and another one in the parameter `{name}`; remove one"));
            }
            *field = value;
        }
        Ok(())
    }

    fn clean_path<'a>(&self, path: &'a str) -> &'a str {
        match self.scheme {
            Scheme::ZooKeeper => as_written("the chroot", input::without_line_end(path)),
            Scheme::Postgres | Scheme::RedisSocket => {
                // Their clients ignore these characters. All others are part of the name of the database or the file.
                let ends_the_url = self.parameters.is_empty();
                let is_ignored = |char| matches!(char, '\r' | '\n' | '\t') || ends_the_url && char <= ' ';
                as_written("the path", path.trim_end_matches(is_ignored))
            }
            _ => input::clean(path),
        }
    }

    /// Whether the path has more than its slash.
    pub(super) fn has_path(&self) -> bool {
        self.path.len() > "/".len()
    }

    pub fn has(&self, name: &str) -> bool {
        self.parameters.iter().any(|(known, _)| known == name)
    }

    /// Sets a parameter, instead of any earlier value.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.take(name);
        self.parameters.push((name.to_owned(), value.to_owned()));
    }

    /// Removes a parameter and returns its value.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let at = self.parameters.iter().position(|(known, _)| known == name)?;
        let (_, value) = self.parameters.remove(at);
        Some(value)
    }

    /// Removes a parameter whose value is one of a few words, and returns that in lower case.
    pub(super) fn take_word(&mut self, name: &str) -> Option<String> {
        self.take(name).map(|word| word.to_ascii_lowercase())
    }

    /// Removes a parameter and returns its value as a duration.
    pub(super) fn take_duration(&mut self, name: &str) -> Result<Option<Duration>, String> {
        let read = self.take(name).map(|text| duration::parse(&text)).transpose();
        read.map_err(|message| format!("`{name}` in the URL of the store is not a duration; {message}"))
    }

    /// Removes the parameter `strategy`, and returns the strategy with that name. A name may begin with `prefix`, as in
    /// the comparison's `redis-fair`. The first strategy is the default.
    pub(super) fn take_strategy(&mut self, known: &[&'static str], prefix: &str) -> Result<&'static str, String> {
        let Some(name) = self.take_word("strategy") else { return Ok(known[0]) };
        let name = name.strip_prefix(prefix).unwrap_or(&name);
        known.iter().find(|known| **known == name).copied().ok_or_else(|| {
            let known = known.join(", ");
            format!("this store has no strategy `{name}`; write ?strategy=NAME with one of: {known}")
        })
    }

    /// Removes the parameter `strategy` on a store that has only the strategy `name`.
    pub(super) fn take_only_strategy(&mut self, name: &'static str) -> Result<(), String> {
        self.take_strategy(&[name], "").map(drop)
    }

    /// Fails if a parameter remains that is not `passed_on` to the backend. The error suggests the `known` names.
    pub(super) fn check_parameters(&self, passed_on: &[&str], known: &str) -> Result<(), String> {
        let unknown = self.parameters.iter().find(|(name, _)| !passed_on.contains(&&**name));
        let Some((name, _)) = unknown else { return Ok(()) };
        if self.after_password.contains(name) {
            return refuse(&format!("has an unknown parameter after its password; use one of: {known}, and {ENCODE}"));
        }
        refuse(&format!("has an unknown parameter `{name}`; remove it, or use one of: {known}"))
    }

    /// Fails if there is a password without a user, for a store that has no default user.
    pub(super) fn check_login(&self, scheme: &str) -> Result<(), String> {
        if self.user.is_empty() && !self.password.is_empty() {
            return refuse(&format!("names no user for the password; write {scheme}://USER@HOST"));
        }
        Ok(())
    }

    /// Whether the store may need a password that the URL does not have.
    pub fn lacks_password(&self) -> bool {
        self.password.is_empty() && !matches!(self.scheme, Scheme::Local | Scheme::Kubernetes)
    }

    /// Whether it is `redis://WORD@HOST`. redis-cli takes that word for the password, and our client ignores it.
    pub fn may_have_password_as_user(&self) -> bool {
        let is_redis = matches!(self.scheme, Scheme::Redis | Scheme::RedisCluster | Scheme::RedisSentinel);
        is_redis && self.password.is_empty() && !self.user.is_empty()
    }

    /// The user, and the login for the sentinels.
    pub fn other_parts_of_logins(&mut self) -> impl Iterator<Item = &mut String> {
        let of_sentinels =
            self.parameters.iter_mut().filter(|(name, _)| [SENTINEL_USER, SENTINEL_PASSWORD].contains(&&**name));
        [&mut self.user].into_iter().chain(of_sentinels.map(|(_, value)| value))
    }

    /// The directory of a local store.
    pub fn folder(&self) -> PathBuf {
        decoded_path(&self.path)
    }

    /// The URL of one Redis, with the same login.
    pub(super) fn of_redis(&self, host: &str, database: &str) -> Self {
        Self {
            scheme: Scheme::Redis,
            name: if self.is_tls { "rediss" } else { "redis" }.to_owned(),
            hosts: vec![host.to_owned()],
            path: format!("/{database}"),
            parameters: Vec::new(),
            ..self.clone()
        }
    }

    pub(super) fn without_password(&self) -> String {
        let mut url = self.clone();
        url.password.clear();
        url.take(SENTINEL_PASSWORD);
        url.with_password()
    }

    /// The URL without anything that may be a password.
    pub fn for_display(&self) -> String {
        let mut url = self.clone();
        if url.may_have_password_as_user() {
            url.user.clear();
        }
        url.without_password()
    }

    /// The URL for a child process with the same options. It has the password, unless the child can read that from
    /// the password file.
    pub fn for_child(&self) -> String {
        let mut url = self.clone();
        if url.password_file.is_some() {
            url.password.clear();
        }
        url.with_password()
    }

    /// The URL without the password, and valid in any working directory.
    pub fn for_command(&self) -> String {
        const FILES: &str = "sslrootcert sslcert sslkey ssl-ca sslca ssl-cert ssl-key socket passfile kubeconfig";

        let mut url = self.clone();
        let files = url.parameters.iter_mut().filter(|(name, _)| FILES.split(' ').any(|file| file == name));
        for (_, file) in files.filter(|(_, file)| file != "system") {
            if let Ok(absolute) = path::absolute(&*file) {
                *file = absolute.to_string_lossy().into_owned();
            }
        }
        url.without_password()
    }

    /// The whole URL. It may contain a password.
    pub fn with_password(&self) -> String {
        let encoded = |text| utf8_percent_encode(text, COMPONENT);
        let has_login_in_parameters = self.hosts.is_empty();
        let login = match (&*self.user, &*self.password) {
            _ if has_login_in_parameters => String::new(),
            ("", "") => String::new(),
            (user, "") => format!("{}@", encoded(user)),
            (user, password) => format!("{}:{}@", encoded(user), encoded(password)),
        };
        let socket_login = [(USER, &self.user), (PASSWORD, &self.password)].into_iter();
        let socket_login = socket_login.filter(|(_, value)| has_login_in_parameters && !value.is_empty());
        let parameters = self.parameters.iter().map(|(name, value)| (&**name, value)).chain(socket_login);
        let separator = match self.scheme {
            Scheme::Local | Scheme::Kubernetes => ":",
            _ => "://",
        };
        let mut text = format!("{}{separator}{login}{}{}", self.name, self.hosts.join(","), self.path);
        for (at, (name, value)) in parameters.enumerate() {
            text.push(if at == 0 { '?' } else { '&' });
            text.extend(utf8_percent_encode(name, COMPONENT).chain(["="]));
            text.extend(utf8_percent_encode(value, PARAMETER));
        }
        text
    }
}

/// Splits the nodes of a Redlock at their commas. A comma in the value of `accept` separates risks instead.
fn split_nodes(mut text: &str) -> Vec<&str> {
    let mut nodes = Vec::new();
    loop {
        let ends_node = |at: &usize| {
            let parameter = text[..*at].rsplit(['?', '&']).next().unwrap_or_default();
            let next = text[at + 1..].split([',', '&']).next().unwrap_or_default();
            !parameter.to_ascii_lowercase().starts_with("accept=") || next.contains(':')
        };
        let Some(end) = text.match_indices(',').map(|(at, _)| at).find(ends_node) else { break };
        nodes.push(&text[..end]);
        text = &text[end + 1..];
    }
    nodes.push(text);
    nodes
}

fn refuse<T>(message: &str) -> Result<T, String> {
    Err(format!("the URL of the store {message}"))
}

/// Explains why `name`, the text before the first colon, is not a scheme. It may be a password, so it is not shown.
fn unknown_form(name: &str) -> String {
    if name == "jdbc" {
        "is a JDBC URL, whose parameters mean other things; remove `jdbc:`, and write them as for psql".to_owned()
    } else if name.starts_with(input::is_quote) {
        "begins with a quote, but does not end with it; remove the quote".to_owned()
    } else if name.contains(['=', ' ']) {
        format!("has other words or a `NAME=` at its beginning; {FORMS}")
    } else {
        format!("has an unknown form; {FORMS}")
    }
}

fn is_login(name: &str) -> bool {
    USERS.contains(&name) || PASSWORDS.contains(&name) || [SENTINEL_USER, SENTINEL_PASSWORD].contains(&name)
}

/// Returns a part of a lock's name unchanged, and warns if it has invisible characters or quotes.
fn as_written<'a>(what: &str, text: &'a str) -> &'a str {
    input::warn_of_extras(what, text);
    text
}

/// The path that follows `local`. It must be absolute, so that it means the same locks for each user, and in each
/// working directory.
fn directory(address: &str) -> Result<String, String> {
    let directory = address.strip_prefix(':').map_or_default(input::clean);
    if directory.is_empty() {
        let problem = "names no directory; write local:/PATH, the same for all users of a lock";
        #[cfg(feature = "local")]
        if let Some(former) = lock_local::former_default_directory() {
            let former = encoded_path(&former);
            return refuse(&format!(
                "{problem}; for this user's present locks, keep any ?parameters, and write local:{former}"
            ));
        }
        return refuse(problem);
    }
    if directory.starts_with('~') {
        return refuse("has a `~` that no shell has expanded; write local:$HOME/DIRECTORY");
    }
    if directory.strip_prefix("//").is_some_and(|rest| !rest.starts_with('/')) {
        return refuse("has `//` before its directory; write local:/PATH");
    }
    let written = decoded_path(directory);
    match path::absolute(&written).map(|absolute| encoded_path(&absolute)) {
        Ok(absolute) if written.is_absolute() => Ok(absolute),
        Ok(absolute) => refuse(&format!(
            "has a relative path, so each working directory would have its own locks; keep any ?parameters, and write \
             local:{absolute}"
        )),
        Err(error) => refuse(&format!("has a directory that cannot be found ({error}); write local:/PATH")),
    }
}

/// What follows `kubernetes`. There is no default, because machines with different contexts would use different locks.
fn namespace(address: &str) -> Result<String, String> {
    match address.strip_prefix(':').map_or_default(input::clean) {
        "" => refuse("names no namespace; write kubernetes:NAMESPACE"),
        other if other.contains(['/', '@', ':']) => {
            refuse("has more than a namespace; write kubernetes:NAMESPACE, and name the cluster with ?kubeconfig=FILE")
        }
        namespace => Ok(namespace.to_owned()),
    }
}

fn encoded_path(path: &Path) -> String {
    percent_encode(path.as_os_str().as_encoded_bytes(), PARAMETER).to_string()
}

fn decoded_path(text: &str) -> PathBuf {
    #[cfg(unix)]
    let path: std::ffi::OsString = std::os::unix::ffi::OsStringExt::from_vec(percent_decode_str(text).collect());
    #[cfg(not(unix))]
    let path = percent_decode_str(text).decode_utf8_lossy().into_owned();
    path.into()
}

fn decoded(text: &str) -> Result<String, String> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => refuse("contains a percent-encoded part that is not UTF-8; write `%25` for `%`"),
    }
}

/// Adds the default port of the store, if the host has none.
fn with_port(address: &str, scheme: Scheme) -> Result<String, String> {
    // The colons of an IPv6 address do not separate a port.
    let after_address = address.rfind(']').unwrap_or(0);
    let colon = address[after_address..].find(':').map_or(address.len(), |at| after_address + at);
    let host = input::clean(&address[..colon]);
    let port = input::clean(address.get(colon + 1..).unwrap_or_default());
    if host.is_empty() || host.starts_with(':') {
        return refuse("has no host, or an empty one in its list; write HOST or HOST:PORT");
    }
    if let Some(char) =
        host.chars().chain(port.chars()).find(|char| input::is_invisible(*char) || input::is_quote(*char))
    {
        return refuse(&format!("has {} in a host; remove it, and separate hosts by commas", input::name_of(char)));
    }
    match port.parse::<u16>() {
        Ok(port) => Ok(format!("{host}:{port}")),
        Err(_) if port.is_empty() => Ok(format!("{host}:{}", scheme.default_port())),
        Err(_) => {
            refuse(&format!("has an invalid port after the `:` of a host; write a number up to 65535, or {ENCODE}"))
        }
    }
}

#[cfg(test)]
mod tests;
