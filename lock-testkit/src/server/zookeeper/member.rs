use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{env, iter};

use crate::Process;
use crate::port::Port;

/// How long a member may take to name its mode. A stopped member never does, and must not end the search.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The same while a server starts. It is shorter, because a server that receives a command too early never answers it.
pub(super) const EARLY_ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// The environment variable with the class path.
const VARIABLE: &str = "HASP_ZOOKEEPER_CLASSPATH";

/// Debian's jars. The manifest of the first one lists its dependencies. The others enable logging and TLS.
const JARS: [&str; 3] = ["zookeeper.jar", "slf4j-simple.jar", "netty-codec.jar"];

/// Java and the class path of the server.
#[derive(Clone, Debug)]
pub(super) struct Program {
    java: PathBuf,
    class_path: OsString,
    properties: Vec<String>,
    environment: Vec<(OsString, OsString)>,
}

impl Program {
    pub(super) fn find() -> io::Result<Self> {
        Self::find_in(env::var_os(VARIABLE), env::var_os("PATH"), Path::new("/usr/share/java"))
    }

    fn find_in(named: Option<OsString>, path: Option<OsString>, debian: &Path) -> io::Result<Self> {
        crate::system::require_linux()?;
        let missing = |message: String| io::Error::new(io::ErrorKind::NotFound, message);
        let class_path = match named {
            Some(named) => named,
            None if debian.join(JARS[0]).is_file() => {
                env::join_paths(JARS.map(|jar| debian.join(jar))).expect("our paths have no colon")
            }
            None => {
                let jar = JARS[0];
                let debian = debian.display();
                return Err(missing(format!(
                    "{jar} is not in {debian}; install Debian's package `zookeeper` (the service need not run), or set \
                     {VARIABLE} to the class path of a ZooKeeper server"
                )));
            }
        };
        let java = env::split_paths(&path.unwrap_or_default())
            .map(|directory| directory.join("java"))
            .find(|program| program.is_file())
            .ok_or_else(|| missing("java is not on PATH; install Debian's `default-jre-headless`".into()))?;
        Ok(Self { java, class_path, properties: Vec::new(), environment: Vec::new() })
    }

    pub(super) fn with_properties(mut self, properties: &[String]) -> Self {
        self.properties = properties.to_vec();
        self
    }

    pub(super) fn with_environment(mut self, environment: &[(OsString, OsString)]) -> Self {
        self.environment = environment.to_vec();
        self
    }
}

/// The ports of one member.
#[derive(Debug)]
pub(super) struct Ports {
    client: Port,
    pub(super) tls: Option<Port>,
    peers: Port,
    election: Port,
}

impl Ports {
    pub(super) fn free(has_tls: bool) -> io::Result<Self> {
        Ok(Self {
            client: Port::free()?,
            tls: has_tls.then(Port::free).transpose()?,
            peers: Port::free()?,
            election: Port::free()?,
        })
    }

    pub(super) fn client_addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.client.number()).into()
    }

    pub(super) fn peers_addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.peers.number()).into()
    }

    pub(super) const fn election(&self) -> u16 {
        self.election.number()
    }

    pub(super) fn ask(&self, command: &str, reply_timeout: Duration) -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&self.client_addr(), reply_timeout)?;
        stream.set_read_timeout(Some(reply_timeout))?;
        stream.write_all(command.as_bytes())?;
        stream.shutdown(Shutdown::Write)?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }

    /// The member's mode: `standalone`, `leader` or `follower`; `None` while it does not serve clients.
    pub(super) fn mode(&self, reply_timeout: Duration) -> io::Result<Option<String>> {
        let answer = self.ask("srvr", reply_timeout)?;
        Ok(answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(ToOwned::to_owned))
    }
}

/// A server with its own directory.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) process: Process,
    program: Program,
    directory: PathBuf,
    id: usize,
}

impl Member {
    pub(super) fn start(program: Program, parent: &Path, id: usize, config: &str) -> io::Result<Self> {
        let directory = parent.join(id.to_string());
        fs::create_dir(&directory)?;
        let data = data_path(&directory);
        fs::write(config_path(&directory), format!("dataDir={}\n{config}", data.display()))?;
        make_data_directory(&directory, id)?;
        let process = run(&program, &directory)?;
        Ok(Self { process, program, directory, id })
    }

    pub(super) fn restart(&mut self) -> io::Result<()> {
        self.process.kill()?;
        self.process = run(&self.program, &self.directory)?;
        Ok(())
    }

    pub(super) fn forget_peers(&self) -> io::Result<()> {
        let path = config_path(&self.directory);
        let config = fs::read_to_string(&path)?;
        fs::write(path, config.split_inclusive('\n').filter(|line| !line.starts_with("server.")).collect::<String>())
    }

    pub(super) fn wipe(&self) -> io::Result<()> {
        self.process.kill()?;
        fs::remove_dir_all(data_path(&self.directory))?;
        make_data_directory(&self.directory, self.id)
    }

    pub(super) fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(log_path(&self.directory))?).into_owned())
    }
}

fn make_data_directory(directory: &Path, id: usize) -> io::Result<()> {
    fs::create_dir(data_path(directory))?;
    fs::write(data_path(directory).join("myid"), id.to_string())
}

fn run(program: &Program, directory: &Path) -> io::Result<Process> {
    let log = OpenOptions::new().create(true).append(true).open(log_path(directory))?;
    // These options make the virtual machine small and quick to start. A killed one leaves no performance data file
    // behind. The server does not wait for the disk.
    let options = [
        "-Xmx128m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-XX:-UsePerfData",
        // Classes load faster without verification, and then run the same code. A later Java may lack the option.
        "-XX:+IgnoreUnrecognizedVMOptions",
        "-XX:+UnlockDiagnosticVMOptions",
        "-XX:-BytecodeVerificationRemote",
        "-Dzookeeper.forceSync=no",
        // Without times, the logs of several members cannot be compared.
        "-Dorg.slf4j.simpleLogger.showDateTime=true",
        "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
        "-cp",
    ];
    let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    let mut command = Process::command(&program.java);
    command
        .args(&program.properties)
        .args(options.iter().map(OsStr::new).chain(iter::once(&*program.class_path)))
        .arg(main)
        .arg(config_path(directory))
        .envs(program.environment.iter().cloned())
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(Stdio::from(log.try_clone()?))
        .stderr(Stdio::from(log));
    Process::spawn(command)
}

fn config_path(directory: &Path) -> PathBuf {
    directory.join("zoo.cfg")
}

fn data_path(directory: &Path) -> PathBuf {
    directory.join("data")
}

fn log_path(directory: &Path) -> PathBuf {
    directory.join("zookeeper.log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_jars_and_a_missing_java_are_errors_with_instructions() {
        let nowhere = Path::new("/nowhere");
        let no_jars = Program::find_in(None, env::var_os("PATH"), nowhere).unwrap_err();
        assert_eq!(no_jars.kind(), io::ErrorKind::NotFound);
        assert!(no_jars.to_string().contains("install Debian's package `zookeeper`"), "{no_jars}");
        let no_java = Program::find_in(Some("a.jar".into()), Some("/nowhere".into()), nowhere).unwrap_err();
        assert_eq!(no_java.kind(), io::ErrorKind::NotFound);
        assert!(no_java.to_string().contains("install Debian's `default-jre-headless`"), "{no_java}");
    }
}
