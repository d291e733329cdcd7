//! Tests of the private `PostgreSQL` server, with the real program.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use lock_testkit::PostgresServer;
use lock_testkit::support::block_until;
use lock_testkit::tier::quick_or_full;

/// The server of the tests that neither stop nor configure it.
pub(crate) static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start().unwrap());

/// The first value of the reply.
fn value(server: &PostgresServer, sql: &str) -> String {
    server.query(sql).unwrap().swap_remove(0).swap_remove(0).unwrap()
}

/// Starts a query that never ends, and returns when the server executes it. The query does not notice by itself that
/// the server's main process has ended.
fn endless_query(server: &PostgresServer) -> thread::JoinHandle<bool> {
    let mut psql = Command::new("psql");
    psql.args(["-c", "DO 'BEGIN LOOP END LOOP; END'", &server.url()]).stderr(Stdio::null());
    let query = thread::spawn(move || psql.status().unwrap().success());
    block_until("the query runs", || {
        value(server, "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'DO%'") == "1"
    });
    query
}

/// The processes that work in the data directory of a server.
fn processes(directory: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir("/proc").unwrap().map(|process| process.unwrap().path());
    let works_here = |process: &PathBuf| fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd.starts_with(directory));
    all.filter(works_here).collect()
}

#[test]
fn a_server_answers_on_its_port_and_its_socket() {
    let server = PostgresServer::builder().config("application_name", "it's").start().unwrap();
    assert_eq!(value(&server, "SELECT concat(current_user, '@', current_database())"), "hasp@hasp");
    assert_eq!(value(&server, "SELECT setting FROM pg_settings WHERE name = 'application_name'"), "testkit");
    let over_tcp = Command::new("psql").args(["-Atc", "SELECT inet_server_port()", &server.url()]).output().unwrap();
    assert_eq!(String::from_utf8(over_tcp.stdout).unwrap().trim(), server.port().to_string());
}

#[test]
fn a_reply_has_the_rows_or_the_error_of_the_server() {
    let server = &*SERVER;
    let rows = server
        .query("CREATE TEMP TABLE a (b text); SELECT 1; SELECT * FROM (VALUES ('é', NULL), ('', 'x')) v")
        .unwrap();
    assert_eq!(rows, [[Some("é".to_owned()), None], [Some(String::new()), Some("x".to_owned())]]);
    let error = server.query("SELECT * FROM c").unwrap_err();
    assert_eq!(error.to_string(), "ERROR 42P01: relation \"c\" does not exist");
}

#[test]
fn many_servers_start_at_once_and_are_independent() {
    let servers: Vec<_> = thread::scope(|scope| {
        let starts: Vec<_> =
            (0..quick_or_full(2, 4)).map(|_| scope.spawn(|| PostgresServer::start().unwrap())).collect();
        starts.into_iter().map(|start| start.join().unwrap()).collect()
    });
    for (number, server) in servers.iter().enumerate() {
        server.query(&format!("CREATE TABLE a AS SELECT {number} AS b")).unwrap();
    }
    for (number, server) in servers.iter().enumerate() {
        assert_eq!(value(server, "SELECT b FROM a"), number.to_string());
    }
}

#[test]
fn a_dropped_server_leaves_no_process_and_no_directory() {
    let server = PostgresServer::start().unwrap();
    let directory = server.unix_socket().parent().unwrap().to_owned();
    let query = endless_query(&server);
    assert!(processes(&directory).len() > 3);
    drop(server);
    assert!(processes(&directory).is_empty() && !directory.exists());
    assert!(!query.join().unwrap());
}

/// The test runs itself a second time as the owner, and kills that process.
#[test]
fn a_server_ends_when_its_owner_is_killed() {
    const OWNER: &str = "LOCK_TESTKIT_OWNER";
    if std::env::var_os(OWNER).is_some() {
        let server = thread::spawn(|| PostgresServer::start().unwrap()).join().unwrap();
        let _query = endless_query(&server);
        println!("\nserver {}", server.unix_socket().parent().unwrap().display());
        thread::sleep(Duration::from_secs(60));
        return;
    }
    let mut owner = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "postgres_server::a_server_ends_when_its_owner_is_killed", "--nocapture"])
        .env(OWNER, "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let directory: PathBuf = BufReader::new(owner.stdout.take().unwrap())
        .lines()
        .find_map(|line| line.unwrap().strip_prefix("server ").map(Into::into))
        .unwrap();
    // The thread that started the server has ended long ago. This must not end the server.
    assert!(processes(&directory).len() > 3);
    owner.kill().unwrap();
    owner.wait().unwrap();
    block_until("the server has ended with its owner", || processes(&directory).is_empty() && !directory.exists());
}

#[test]
fn a_restarted_server_has_its_data_and_the_same_port() {
    let server = PostgresServer::start().unwrap();
    server.query("CREATE TABLE a AS SELECT 7 AS b").unwrap();
    let (pid, addr) = (server.pid(), server.addr());
    let query = endless_query(&server);
    server.restart().unwrap();
    assert!(server.pid() != pid && server.addr() == addr);
    assert_eq!(value(&server, "SELECT b FROM a"), "7");
    assert!(!query.join().unwrap());
}

#[test]
fn an_invalid_configuration_is_an_error_with_the_servers_log() {
    let error = PostgresServer::builder().config("max_connections", "none").start().unwrap_err();
    assert!(error.to_string().contains("invalid value for parameter \"max_connections\""), "{error}");
}

/// A busy machine can stall a server for this long.
#[test]
fn a_query_waits_for_a_reply_that_takes_more_than_ten_seconds() {
    assert_eq!(value(&SERVER, "SELECT 7 FROM pg_sleep(11)"), "7");
}

#[test]
fn a_server_that_was_shut_down_ends_connections_with_an_error_and_can_restart() {
    let server = PostgresServer::start().unwrap();
    server.query("CREATE TABLE a AS SELECT 7 AS b").unwrap();
    let mut psql = Command::new("psql");
    let sleep = psql.args(["-c", "SELECT pg_sleep(60)", &server.url()]).stderr(Stdio::piped()).spawn().unwrap();
    block_until("it sleeps", || {
        value(&server, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "1"
    });
    server.shut_down().unwrap();
    let output = String::from_utf8(sleep.wait_with_output().unwrap().stderr).unwrap();
    assert!(output.contains("terminating connection due to administrator command"), "{output}");
    assert!(server.query("SELECT 1").is_err());
    server.restart().unwrap();
    assert_eq!(value(&server, "SELECT b FROM a"), "7");
}

#[test]
fn a_stopped_server_stops_its_connections_until_it_continues() {
    let server = PostgresServer::start().unwrap();
    let directory = server.unix_socket().parent().unwrap().to_owned();
    let mut psql = Command::new("psql").arg(server.url()).stdin(Stdio::piped()).spawn().unwrap();
    let insert = "INSERT INTO a SELECT 1;\n";
    let mut input = psql.stdin.take().unwrap();
    server.query("CREATE TABLE a (b int)").unwrap();
    input.write_all(insert.as_bytes()).unwrap();
    let count = || value(&server, "SELECT count(*) FROM a");
    block_until("the connection writes", || count() == "1");

    server.stop().unwrap();
    for process in processes(&directory) {
        let stat = fs::read_to_string(process.join("stat")).unwrap();
        assert!(stat.rsplit_once(") ").unwrap().1.starts_with('T'), "{stat}");
    }
    input.write_all(insert.as_bytes()).unwrap();
    server.cont().unwrap();
    block_until("the connection writes again", || count() == "2");
    server.stop().unwrap();
    server.restart().unwrap();
    assert_eq!(count(), "2");
    server.stop().unwrap();
    drop(input);
    drop(server);
    psql.wait().unwrap();
    assert!(processes(&directory).is_empty());
}

#[test]
fn a_password_is_required_over_tcp() {
    let server = PostgresServer::builder().password("a:b@c/%'").start().unwrap();
    let log_in = |url: &str| Command::new("psql").args(["-w", "-c", "SELECT 1", url]).output().unwrap();
    assert!(log_in(&server.url()).status.success());
    server.query("CREATE ROLE app LOGIN").unwrap();
    for url in [server.url_as("app"), server.url_as("hasp")] {
        let refused = String::from_utf8(log_in(&url).stderr).unwrap();
        assert!(refused.contains("no password supplied"), "{refused}");
    }
    assert!(!format!("{server:?}").contains("a:b@c"));
    let replica = PostgresServer::builder().replica_of(&server).start().unwrap();
    assert!(log_in(&replica.url()).status.success());
}

#[test]
fn a_user_has_only_the_rights_that_it_is_given() {
    let server = &*SERVER;
    server.query("CREATE TABLE a (b int); CREATE ROLE app LOGIN; GRANT SELECT ON a TO app").unwrap();
    let run = |sql| Command::new("psql").args(["-c", sql, &server.url_as("app")]).output().unwrap();
    assert!(run("SELECT * FROM a").status.success());
    let refused = String::from_utf8(run("DELETE FROM a").stderr).unwrap();
    assert!(refused.contains("permission denied for table a"), "{refused}");
}

#[cfg(feature = "tls")]
#[test]
fn a_server_with_a_certificate_accepts_tls() {
    let certificates = lock_testkit::Certificates::new().unwrap();
    let server = PostgresServer::builder().tls(certificates.server(), certificates.key()).start().unwrap();
    let sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    let reply = Command::new("psql").args(["-Atc", sql, &server.tls_url().unwrap()]).output().unwrap();
    assert_eq!(String::from_utf8(reply.stdout).unwrap().trim(), "t");
}

#[test]
fn an_isolated_replica_catches_up_on_rejoining_and_loses_commits_on_promotion() {
    let primary = PostgresServer::start().unwrap();
    primary.query("CREATE TABLE a AS SELECT 1 AS b").unwrap();
    let replica = PostgresServer::builder().replica_of(&primary).start().unwrap();
    let rows = || value(&replica, "SELECT count(*) FROM a");
    assert_eq!(rows(), "1");
    assert!(replica.query("INSERT INTO a VALUES (2)").unwrap_err().to_string().contains("25006"));

    replica.isolate();
    primary.query("INSERT INTO a VALUES (2)").unwrap();
    assert_eq!(rows(), "1");
    replica.rejoin();
    block_until("the replica has caught up", || rows() == "2");

    replica.isolate();
    primary.query("INSERT INTO a VALUES (3)").unwrap();
    replica.promote().unwrap();
    assert_eq!(rows(), "2");
    replica.query("INSERT INTO a VALUES (4)").unwrap();
    assert!(replica.promote().is_err());
}

#[test]
fn commits_wait_for_a_synchronous_replica() {
    let primary = PostgresServer::start().unwrap();
    primary.query("CREATE TABLE a (b int)").unwrap();
    let replica = PostgresServer::builder().replica_of(&primary).synchronous().start().unwrap();
    replica.isolate();
    thread::scope(|scope| {
        let insert = scope.spawn(|| primary.query("INSERT INTO a VALUES (1)"));
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        block_until("the commit waits", || value(&primary, waiting) == "1");
        replica.rejoin();
        insert.join().unwrap().unwrap();
    });
    block_until("the replica shows the commit", || value(&replica, "SELECT count(*) FROM a") == "1");
}
