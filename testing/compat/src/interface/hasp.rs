//! What scripts see of `hasp`: its help, and what it does with a real Redis.

use std::collections::BTreeSet;
use std::env;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use lock_testkit::fault::WrongAddress;
use lock_testkit::{Process, RedisServer, TempFolder};
use serde_json::Value;

use crate::output::{Output, Result};
use crate::{help, json};

/// Each scheme, parameter and value. Nothing listens at `HOST` or `PATH`.
const URLS: &str = include_str!("urls.txt");

/// They run in this order, while another process holds the lock `held` with the fencing token `TOKEN`.
const COMMANDS: &[&str] = &[
    "--json-log --no-such-option",
    "run free -- true",
    "run free -- false",
    "run free -- /dev/null",
    "run free -- no-such-program",
    "run --ttl 1m30s --wait 1h --grace 500ms free -- true",
    "run --max-hold 300ms slow -- sleep 30",
    "run --restart --wait-for-store free -- true",
    "run --wait-for-store --wait 1m free -- true",
    "run --no-wait held -- true",
    "run -n -E 0 held -- false",
    "run -w 0.1 --label job held -c true",
    "run free --also other -- true",
    "run -n free --also held -- true",
    "run --single-child free -- true",
    "run -n --at-most-once 1 --keep 1h held -- true",
    "run --at-most-once 1 --keep 1h free -- false",
    "run --at-most-once 1 --keep 1h free -- true",
    "run --at-least-once 2 --keep 1h free -- false",
    "run --at-least-once 2 --keep 1h free -- true",
    "run -E 3 --at-least-once 2 --keep 1h free -- true",
    "status --exit-code free#hasp-once:2",
    "run --permits 2 free -- true",
    "run -n --permits 2 held -- true",
    "run --permits 0 free -- true",
    "run -s free -- true",
    "run --permits 2 --min-hold 1h group -- true",
    "status --json group",
    "help run",
    "hold --no-wait held",
    "hold --detach 1h detached",
    "hold --detach 1h --no-wait detached",
    "check held --token TOKEN",
    "check held --token TOKEN --for 1h",
    "check held --token 1",
    "release held --token 1",
    "status --json held",
    "status --json free",
    "status --exit-code held",
    "status --exit-code free",
    "doctor --json",
    "migrate",
    "unlock held",
    "unlock --force --yes held",
    "unlock --force --yes free",
];

pub(crate) fn lines(program: &Path) -> Result<Vec<String>> {
    // A setting that `doctor` reports, with a fix.
    let server = RedisServer::builder().config("maxmemory", "1gb").config("maxmemory-policy", "allkeys-lru").start()?;
    let hasp = || {
        let mut command = Process::command(program);
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default()).env("HASP_STORE", server.url());
        command
    };
    Ok([help::lines("hasp", hasp)?, results(hasp)?, urls(hasp)?].concat())
}

fn results(hasp: impl Fn() -> Command) -> Result<Vec<String>> {
    let mut command = hasp();
    command.args(["hold", "--quiet", "held"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let holder = Process::spawn(command)?;
    let first =
        BufReader::new(holder.take_stdout().expect("it is piped")).lines().next().ok_or("no line of `hold`")??;
    let words = first.split(' ').map(|word| match word.parse::<u64>() {
        Ok(number) if number == u64::from(holder.pid()) => "PID",
        Ok(_) => "NUMBER",
        Err(_) => word,
    });
    let mut lines = vec![format!("hasp hold prints {}", words.collect::<Vec<_>>().join(" "))];
    let token = first.split(' ').next().unwrap_or_default();
    for arguments in COMMANDS {
        let Output { code, printed, messages } = Output::of(hasp().args(arguments.replace("TOKEN", token).split(' ')))?;
        let subject = format!("hasp {arguments}");
        lines.push(format!("{subject} exits with {code}"));
        if arguments.contains("--json") {
            lines.extend(json::fields(&subject, if arguments.contains("--json-log") { &messages } else { &printed })?);
        }
        if *arguments == "doctor --json" {
            let report: Value = serde_json::from_str(&printed)?;
            for finding in json::elements(&report["findings"]) {
                // The levels of other checks may depend on the machine's load.
                let is_stable = matches!(json::text(&finding["check"]), "eviction" | "test lock");
                let level = if is_stable { format!(" with the level {}", finding["level"]) } else { String::new() };
                lines.push(format!("{subject} has the check {}{level}", finding["check"]));
            }
        }
    }
    let token: u64 = Output::text(hasp().args(["hold", "--detach", "1h", "own"]))?.trim_end().parse()?;
    let code = Output::of(hasp().args(["release", "own", "--token", &token.to_string()]))?.code;
    lines.push(format!("hasp hold --detach prints NUMBER, with which hasp release exits with {code}"));
    let environment = Output::text(hasp().args(["run", "free", "--", "env"]))?;
    let names = environment.lines().filter_map(|line| line.split('=').next()).filter(|name| name.starts_with("HASP_"));
    lines.extend(names.map(|name| format!("hasp run sets {name}")).collect::<BTreeSet<_>>());
    Ok(lines)
}

/// `hasp` exits with 64 if it does not know a form, and with 69 after it has tried to connect for some seconds.
fn urls(hasp: impl Fn() -> Command) -> Result<Vec<String>> {
    let (closed, folder) = (WrongAddress::closed()?, TempFolder::new("hasp-urls-")?);
    let cluster = format!("clusters: [{{name: a, cluster: {{server: 'http://{closed}'}}}}]");
    std::fs::write(folder.path().join("kubeconfig"), cluster + "\ncontexts: [{name: a, context: {cluster: a}}]")?;
    let mut running = Vec::new();
    for form in URLS.lines() {
        let mut path = folder.path().display().to_string();
        if form.starts_with("host=") {
            path = format!("'{}'", path.replace('\'', r"\'"));
        }
        let url = form.replace("HOST", &closed.to_string()).replace("/PATH", &path);
        running.push((form, hasp().args(["status", "a", "--store", &url]).stderr(Stdio::null()).spawn()?));
    }
    let mut lines = Vec::new();
    for (form, mut child) in running {
        let code = child.wait()?.code().ok_or("a signal has ended `hasp`")?;
        lines.push(format!("hasp --store {form} without a server exits with {code}"));
    }
    Ok(lines)
}
