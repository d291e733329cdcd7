//! How long it takes until a command starts under a free lock: `hasp run` next to `flock` and `etcdctl lock`.
//!
//! Each measurement runs `/bin/echo` and ends with its first output. The programs take turns, so that a change of the
//! machine's load affects all of them. Run it with `cargo bench -p lock-cli`.

use std::error::Error;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use lock_testkit::{EtcdCluster, RedisServer, TempFolder};

const ROUNDS: usize = 101;

struct Program {
    name: &'static str,
    words: Vec<String>,
    times: Vec<Duration>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let (redis, etcd, directory) = (RedisServer::start()?, EtcdCluster::start()?, TempFolder::new("start")?);
    let etcd = etcd.member(0).addr();
    let hasp = env!("CARGO_BIN_EXE_hasp");
    let file = directory.path().join("lock").display().to_string();
    let program = |name, words: &[&str]| Program {
        name,
        words: words.iter().chain(&["/bin/echo", "runs"]).map(|word| (*word).to_owned()).collect(),
        times: Vec::with_capacity(ROUNDS),
    };
    let mut programs = [
        program("no lock", &[]),
        program("flock", &["flock", &file]),
        program("hasp run, Redis", &[hasp, "run", "--store", &redis.url(), "k", "--"]),
        program("hasp run, etcd", &[hasp, "run", "--store", &format!("etcd://{etcd}"), "k", "--"]),
        program("etcdctl lock", &["etcdctl", "--endpoints", &etcd.to_string(), "lock", "k"]),
    ];
    for _ in 0..ROUNDS {
        for program in &mut programs {
            program.times.push(time_to_output(&program.words)?);
        }
    }
    println!("{:<18}{:>8}{:>8}", "", "median", "p90");
    for program in &mut programs {
        program.times.sort();
        let at = |part: f64| program.times[(ROUNDS as f64 * part) as usize].as_secs_f64() * 1_000.0;
        println!("{:<18}{:>5.1} ms{:>5.1} ms", program.name, at(0.5), at(0.9));
    }
    Ok(())
}

fn time_to_output(words: &[String]) -> Result<Duration, Box<dyn Error>> {
    let started = Instant::now();
    // etcdctl 3.4 needs the variable.
    let mut command = Command::new(&words[0]);
    let mut child =
        command.args(&words[1..]).env("ETCDCTL_API", "3").stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let mut output = child.stdout.take().ok_or("the output is piped")?;
    output.read_exact(&mut [0])?;
    let elapsed = started.elapsed();
    output.read_to_end(&mut Vec::new())?;
    if !child.wait()?.success() {
        return Err(format!("`{}` failed", words.join(" ")).into());
    }
    Ok(elapsed)
}
