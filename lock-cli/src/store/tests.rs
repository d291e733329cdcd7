use lock_any::store::redis;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::string::string_regex;

use super::*;
use crate::failure::USAGE;
use crate::tests::seeded;

/// One URL for each kind of store, and as `hasp` writes it again.
const CLEAN: &[(&str, &str)] = &[
    ("local:/var/lib/locks", "local:/var/lib/locks"),
    ("local:/locks?prefix=jobs", "local:/locks?prefix=jobs"),
    ("redis://a", "redis://a:6379"),
    ("rediss://u:p@a:1/2", "rediss://u:p@a:1/2"),
    ("redis://a?prefix=j:&strategy=fair", "redis://a:6379?prefix=j:&strategy=fair"),
    ("redis+unix:///r.sock", "redis+unix:///r.sock"),
    ("redis-cluster://a,b:1", "redis-cluster://a:6379,b:1"),
    ("redis-sentinel://a,b/m", "redis-sentinel://a:26379,b:26379/m"),
    ("redlock:redis://a,redis://b/1,redis://c", "redlock:redis://a:6379,redis://b:6379/1,redis://c:6379"),
    ("etcd://a,b", "etcd://a:2379,b:2379"),
    ("zookeeper://a,b", "zookeeper://a:2181,b:2181"),
    ("postgres://u@a/db", "postgres://u@a:5432/db"),
    ("postgres://a/db?prefix=jobs", "postgres://a:5432/db?prefix=jobs"),
];

fn read(url: &str) -> Result<Store, Failure> {
    StoreOptions::of(url).read()
}

fn written(url: &str) -> String {
    read(url).unwrap_or_else(|failure| panic!("{url:?}: {failure}")).text(Url::with_password)
}

#[test]
fn every_store_is_the_same_as_it_is_saved_or_pasted() {
    for (url, expected) in CLEAN {
        let (scheme, rest) = url.split_at(url.find([':', '?']).unwrap_or(url.len()));
        for form in [
            (*url).to_owned(),
            format!("{url}\r"),
            format!("{url}\n"),
            format!("{url} "),
            format!(" \t{url}"),
            format!("\u{feff}{url}\r\n"),
            format!("\"{url}\""),
            format!("'{url}'\r"),
            format!("“{url}”"),
            format!("{}{rest}", scheme.to_uppercase()),
            url.replace(',', " , "),
            url.replace(',', ",\r\n  "),
        ] {
            assert_eq!(written(&form), *expected, "{form:?}");
        }
    }
}

#[test]
fn the_forms_of_other_tools_lead_to_the_same_store() {
    for (form, expected) in [
        ("zk://a/x", "zookeeper://a:2181/x"),
        ("redis://a?prefix=j:\r\n", "redis://a:6379?prefix=j:"),
        ("etcd://a?prefix=\r", "etcd://a:2379?prefix="),
        ("zookeeper://a/x\r", "zookeeper://a:2181/x"),
        ("zookeeper://a?prefix=/x \r\n", "zookeeper://a:2181?prefix=/x"),
        ("redis://a\r:1\r/2\r", "redis://a:1/2"),
        ("redis://a?username=u&password=p@ss", "redis://u:p%40ss@a:6379"),
        ("local:///a%20b/", "local:/a%20b/"),
        ("postgresql+psycopg2://a/db", "postgresql://a:5432/db"),
        ("postgres://u@localhost/db?host=/cloudsql/p:r:i", "postgres://u@%2Fcloudsql%2Fp%3Ar%3Ai:5432/db"),
        ("postgres://u:p@/db?host=/run/pg&port=1", "postgres://u:p@%2Frun%2Fpg:1/db"),
        ("postgres://a:1/x?dbname=db&user=u@corp", "postgres://u%40corp@a:1/db"),
        ("host=a port = 1 dbname='my db' user=u password='it\\'s'\r", "postgres://u:it%27s@a:1/my%20db"),
        ("host=a port=1 application_name=http://b", "postgres://a:1?application_name=http://b"),
        ("postgres://a,[::1]:2/db", "postgres://a:5432,[::1]:2/db"),
        ("host=a,::1 port=1", "postgres://a:1,[::1]:1"),
        ("hostaddr=::1,::2 host=a,b port=1,2", "postgres://a:1,b:2?hostaddr=::1%2C::2"),
        ("hostaddr=::1 port=1 schema=locks", "postgres://[::1]:1?schema=locks"),
    ] {
        assert_eq!(written(form), expected, "{form:?}");
    }
}

#[test]
fn db_selects_the_database_on_every_kind_of_redis() {
    let servers = |url| match read(url).unwrap().kind {
        Kind::Redis(redis::Redis { server: redis::Server::At(url), .. }) => vec![url],
        Kind::Redis(redis::Redis { server: redis::Server::Under { master, .. }, .. }) => vec![master],
        Kind::Redis(redis::Redis { server: redis::Server::Cluster(nodes), .. }) => nodes,
        Kind::Redlock(redlock) => redlock.nodes,
        _ => panic!("{url}"),
    };
    for (with_parameter, with_path) in [
        ("redis://a?db=1", "redis://a/1"),
        ("redis://a/1?DB=1", "redis://a/1"),
        ("redis-sentinel://a/m?db=2", "redis-sentinel://a/m/2"),
        ("redis-cluster://a?db=0", "redis-cluster://a"),
        ("redlock:redis://a?db=1,redis://b?db=2&prefix=x", "redlock:redis://a/1,redis://b/2"),
    ] {
        assert_eq!(servers(with_parameter), servers(with_path));
    }
}

#[test]
fn batches_are_turned_off_on_every_kind_of_redis() {
    let has_batches = |url: &str| match read(url).unwrap().kind {
        Kind::Redis(redis) => redis.access.options().batches,
        Kind::Redlock(redlock) => redlock.access.options().batches,
        _ => panic!("{url}"),
    };
    for url in ["rediss://a", "unix:/a", "redis-sentinel://a/m", "redis-cluster://a", "redlock:unix:/a,unix:/b"] {
        assert!(has_batches(url) && !has_batches(&format!("{url}?batches=false")), "{url}");
    }
}

#[test]
fn a_cluster_id_is_decimal_or_hex() {
    for text in ["1311768467139281697", "1234567887654321", "0X1234567887654321"] {
        let Kind::Etcd(etcd) = read(&format!("etcd://a?cluster-id={text}")).unwrap().kind else { panic!("{text}") };
        assert_eq!(etcd.options.cluster_id, Some(0x1234_5678_8765_4321), "{text}");
    }
}

#[test]
fn what_is_part_of_the_name_of_a_lock_is_never_trimmed() {
    for (form, expected) in [
        ("redis://a?prefix=j: ", "redis://a:6379?prefix=j:%20"),
        ("\u{feff}redis://a?prefix=j: \r", "redis://a:6379?prefix=j:%20"),
        ("redis://a?prefix=\"j\"", "redis://a:6379?prefix=%22j%22"),
        ("redlock:redis://a?prefix=j\u{feff}", "redlock:redis://a:6379?prefix=j%EF%BB%BF"),
        ("etcd://a?prefix= j", "etcd://a:2379?prefix=%20j"),
        ("zookeeper://a/x ", "zookeeper://a:2181/x "),
        ("postgres://a/db?schema=s ", "postgres://a:5432/db?schema=s%20"),
        ("postgres://a/db ?sslmode=disable", "postgres://a:5432/db ?sslmode=disable"),
        ("postgres://a/db\u{a0}", "postgres://a:5432/db\u{a0}"),
    ] {
        assert_eq!(written(form), expected, "{form:?}");
    }
}

#[test]
fn a_parameter_of_libpq_is_honoured_or_the_message_says_what_to_write() {
    let client_url = |query: &str| match read(&format!("postgres://a/db?{query}"))?.kind {
        Kind::Postgres(postgres) => Ok::<_, Failure>(postgres.url().split_once('?').unwrap().1.to_owned()),
        _ => panic!("{query}"),
    };
    for query in ["ssl=true", "sslmode=require&channel_binding=require", "keepalives=1&passfile=f"] {
        assert_eq!(client_url(query).unwrap(), query);
    }
    for (query, expected) in [
        ("gssencmode=require", "remove it, and check"),
        ("require_auth=scram-sha-256", "remove it, and check"),
        ("sslcrl=revoked.crl", "no revoked certificates"),
        ("sslpassword=hunter2", "remove the passphrase"),
        ("ssl_min_protocol_version=TLSv1.3", "set it on the server"),
        ("target_session_attrs=standby", "write read-write"),
        ("connect_timeout=soon", "write whole seconds"),
        ("password=my&hunter2=x", "unknown parameter after its password"),
    ] {
        let failure = client_url(query).unwrap_err();
        assert!(failure.message.contains(expected) && !failure.message.contains("hunter2"), "{query}: {failure}");
    }
    let limit = |url| read(url).unwrap().limits.connect.as_secs();
    assert_eq!([limit("postgres://a?connect_timeout=30"), limit("postgres://a?connect_timeout=2")], [30, 5]);
}

#[test]
fn another_process_gets_the_same_store_and_a_command_gets_it_without_passwords() {
    for (url, without_password) in [
        ("redis://:hunter2@a/1?strategy=reentrant", "redis://a:6379/1?strategy=reentrant"),
        ("redlock:redis://u:hunter2@a,unix:/b?pass=hunter2", "redlock:redis://u@a:6379,unix:///b"),
        ("redis-sentinel://a/m?sentinel-password=hunter2", "redis-sentinel://a:26379/m"),
        ("etcds://u:hunter2@a,b?names=raw", "etcds://u@a:2379,b:2379?names=raw"),
        ("zookeeper://u:hunter2@a/x?naming=kazoo", "zookeeper://u@a:2181/x?naming=kazoo"),
        ("postgres://u:hunter2@a/db?pooler=true", "postgres://u@a:5432/db?pooler=true"),
        ("host=a port=1 password=hunter2 user=u", "postgres://u@a:1"),
    ] {
        let store = read(url).unwrap();
        assert_eq!(store.url_without_password(), without_password);
        assert!(!format!("{store:?}").contains("hunter2"));
        let environment = store.environment();
        assert!(environment.iter().all(|(name, _)| Store::PRIVATE.contains(name)));
        let [(STORE, complete), _] = &environment else { panic!("{environment:?}") };
        assert!(complete.contains("hunter2") && written(complete) == *complete, "{url}");
    }
}

/// Pieces of all forms, and what may stand around them.
fn pieces() -> impl Strategy<Value = String> {
    const WORDS: &str = "\
        local local: redis:// rediss:// unix: redis-cluster:// redis-sentinel:// redlock: etcds:// zk:// postgres:// \
        host= hostaddr= port= dbname= user= password= pass= prefix= schema= db= strategy= retention= ssl=1 \
        sslmode=require sslrootcert=system connect_timeout= sentinel-password= [::1]";
    let word = select(WORDS.split(' ').collect::<Vec<_>>()).prop_map(str::to_owned);
    let whole = select(CLEAN).prop_map(|(url, _)| url.to_owned());
    let sign = r#"[:/?#@,&=% \[\]\\'"“”\r\n\u{feff}\u{a0}]|%[0-9a-fA-F]{2}|[0-9]{1,6}|[a-cM]|\PC"#;
    (
        prop_oneof![word.clone(), whole],
        vec(prop_oneof![1 => word, 3 => string_regex(sign).expect("the pattern is valid")], 0..10),
    )
        .prop_map(|(start, rest)| start + &rest.concat())
}

proptest! {
    #![proptest_config(seeded())]

    /// The process that holds the lock gets the URL as it is written again.
    #[test]
    fn any_text_gets_advice_or_is_a_store_that_is_read_again(text in pieces()) {
        match read(&text) {
            Ok(store) => {
                let complete = store.text(Url::with_password);
                prop_assert_eq!(read(&complete).map(|again| again.text(Url::with_password)).ok(), Some(complete));
            }
            Err(failure) => prop_assert!(failure.code == USAGE && failure.message.contains("; "), "{failure}"),
        }
        crate::log::masked(&text, &crate::log::passwords_in(&text));
    }
}
