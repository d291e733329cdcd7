//! Locks behind a proxy that spreads the keys over several servers.

use std::sync::{Arc, Mutex};

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redis::{Connection, Token, TokenOptions};
use lock_testkit::RedisNodes;
use lock_testkit::support::{eventually, fixed_claim};
use redis::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::batches::{acquire_all, claims, renewals};
use crate::fixture::{LONG, long_limit, manager, pool, token_at};

/// How the proxy behaves. It sends each request to the server of its first key.
#[derive(Clone, Copy, Default)]
struct Behaviour {
    has_two_shards: bool,
    lacks_client_id: bool,
    /// Whether the second shard has the scripts of the first.
    shares_scripts: bool,
    /// Its error for a script with the keys of several locks.
    refusal: Option<&'static str>,
    refused: usize,
}

/// The URL of a new proxy.
async fn start(behaviour: Behaviour) -> (String, Arc<Mutex<Behaviour>>) {
    let (nodes, listener) = (Arc::new(RedisNodes::start(2).unwrap()), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let behaviour = Arc::new(Mutex::new(behaviour));
    let shared = Arc::clone(&behaviour);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            tokio::spawn(serve(BufReader::new(stream), Arc::clone(&nodes), Arc::clone(&shared)));
        }
    });
    (url, behaviour)
}

/// A client behind a new proxy.
async fn behind(behaviour: Behaviour) -> (Token, Arc<Mutex<Behaviour>>) {
    let (url, behaviour) = start(behaviour).await;
    (token_at(&url).await.unwrap(), behaviour)
}

/// Closes the connection at a request for the lock `close`.
async fn serve(mut stream: BufReader<TcpStream>, nodes: Arc<RedisNodes>, behaviour: Arc<Mutex<Behaviour>>) {
    while let Some(words) = request(&mut stream).await.filter(|words| words.iter().all(|word| word != "hasp:close")) {
        let reply = answer(&nodes, &mut behaviour.lock().unwrap(), &Vec::from_iter(words.iter().map(String::as_str)));
        stream.write_all(reply.as_bytes()).await.unwrap();
    }
}

async fn request(stream: &mut BufReader<TcpStream>) -> Option<Vec<String>> {
    let mut words = Vec::new();
    for _ in 0..length(stream).await? {
        let mut word = vec![0; length(stream).await? + 2];
        stream.read_exact(&mut word).await.ok()?;
        words.push(String::from_utf8_lossy(&word[..word.len() - 2]).into_owned());
    }
    Some(words)
}

async fn length(stream: &mut BufReader<TcpStream>) -> Option<usize> {
    stream.lines().next_line().await.ok()??[1..].parse().ok()
}

fn answer(nodes: &RedisNodes, behaviour: &mut Behaviour, words: &[&str]) -> String {
    if let ["EVAL", script, ..] = words
        && behaviour.shares_scripts
    {
        nodes[1].command::<()>(&["SCRIPT", "LOAD", script]).unwrap();
    }
    let key = match (words, behaviour.refusal) {
        (["HELLO", ..], _) => return "%0\r\n".to_owned(),
        (["SUBSCRIBE" | "UNSUBSCRIBE", ..], _) => return "-NOPERM no channels\r\n".to_owned(),
        (["CLIENT", ..], _) if behaviour.lacks_client_id => return "-unsupported command 'CLIENT'\r\n".to_owned(),
        (["EVAL" | "EVALSHA", _, keys, ..], Some(refusal)) if !["1", "2"].contains(keys) => {
            behaviour.refused += 1;
            return format!("-{refusal}\r\n");
        }
        (["EVAL" | "EVALSHA", _, _, key, ..] | ["DEL", key], _) if behaviour.has_two_shards => key,
        _ => "",
    };
    match nodes[key.bytes().map(usize::from).sum::<usize>() % 2].command(words) {
        Ok(reply) => encoded(&reply),
        Err(error) => format!("-{} {}\r\n", error.code().unwrap(), error.detail().unwrap()),
    }
}

fn encoded(reply: &Value) -> String {
    match reply {
        Value::Int(number) => format!(":{number}\r\n"),
        Value::BulkString(text) => format!("${}\r\n{}\r\n", text.len(), String::from_utf8_lossy(text)),
        Value::Array(items) => format!("*{}\r\n{}", items.len(), String::from_iter(items.iter().map(encoded))),
        Value::Okay => "+OK\r\n".to_owned(),
        _ => "$-1\r\n".to_owned(),
    }
}

/// Adds the second shard when the first one has the script for a batch.
async fn add_shard(token: &Token, behaviour: &Mutex<Behaviour>) {
    acquire_all(token, &["x", "y", "z"].map(|name| fixed_claim(name, LONG))).await;
    behaviour.lock().unwrap().has_two_shards = true;
}

async fn assert_exclusion(token: &Token) {
    let grants = acquire_all(token, &claims(8)).await;
    for claim in claims(8) {
        assert!(token.try_acquire(&claim).await.unwrap().is_none(), "{:?} has two holders", claim.key);
    }
    for _ in 0..3 {
        assert!(token.renew(&renewals(&grants)).await.iter().all(Result::is_ok));
    }
}

#[tokio::test]
async fn a_proxy_that_looks_only_at_the_first_key_makes_no_second_holder() {
    assert_exclusion(&behind(Behaviour { has_two_shards: true, ..Behaviour::default() }).await.0).await;
}

#[tokio::test]
async fn a_proxy_without_client_ids_may_get_its_second_shard_later() {
    let (token, behaviour) =
        behind(Behaviour { lacks_client_id: true, shares_scripts: true, ..Behaviour::default() }).await;
    add_shard(&token, &behaviour).await;
    assert_exclusion(&token).await;
}

#[tokio::test]
async fn a_new_connection_may_lead_to_several_shards() {
    for kind in ["own", "manager", "pool"] {
        let (url, behaviour) = start(Behaviour { shares_scripts: true, ..Behaviour::default() }).await;
        let connection = match kind {
            "own" => Connection::connect_with(&url, long_limit()).await,
            "manager" => Connection::from_manager(manager(&url).await, long_limit()).await,
            _ => Connection::from_pool(pool(&url), long_limit()).await,
        };
        let token = Token::from_connection(connection.unwrap(), TokenOptions::new()).await.unwrap();
        add_shard(&token, &behaviour).await;
        token.try_acquire(&fixed_claim("close", LONG)).await.unwrap_err();
        eventually("the client is back", async || token.try_acquire(&fixed_claim("a", LONG)).await.is_ok()).await;
        assert_exclusion(&token).await;
    }
}

#[tokio::test]
async fn a_new_shard_behind_an_open_connection_runs_no_batch() {
    let (token, behaviour) = behind(Behaviour::default()).await;
    add_shard(&token, &behaviour).await;
    // The batch begins with `n1`, which is on the new shard.
    assert_exclusion(&token).await;
}

#[tokio::test]
async fn an_open_connection_is_tested_again_after_some_time() {
    let (token, behaviour) = behind(Behaviour { shares_scripts: true, ..Behaviour::default() }).await;
    add_shard(&token, &behaviour).await;
    tokio::time::pause();
    tokio::time::advance(LONG).await;
    tokio::time::resume();
    assert_exclusion(&token).await;
}

#[tokio::test]
async fn a_proxy_that_refuses_several_keys_gets_each_lock_alone() {
    for refusal in ["CROSSSLOT Keys in request don't hash to the same slot", "ERR too many keys"].map(Some) {
        let (token, behaviour) = behind(Behaviour { refusal, ..Behaviour::default() }).await;
        assert_exclusion(&token).await;
        assert_eq!(behaviour.lock().unwrap().refused, 1, "only the constructor's test");

        let (token, behaviour) = behind(Behaviour::default()).await;
        behaviour.lock().unwrap().refusal = refusal;
        assert_exclusion(&token).await;
        assert_eq!(behaviour.lock().unwrap().refused, 2, "one batch of each script");
    }
}
