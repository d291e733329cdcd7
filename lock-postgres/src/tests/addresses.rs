//! Addresses as text, without a server.

use proptest::prelude::*;
use proptest::sample::select;
use sqlx::ConnectOptions as _;
use sqlx::postgres::PgConnectOptions;

use super::seeded;
use crate::address::Address;
use crate::address::parameters::Parameters;

fn hosts(text: &str, environment: fn(&str) -> Option<String>) -> Result<String, String> {
    let mut parameters = Parameters::parse(text)?;
    parameters.environment = environment;
    let hosts = Address::read(&parameters)?.hosts;
    Ok(hosts.iter().map(|host| format!("{}={host}", host.name)).collect::<Vec<_>>().join(" "))
}

#[test]
fn each_host_gets_its_port_and_its_name() {
    let environment = |name: &str| (name == "PGPORT").then(|| "7".to_owned());
    for (text, expected) in [
        ("postgres://a/db", "a=a:7"),
        ("postgres://[::1]:1/db", "::1=::1:1"),
        ("postgres://u:p@a,[::1]:2/db", "a=a:5432 ::1=::1:2"),
        ("postgres://u@/db?host=a,b&port=1,2", "a=a:1 b=b:2"),
        ("hostaddr=::1,::2 host=a,b", "a=::1:7 b=::2:7"),
    ] {
        assert_eq!(hosts(text, environment).unwrap(), expected, "{text}");
    }
    let elsewhere = |name: &str| (name == "PGHOSTADDR").then(|| "::1".to_owned());
    assert_eq!(hosts("postgres://a", elsewhere).unwrap(), "a=a:5432", "running clients have their locks there");
}

#[test]
fn an_error_shows_no_part_of_a_password() {
    for text in [
        "postgres://u:hunter2/x@a",
        "postgres://u:hunter2%ff@a",
        "host=a password=my hunter2",
        "host=a password='hunter2",
        "host=a sslmode= password=hunter2",
        "hostaddr= password=hunter2",
        "host=a,b port=1,2,3",
        "host=a,,b",
    ] {
        assert!(!hosts(text, |_| None).unwrap_err().contains("hunter2"), "{text}");
    }
}

fn urls() -> impl Strategy<Value = String> {
    let login = select(&["", "u@", "u:@", ":p@", "u%40x:p%2F%zz@", "u:p@q:r,s@", "ü:µ +@"]);
    let host = select(&["", "a", "A.b:1", "a:", "[::1]", "[::1]:2", "%2Frun%2Fpg", "%2frun:3", "a\t:4"]);
    let path = select(&["", "/", "/db", "//d%20b ", "/a/../b", "/d+b\n", "/db#x", "/ä"]);
    let parameter = select(&[
        "host=b",
        "host=/tmp",
        "hostaddr=::2",
        "port=9",
        "dbname=e+f",
        "user=v",
        "password=x%26",
        "options=-c+a=b",
        "options[search_path]=s",
        "ssl-mode=REQUIRE",
        "sslmode=verify-ca",
        "application_name=n",
        "unknown",
    ]);
    (login, host, path, prop::collection::vec(parameter, 0..4)).prop_map(|(login, host, path, query)| {
        format!("postgres://{login}{host}{path}{}{}", if query.is_empty() { "" } else { "?" }, query.join("&"))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..seeded() })]

    #[test]
    fn a_url_leads_to_the_same_locks_as_with_sqlx(url in urls()) {
        let ours = Parameters::parse(&url).and_then(|parameters| Address::read(&parameters));
        let Ok(theirs) = url.parse::<PgConnectOptions>() else { return Ok(()) };
        let ours = ours.unwrap();
        let [host] = &*ours.hosts else { panic!("{url}") };
        let socket = theirs.get_socket().map(|path| path.to_str().unwrap());
        prop_assert_eq!(&host.target, socket.unwrap_or_else(|| theirs.get_host().trim_matches(['[', ']'])));
        prop_assert_eq!(
            (host.port, &*ours.user, ours.config.get_dbname(), ours.config.get_options()),
            (theirs.get_port(), theirs.get_username(), theirs.get_database(), theirs.get_options())
        );
        prop_assert!(host.is_socket() || ours.security.mode as u8 == theirs.get_ssl_mode() as u8);
        if let Some(password) = &ours.password {
            let theirs = theirs.host("a").username("u");
            prop_assert_eq!(theirs.to_url_lossy(), theirs.password(password).to_url_lossy());
        }
    }
}
