//! Does with the libraries what `hasp` cannot do. `./x compat` builds this file with today's crates and with those of
//! each release, so it may use only the API of 0.1.0.
//!
//! `compat-client migrate URL` creates the tables. `compat-client STRATEGY URL KEY` prints `held` or `busy`, and keeps
//! the lock until its input ends. For each line of input it fences a transaction, and prints the result.

use std::error::Error;
use std::io;

use lock_core::Locks;
use lock_naive::{BlindDelete, GetSet, SetnxExpire};
use lock_postgres::{Advisory, FenceTransaction, Lease, LeaseOptions};
use lock_redis::deadpool_redis::{Config, Runtime};
use lock_redis::{Connection, Token, TokenOptions, Unlock};
use sqlx::{Connection as _, PgConnection};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (strategy, url, key) = match arguments.as_slice() {
        [command, url] if command == "migrate" => return Ok(Lease::connect(url).await?.migrate().await?),
        [strategy, url, key] => (strategy, url, key),
        _ => return Err("usage: compat-client migrate URL | STRATEGY URL KEY".into()),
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
    let token = TokenOptions::new();
    Ok(match strategy {
        "naive-setnx-expire" => Locks::new(SetnxExpire::connect(url).await?),
        "naive-getset" => Locks::new(GetSet::connect(url).await?),
        "naive-blind-delete" => Locks::new(BlindDelete::connect(url).await?),
        "redis-token-watch" => {
            let pool = Config::from_url(url).create_pool(Some(Runtime::Tokio1))?;
            let connection = Connection::connect(url).await?.with_pool(pool);
            Locks::new(Token::from_connection(connection, token.with_unlock(Unlock::Watch)).await?)
        }
        "redis-token-unfenced" => Locks::new(Token::connect_with(url, token.without_fencing()).await?),
        "postgres-advisory" => Locks::new(Advisory::connect(url).await?),
        "postgres-lease" => Locks::new(Lease::connect(url).await?),
        "postgres-pooler" => Locks::new(Lease::connect_with(url, LeaseOptions::new().with_pooler(true)).await?),
        _ => return Err(format!("there is no strategy `{strategy}`").into()),
    })
}
