//! Does with the libraries what `hasp` cannot do. `./x compat` builds this program with today's crates and with those
//! of each release, so it may use only the API of 0.1.0, and for Kubernetes that of 0.1.2.
//!
//! `compat-client migrate URL` creates the tables. `compat-client STRATEGY URL KEY` prints `held` or `busy`, and keeps
//! the lock until its input ends. For each line of input it fences a transaction, and prints the result. For
//! Kubernetes, the URL is the path of a kubeconfig.
//! `compat-client wait URL KEY` takes a URL of `hasp`, waits for a wake-up, and prints its fencing token.

mod waiter;

use std::error::Error;
use std::io;
use std::time::Duration;

use lock_core::Locks;
use lock_naive::{BlindDelete, GetSet, NaiveOptions, SetnxExpire};
use lock_postgres::{Advisory, FenceTransaction, Lease, LeaseOptions};
use lock_redis::deadpool_redis::{Config, Runtime};
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions, Unlock};
use sqlx::{Connection as _, PgConnection};

/// Long enough for a busy machine.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (strategy, url, key) = match arguments.as_slice() {
        [command, url] if command == "migrate" => {
            return Ok(Lease::connect_with(url, lease_options()).await?.migrate().await?);
        }
        [command, url, key] if command == "wait" => return tokio::task::block_in_place(|| waiter::run(url, key)),
        [strategy, url, key] => (strategy, url, key),
        _ => return Err("usage: compat-client migrate URL | wait URL KEY | STRATEGY URL KEY".into()),
    };
    let locks = connect(strategy, url).await?;
    let Some(guard) = locks.lock(key)?.try_acquire().await? else {
        println!("busy");
        return Ok(());
    };
    println!("held");
    while io::stdin().read_line(&mut String::new())? > 0 {
        match guard.begin_fenced(&mut PgConnection::connect(url).await?).await {
            Ok(transaction) => transaction.commit().await.map(|()| println!("committed"))?,
            Err(error) => println!("{:?}", error.kind()),
        }
    }
    guard.release().await?;
    Ok(())
}

async fn connect(strategy: &str, url: &str) -> Result<Locks, Box<dyn Error>> {
    let (token, naive) = (TokenOptions::new(), NaiveOptions::new().with_request_limit(REQUEST_LIMIT));
    let redis = || Connection::connect_with(url, redis_options());
    Ok(match strategy {
        "naive-setnx-expire" => Locks::new(SetnxExpire::connect_with(url, naive).await?),
        "naive-getset" => Locks::new(GetSet::connect_with(url, naive).await?),
        "naive-blind-delete" => Locks::new(BlindDelete::connect_with(url, naive).await?),
        "redis-token-watch" => {
            let pool = Config::from_url(url).create_pool(Some(Runtime::Tokio1))?;
            let connection = redis().await?.with_pool(pool);
            Locks::new(Token::from_connection(connection, token.with_unlock(Unlock::Watch)).await?)
        }
        "redis-token-unfenced" => Locks::new(Token::from_connection(redis().await?, token.without_fencing()).await?),
        "postgres-advisory" => Locks::new(Advisory::connect(url).await?),
        "postgres-lease" => Locks::new(Lease::connect_with(url, lease_options()).await?),
        "postgres-pooler" => Locks::new(Lease::connect_with(url, lease_options().with_pooler(true)).await?),
        #[cfg(feature = "kubernetes")]
        "kubernetes-library" => {
            let options =
                lock_kubernetes::KubernetesOptions::new().with_kubeconfig(url).with_request_limit(REQUEST_LIMIT);
            Locks::new(lock_kubernetes::Kubernetes::connect_with("default", options).await?)
        }
        _ => return Err(format!("there is no strategy `{strategy}`").into()),
    })
}

fn redis_options() -> ConnectionOptions {
    ConnectionOptions::new().with_request_limit(REQUEST_LIMIT)
}

fn lease_options() -> LeaseOptions {
    LeaseOptions::new().with_request_limit(REQUEST_LIMIT)
}
