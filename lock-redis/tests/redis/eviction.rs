//! Servers that may evict locks.

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind};
use lock_redis::{Connection, Risk};
use lock_testkit::RedisServer;
use lock_testkit::support::{acquire, eventually, fixed_claim, renewed_claim};
use tracing::Level;

use crate::fixture::{LONG, long_limit, pool, token_at};
use crate::log::Log;

fn cache() -> RedisServer {
    RedisServer::builder().config("maxmemory-policy", "volatile-lru").config("maxmemory", "100mb").start().unwrap()
}

/// Makes the server 95 % full. Its data has no ttl, so it evicts nothing yet.
fn fill(server: &RedisServer) {
    server.command::<()>(&["SETRANGE", "data", "20000000", "x"]).unwrap();
    let info: String = server.command(&["INFO", "memory"]).unwrap();
    let used: u64 = info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().parse().unwrap();
    server.command::<()>(&["CONFIG", "SET", "maxmemory", &(used * 100 / 95).to_string()]).unwrap();
}

#[tokio::test]
async fn a_server_that_is_about_to_evict_is_refused_unless_the_risk_is_accepted() {
    let server = cache();
    fill(&server);
    let url = server.url();
    for error in [token_at(&url).await.unwrap_err(), Connection::from_pool(pool(&url), long_limit()).await.unwrap_err()]
    {
        assert_eq!(error.kind(), ErrorKind::Rejected);
        let text = error.to_string();
        assert!(text.contains("may evict held locks (its maxmemory-policy is volatile-lru, it is 9"), "{text}");
        assert!(text.contains("?accept=evictions"), "{text}");
    }
    let log = Log::new(Level::WARN);
    let _logging = log.start();
    acquire(&token_at(&format!("{url}?accept=evictions")).await.unwrap(), &fixed_claim("a", LONG)).await;
    Connection::connect_with(&url, long_limit().with_accepted(Risk::Evictions)).await.unwrap();
    assert_eq!(log.lines(), [""; 0]);

    server.command::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]).unwrap();
    acquire(&token_at(&url).await.unwrap(), &fixed_claim("b", LONG)).await;
}

#[tokio::test]
async fn a_running_client_takes_no_new_locks_while_its_server_is_about_to_evict() {
    let server = cache();
    let token = token_at(&server.url()).await.unwrap();
    let held = acquire(&token, &renewed_claim("held", LONG)).await;
    fill(&server);
    eventually("a new lock is refused", async || match token.try_acquire(&fixed_claim("a", LONG)).await {
        Ok(grant) => token.release(&grant.unwrap()).await.is_err(),
        Err(error) => (error.kind(), error.effect(), error.is_temporary()) == (ErrorKind::Rejected, Effect::None, true),
    })
    .await;
    assert!(!server.command::<bool>(&["EXISTS", "hasp:a"]).unwrap());
    assert_eq!(token.release(&held).await.unwrap(), lock_core::Release::Released);

    server.command::<()>(&["DEL", "data"]).unwrap();
    eventually("locks work again", async || token.try_acquire(&fixed_claim("a", LONG)).await.is_ok()).await;
}
