//! Runs one request on a real server: writes the data, runs the script inside `run.lua`, and reads the data back.
//! The script's clock is that of the data, so every ttl is exact on a machine of any speed.

use std::fmt::Display;
use std::net::TcpListener;

use fastrand::Rng;
use lock_redis::redis::{self, Connection};
use lock_testkit::RedisServer;
use lock_testkit::tier::quick_or_full;

use crate::data::{Data, LOCK, NO_END, Value};

/// Plays `runs` runs of 50 steps from an empty server, and more in the full tier. `step` also gets the run's seed.
pub(crate) fn play(runs: u64, mut step: impl FnMut(&mut Data, &mut Rng, u64)) {
    for seed in 0..quick_or_full(runs, 20 * runs) {
        let (mut data, mut rng) = (Data::new(), Rng::with_seed(seed));
        (0..50).for_each(|_| step(&mut data, &mut rng, seed));
    }
}

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) script: &'static str,
    pub(crate) keys: Vec<String>,
    pub(crate) args: Vec<String>,
    refused: String,
    is_full: bool,
    is_replica: bool,
}

impl Request {
    pub(crate) fn new(script: &'static str, keys: &[&str], args: &[&dyn Display]) -> Self {
        let keys = keys.iter().map(|&key| key.to_owned()).collect();
        let args = args.iter().map(ToString::to_string).collect();
        Self { script, keys, args, refused: " ".into(), is_full: false, is_replica: false }
    }

    /// The user has no permission for these commands.
    pub(crate) fn refusing(&self, commands: &[&str]) -> Self {
        Self { refused: commands.iter().fold(self.refused.clone(), |all, name| all + name + " "), ..self.clone() }
    }

    /// The server has no memory left.
    pub(crate) fn full(&self, is_full: bool) -> Self {
        Self { is_full, ..self.clone() }
    }
}

#[derive(Debug)]
pub(crate) struct Outcome {
    /// The items of the answer with spaces between them, or the code of the error.
    pub(crate) answer: String,
    pub(crate) data: Data,
    pub(crate) commands: Vec<String>,
}

pub(crate) struct Server {
    connection: Connection,
    subscribers: Vec<Connection>,
    /// The text and the hash of each loaded script.
    loaded: Vec<(&'static str, String)>,
    write: String,
    read: String,
    redis: RedisServer,
    /// A master that never answers, so its replica keeps the data.
    master: TcpListener,
}

impl Server {
    pub(crate) fn start() -> Self {
        let redis = RedisServer::start().unwrap();
        let mut connection = connect(&redis);
        let write = load(&mut connection, include_str!("server/write.lua"));
        let read = load(&mut connection, include_str!("server/read.lua"));
        let master = TcpListener::bind("127.0.0.1:0").unwrap();
        Self { connection, subscribers: Vec::new(), loaded: Vec::new(), write, read, redis, master }
    }

    pub(crate) fn subscribe(&mut self, command: &str, channel: &str) {
        let mut subscriber = connect(&self.redis);
        redis::cmd(command).arg(channel).exec(&mut subscriber).unwrap();
        self.subscribers.push(subscriber);
    }

    pub(crate) fn run(&mut self, data: &Data, request: &Request) -> Outcome {
        let mut pipe = redis::pipe();
        pipe.cmd("EVALSHA").arg(&self.write).arg(0).arg(data.keys.iter().map(line_of).collect::<String>()).ignore();
        if request.is_full {
            pipe.cmd("CONFIG").arg(&["SET", "maxmemory", "1"]).ignore();
        } else if request.is_replica {
            pipe.cmd("REPLICAOF").arg("127.0.0.1").arg(self.master.local_addr().unwrap().port()).ignore();
        }
        pipe.cmd("EVALSHA").arg(self.hash_of(request.script)).arg(request.keys.len()).arg(&request.keys);
        pipe.arg(&request.args).arg(data.micros).arg(&request.refused);
        if request.is_full {
            pipe.cmd("CONFIG").arg(&["SET", "maxmemory", "0"]).ignore();
        } else if request.is_replica {
            pipe.cmd("REPLICAOF").arg(&["NO", "ONE"]).ignore();
        }
        pipe.cmd("EVALSHA").arg(&self.read).arg(0);
        let ((answer, commands), keys): ((redis::Value, String), String) = pipe.query(&mut self.connection).unwrap();

        let commands: Vec<_> = commands.lines().map(str::to_owned).collect();
        // The empty argument that forbids messages would be an unknown command, which `redis.pcall` hides.
        assert!(commands.iter().all(|line| line.starts_with(char::is_alphabetic)), "{commands:#?}");
        let messages = commands.iter().filter(|line| line.starts_with("PUBLISH") || line.starts_with("SPUBLISH"));
        let (keys, messages) = (keys.lines().map(key_of).collect(), messages.cloned().collect());
        Outcome { answer: text_of(&answer), data: Data { micros: data.micros, keys, messages }, commands }
    }

    /// The data after these requests.
    pub(crate) fn after(&mut self, requests: &[&Request]) -> Data {
        requests.iter().fold(Data::new(), |data, request| self.run(&data, request).data)
    }

    /// Applies `model` to the data, and asserts that the request answers, stores and publishes the same.
    #[track_caller]
    pub(crate) fn compare(&mut self, data: &mut Data, request: &Request, model: impl FnOnce(&mut Data) -> String) {
        data.messages.clear();
        let (before, found) = (data.clone(), self.run(data, request));
        let (answer, Request { args, refused, .. }, commands) = (model(data), request, found.commands);
        assert_eq!((found.answer, &found.data), (answer, &*data), "\n{before:?}\n{args:?}, [{refused}]\n{commands:#?}");
    }

    /// Runs the request once for each of its commands, and refuses that one. No key may be left without a ttl.
    pub(crate) fn refuse_each_command(&mut self, data: &Data, request: &Request) -> Vec<Outcome> {
        let count = self.run(data, request).commands.len();
        let outcomes: Vec<_> = (1..=count).map(|at| self.run(data, &request.refusing(&[&at.to_string()]))).collect();
        for outcome in &outcomes {
            assert!(outcome.data.keys.values().all(|(_, end)| *end != NO_END), "{outcome:#?}");
        }
        outcomes
    }

    /// Asserts that an acquisition of a free lock fails and leaves no lock, whichever command is refused.
    pub(crate) fn assert_fails_without_a_lock(&mut self, acquire: &Request) {
        for outcome in self.refuse_each_command(&Data::new(), acquire) {
            assert!(outcome.answer == "NOPERM" && !outcome.data.has(LOCK), "{outcome:#?}");
        }
        self.compare(&mut Data::new(), &acquire.full(true), |_| "OOM".into());
    }

    /// Asserts that the requests fail on a replica, which may lag, and if they cannot read the lock. The answer "not
    /// held" could be wrong there.
    pub(crate) fn assert_fail_if_in_doubt(&mut self, acquire: &Request, requests: &[Request]) {
        for mut data in [Data::new(), self.after(&[acquire])] {
            for request in requests {
                self.compare(&mut data, &Request { is_replica: true, ..request.clone() }, |_| "READONLY".into());
                self.compare(&mut data, &request.refusing(&["GET", "HMGET", "HKEYS"]), |_| "NOPERM".into());
            }
        }
    }

    fn hash_of(&mut self, script: &'static str) -> String {
        if let Some((_, hash)) = self.loaded.iter().find(|(text, _)| *text == script) {
            return hash.clone();
        }
        let hash = load(&mut self.connection, &include_str!("server/run.lua").replace("--[[script]]", script));
        self.loaded.push((script, hash.clone()));
        hash
    }
}

fn connect(server: &RedisServer) -> Connection {
    redis::Client::open(server.unix_url()).unwrap().get_connection().unwrap()
}

fn load(connection: &mut Connection, script: &str) -> String {
    redis::cmd("SCRIPT").arg("LOAD").arg(script).query(connection).unwrap()
}

fn text_of(answer: &redis::Value) -> String {
    match answer {
        redis::Value::Int(number) => number.to_string(),
        redis::Value::BulkString(text) => String::from_utf8_lossy(text).into_owned(),
        redis::Value::Array(items) => items.iter().map(text_of).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}

fn line_of((key, (value, end)): (&String, &(Value, i64))) -> String {
    let (command, words) = match value {
        Value::Text(text) => ("SET", vec![text.clone()]),
        Value::Hash(fields) => ("HSET", fields.iter().map(|(field, value)| format!("{field}\t{value}")).collect()),
        Value::Scores(scores) => ("ZADD", scores.iter().map(|(member, score)| format!("{score}\t{member}")).collect()),
    };
    format!("{end}\t{command}\t{key}\t{}\n", words.join("\t"))
}

fn key_of(line: &str) -> (String, (Value, i64)) {
    let words: Vec<_> = line.split('\t').collect();
    let pairs = words[3..].chunks(2);
    let value = match words[1] {
        "SET" => Value::Text(words[3].into()),
        "HSET" => Value::Hash(pairs.map(|pair| (pair[0].into(), pair[1].into())).collect()),
        _ => Value::Scores(pairs.map(|pair| (pair[1].into(), pair[0].parse().unwrap())).collect()),
    };
    (words[2].into(), (value, words[0].parse().unwrap()))
}
