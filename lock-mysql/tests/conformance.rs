//! Runs the conformance suite on a real server.

use lock_mysql::{MySql, MySqlOptions};
use lock_testkit::MySqlServer;
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};

fn main() {
    let server = MySqlServer::start().expect("the server starts");
    let connect = |url: String| async move {
        let backend = MySql::connect_with(&url, MySqlOptions::new().with_request_limit(REQUEST_LIMIT)).await?;
        backend.migrate().await.map(|()| backend)
    };
    let conclusion = suite::run([on_servers("mysql", server.url(), connect)]);
    drop(server); // `exit` runs no destructors
    conclusion.exit();
}
