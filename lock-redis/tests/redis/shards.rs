//! Locks behind a proxy that spreads the keys over several servers.

use std::sync::{Arc, Mutex};

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redis::{Connection, Token, TokenOptions};
use lock_testkit::RedisNodes;
use redis::Value;
use redis::aio::ConnectionManagerConfig;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::batches::{acquire_all, claims, renewals};
use crate::fixture::long_limit;

/// How the proxy behaves. It sends each request to the server of its first key.
#[derive(Clone, Copy, Default)]
struct Behaviour {
    has_two_shards: bool,
    lacks_client_id: bool,
    /// Its error for a script with the keys of several locks.
    refusal: Option<&'static str>,
    refused: usize,
}

/// A client behind a new proxy.
async fn behind(behaviour: Behaviour) -> (Token, Arc<Mutex<Behaviour>>) {
    let (nodes, listener) = (RedisNodes::start(2).unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let client = redis::Client::open(format!("redis://{}", listener.local_addr().unwrap())).unwrap();
    let behaviour = Arc::new(Mutex::new(behaviour));
    let shared = Arc::clone(&behaviour);
    tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        while let Some(words) = request(&mut stream).await {
            let reply = answer(&nodes, &mut shared.lock().unwrap(), &Vec::from_iter(words.iter().map(String::as_str)));
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    let config = ConnectionManagerConfig::new().set_response_timeout(None).set_connection_timeout(None);
    let manager = client.get_connection_manager_with_config(config).await.unwrap();
    let connection = Connection::from_manager(manager, long_limit());
    (Token::from_connection(connection.await.unwrap(), TokenOptions::new()).await.unwrap(), behaviour)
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
    let key = match (words, behaviour.refusal) {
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
    let (token, behaviour) = behind(Behaviour { lacks_client_id: true, ..Behaviour::default() }).await;
    behaviour.lock().unwrap().has_two_shards = true;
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
