//! No setting of the server, the session or the table gives two holders unnoticed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lock_core::ErrorKind::{Rejected, Unavailable};
use lock_core::backend::{Backend, NodeFailure};
use lock_core::{Effect, ErrorKind, Release};
use lock_mysql::MySql;
use lock_mysql::cli::{self, Role};
use lock_testkit::MySqlServer;
use lock_testkit::support::{acquire, block_until, eventually, renewed_claim};

use crate::{LONG, assert_error, claim, connect, new_user, options, refusal, renew, value};

#[tokio::test]
async fn the_defaults_of_a_session_change_nothing() {
    with_strange_defaults("autocommit = 0").await;
}

/// Turning `autocommit` on would end the transaction, so it is on already.
#[tokio::test]
async fn a_transaction_that_is_open_at_the_login_changes_nothing() {
    with_strange_defaults("autocommit = 1").await;
}

async fn with_strange_defaults(autocommit: &str) {
    let server = MySqlServer::builder().config("transaction_isolation", "SERIALIZABLE").start().unwrap();
    let url = new_user(&server, "SELECT, INSERT, UPDATE, DELETE, CREATE");
    let mode = if server.is_mariadb() { "ORACLE,EMPTY_STRING_IS_NULL" } else { "ANSI,NO_BACKSLASH_ESCAPES" };
    let settings = format!(
        "SET GLOBAL {autocommit}, GLOBAL completion_type = 'CHAIN', GLOBAL sql_mode = '{mode}',
             GLOBAL default_storage_engine = MyISAM, GLOBAL sql_safe_updates = 1, GLOBAL sql_select_limit = 1,
             GLOBAL sql_quote_show_create = 0,
             GLOBAL init_connect = 'SET NAMES latin1, timestamp = 1000000000; START TRANSACTION';
         ALTER DATABASE hasp COLLATE utf8mb4_general_ci"
    );
    server.query(&settings).unwrap();
    let backend = connect(&url).await;

    let longest = "x".repeat(511);
    let keys = ["a", "A", "a ", "á", "'\\", &format!("{longest}1"), &format!("{longest}2")];
    for key in keys {
        acquire(&backend, &claim(key)).await;
    }
    server.restart().unwrap();
    server.query(&settings).unwrap();
    assert_eq!(backend.list("").await.unwrap().len(), keys.len());
    assert!(backend.try_acquire(&claim("a")).await.unwrap().is_none());

    acquire(&backend, &renewed_claim("short", Duration::from_millis(100))).await;
    eventually("the lease ends", async || backend.try_acquire(&claim("short")).await.unwrap().is_some()).await;
    assert_eq!(backend.force_release(&claim("short").key).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn the_clock_is_right_in_the_hour_after_summer_time() {
    let server = MySqlServer::start().unwrap();
    let zone = "INSERT INTO mysql.time_zone VALUES (1, 'N'); INSERT INTO mysql.time_zone_name VALUES ('Test', 1);
        INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 7200, 1, 'S'), (1, 1, 3600, 0, 'W');
        INSERT INTO mysql.time_zone_transition VALUES (1, 0, 0), (1, UNIX_TIMESTAMP() - 60, 1);
        SET GLOBAL time_zone = 'Test'";
    server.query(zone).unwrap();
    assert_eq!(value(&server, "SELECT UNIX_TIMESTAMP() - UNIX_TIMESTAMP(NOW())"), "3600");

    let before = SystemTime::now();
    let token = acquire(&connect(&server.url()).await, &claim("a")).await.fencing_token.unwrap();
    assert!((before..=SystemTime::now()).contains(&(UNIX_EPOCH + Duration::from_micros(token.value()))));
}

#[tokio::test]
async fn a_table_with_another_definition_is_refused() {
    let server = MySqlServer::start().unwrap();
    let definition = connect(&server.url()).await.migration();
    for (change, flaw) in [
        ("ENGINE=MyISAM", "not InnoDB"),
        ("MODIFY name VARCHAR(512) NOT NULL", "VARBINARY(512)"),
        ("DROP PRIMARY KEY", "only unique key"),
        ("DROP PRIMARY KEY, ADD PRIMARY KEY (name, claim)", "only unique key"),
        ("ADD UNIQUE (token)", "only unique key"),
        ("ADD UNIQUE `name` (token)", "only unique key"),
        ("ADD UNIQUE (token, name(10))", "only unique key"),
        ("ADD id BIGINT AUTO_INCREMENT, ADD KEY (id)", "AUTO_INCREMENT"),
    ] {
        server.query(&format!("DROP TABLE hasp_lease; {definition} ALTER TABLE hasp_lease {change}")).unwrap();
        assert_error(&refusal(&server.url()).await, Rejected, flaw);
    }
}

/// A later version needs such a key for fenced transactions, beside clients of this one.
#[tokio::test]
async fn a_unique_key_with_the_whole_name_is_accepted() {
    let server = MySqlServer::start().unwrap();
    let earlier = connect(&server.url()).await;
    server.query("ALTER TABLE hasp_lease ADD UNIQUE fence (token, name)").unwrap();
    let later = connect(&server.url()).await;
    let grant = acquire(&later, &claim("a")).await;
    assert!(earlier.try_acquire(&claim("a")).await.unwrap().is_none());
    later.release(&grant).await.unwrap();
    assert!(acquire(&earlier, &claim("a")).await.fencing_token > grant.fencing_token);
}

#[tokio::test]
async fn a_trigger_that_hides_a_grant_does_not_make_the_lock_look_busy() {
    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    server.query("CREATE TRIGGER audit AFTER INSERT ON hasp_lease FOR EACH ROW SET @seen = NEW.name").unwrap();
    let error = backend.try_acquire(&claim("a")).await.unwrap_err();
    assert_error(&error, ErrorKind::Backend, "remove the triggers");
    assert_eq!(error.effect(), Effect::Unknown);
}

#[tokio::test]
async fn a_table_that_somebody_creates_later_is_checked_too() {
    let server = MySqlServer::start().unwrap();
    let backend = MySql::connect_with(&server.url(), options()).await.unwrap();
    assert_error(&backend.try_acquire(&claim("a")).await.unwrap_err(), Rejected, "`MySql::migrate`");
    server.query(&backend.migration().replace("PRIMARY KEY", "")).unwrap();
    assert_error(&backend.try_acquire(&claim("a")).await.unwrap_err(), Rejected, "only unique key");
}

/// The server itself would let root write.
#[tokio::test]
async fn a_server_that_becomes_read_only_serves_no_call_of_any_user() {
    let server = MySqlServer::start().unwrap();
    for (number, url) in [server.url(), new_user(&server, "ALL")].iter().enumerate() {
        for call in ["acquire", "renew", "release", "inspect", "list"] {
            // Each call needs a connection from before the change.
            let backend = connect(url).await;
            let grant = acquire(&backend, &claim(&format!("{call}-{number}"))).await;
            server.query("SET GLOBAL read_only = 1").unwrap();
            let error = match call {
                "acquire" => backend.try_acquire(&claim("free")).await.unwrap_err(),
                "renew" => renew(&backend, &grant).await.unwrap_err(),
                "release" => backend.release(&grant).await.unwrap_err(),
                "inspect" => backend.inspect(&grant.claim.key).await.unwrap_err(),
                _ => backend.list("").await.unwrap_err(),
            };
            assert_error(&error, Unavailable, "is read-only");
            assert_eq!(error.effect(), Effect::None);
            assert_error(&refusal(url).await, Unavailable, "is read-only");
            server.query("SET GLOBAL read_only = 0").unwrap();
            renew(&backend, &grant).await.unwrap();
        }
    }
}

fn start_with_id(id: &str) -> MySqlServer {
    MySqlServer::builder().config("log_bin", "binlog").config("server_id", id).start().unwrap()
}

/// The statements with which a server follows `primary` from now on.
fn follow(primary: &MySqlServer) -> String {
    let change = if primary.is_mariadb() { "CHANGE MASTER TO MASTER_" } else { "CHANGE REPLICATION SOURCE TO SOURCE_" };
    // The name and the size of the last file.
    let position: Vec<_> = primary.query("SHOW BINARY LOGS").unwrap().pop().unwrap().into_iter().flatten().collect();
    let (_, prefix) = change.rsplit_once(' ').unwrap();
    format!(
        "{change}HOST = '127.0.0.1', {prefix}PORT = {}, {prefix}USER = 'root', {prefix}SSL = 0,
         {prefix}LOG_FILE = '{}', {prefix}LOG_POS = {}; START REPLICA",
        primary.addr().port(),
        position[0],
        position[1]
    )
}

#[tokio::test]
async fn a_replica_gets_the_locks_and_serves_them_only_after_its_promotion() {
    let primary = start_with_id("1");
    let replica = start_with_id("2");
    primary.query("SET GLOBAL binlog_format = 'STATEMENT'").unwrap();
    assert_error(&refusal(&primary.url()).await, Rejected, "binlog_format=STATEMENT");
    primary.query("SET GLOBAL binlog_format = 'MIXED'").unwrap();

    replica.query(&format!("SET GLOBAL read_only = 1; {}", follow(&primary))).unwrap();
    let grant = acquire(&connect(&primary.url()).await, &claim("a")).await;
    block_until("the replica has the lock", || replica.query("SELECT 1 FROM hasp_lease").is_ok_and(|r| r.len() == 1));

    assert_error(&refusal(&replica.url()).await, Unavailable, "is read-only");
    replica.query("SET GLOBAL read_only = 0").unwrap();
    assert_error(&refusal(&replica.url()).await, Unavailable, "is a writable replica");
    replica.query("STOP REPLICA SQL_THREAD").unwrap();
    assert_error(&refusal(&replica.url()).await, Unavailable, "is a writable replica");

    replica.query("STOP REPLICA").unwrap();
    let ordinary = new_user(&replica, "ALL");
    let role = async |url: &str| cli::settings(url, &options()).await.unwrap().role();
    let unless_hidden = |role| if replica.is_mariadb() { role } else { Role::Hidden };
    assert_error(&refusal(&replica.url()).await, Unavailable, "RESET REPLICA ALL");
    assert_eq!(role(&ordinary).await, Role::Hidden);
    connect(&ordinary).await;
    replica.query("RESET REPLICA ALL").unwrap();
    assert_eq!(role(&replica.url()).await, Role::Primary);
    assert_eq!(role(&new_user(&primary, "ALL")).await, unless_hidden(Role::Primary));
    let promoted = connect(&replica.url()).await;
    assert!(promoted.try_acquire(&claim("a")).await.unwrap().is_none());
    assert_eq!(renew(&promoted, &grant).await.unwrap().ttl, LONG);
}

#[tokio::test]
async fn a_running_client_leaves_a_primary_that_becomes_a_writable_replica() {
    let former = start_with_id("1");
    let next = start_with_id("2");
    let mut clients = vec![connect(&former.url()).await];
    // Only MariaDB tells an ordinary user.
    if former.is_mariadb() {
        clients.push(connect(&new_user(&former, "ALL")).await);
    }
    let grant = acquire(&clients[0], &claim("held")).await;
    former.query(&follow(&next)).unwrap();
    for client in &clients {
        eventually("the client notices", async || client.inspect(&grant.claim.key).await.is_err()).await;
        assert_error(&client.try_acquire(&claim("free")).await.unwrap_err(), Unavailable, "is a writable replica");
    }
    former.query("STOP REPLICA; RESET REPLICA ALL").unwrap();
    renew(&clients[0], &grant).await.unwrap();
}

#[tokio::test]
async fn a_stopped_replica_with_a_named_source_is_not_taken_for_a_primary() {
    let primary = start_with_id("1");
    let replica = start_with_id("2");
    let with_name = if replica.is_mariadb() { "SET default_master_connection = 'main';" } else { "" };
    replica.query(&format!("{with_name} {}", follow(&primary))).unwrap();
    acquire(&connect(&primary.url()).await, &claim("a")).await;
    block_until("the replica has the lock", || replica.query("SELECT 1 FROM hasp_lease").is_ok_and(|r| r.len() == 1));
    replica.query(&format!("{with_name} STOP REPLICA")).unwrap();

    let role = cli::settings(&new_user(&replica, "ALL"), &options()).await.unwrap().role();
    assert_eq!(role, Role::Hidden);
    assert_error(&refusal(&replica.url()).await, Unavailable, "is a stopped replica");
    replica.query(if replica.is_mariadb() { "RESET REPLICA 'main' ALL" } else { "RESET REPLICA ALL" }).unwrap();
    connect(&replica.url()).await;
}

#[tokio::test]
async fn the_guarantees_say_whether_a_crash_can_undo_a_grant() {
    let server = MySqlServer::builder().config("log_bin", "binlog").start().unwrap();
    for (flush, sync, expected) in [
        (1, 1, NodeFailure::KeepsLocks),
        (1, 0, NodeFailure::LosesLocks),
        (2, 1, NodeFailure::LosesLocks),
        (0, 1, NodeFailure::LosesLocks),
    ] {
        let sql = format!("SET GLOBAL innodb_flush_log_at_trx_commit = {flush}, GLOBAL sync_binlog = {sync}");
        server.query(&sql).unwrap();
        assert_eq!(connect(&server.url()).await.guarantees().node_failure, expected, "{sql}");
    }
}
