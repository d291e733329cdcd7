mod member;

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io, thread};

use lock_core::Moment;

use self::member::{ANSWER_TIMEOUT, EARLY_ANSWER_TIMEOUT, Member, Ports, Program};
use crate::TempFolder;
use crate::fault::Proxy;
use crate::server::act;
use crate::support::TEST_LIMIT;

/// How long a link waits for a member to open its peer port. A follower of a dead member loses this much time.
const PEER_PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A private `ZooKeeper` ensemble on 127.0.0.1 with one or more members, reserved ports and a temporary directory.
/// Dropping it kills the servers and removes the directory. The same happens when this process is killed. If a
/// panic drops it, it prints the members' logs.
///
/// The servers answer every four-letter command. They do not wait until data is on disk. So a power failure could lose
/// data, but killing a server loses nothing. The data survives a [`restart`](ZooKeeperEnsemble::restart), unless it is
/// [wiped](ZooKeeperEnsemble::wipe). All methods are synchronous.
///
/// It uses the jars of Debian's package `zookeeper` in `/usr/share/java`, or the class path in the variable
/// `HASP_ZOOKEEPER_CLASSPATH`, and `java` on PATH. It needs Linux.
///
/// # Examples
///
/// ```
/// use lock_testkit::ZooKeeperEnsemble;
///
/// let ensemble = ZooKeeperEnsemble::start(1)?;
/// assert!(ensemble.command(0, "ruok")?.starts_with("imok"));
/// println!("connect to {}", ensemble.hosts());
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct ZooKeeperEnsemble {
    // Dropped before the directory, so that the members have ended when it is removed.
    members: Vec<Mutex<Member>>,
    ports: Vec<Ports>,
    links: Vec<Link>,
    _directory: TempFolder,
}

impl ZooKeeperEnsemble {
    /// Starts an ensemble of `members`. A tick is 200 ms, so a session timeout may be 400 ms to 4 s. Returns when every
    /// member serves clients.
    ///
    /// # Errors
    ///
    /// `NotFound` if the jars or Java are missing, with instructions; an error with the end of the server's log if a
    /// server does not start.
    ///
    /// # Panics
    ///
    /// If `members` is zero.
    pub fn start(members: usize) -> io::Result<Self> {
        Self::builder(members).start()
    }

    /// Configures an ensemble of `members`.
    ///
    /// # Panics
    ///
    /// If `members` is zero.
    pub fn builder(members: usize) -> ZooKeeperEnsembleBuilder {
        assert!(members > 0, "an ensemble has at least one member");
        ZooKeeperEnsembleBuilder {
            members,
            tick: Duration::from_millis(200),
            config: String::new(),
            properties: Vec::new(),
            environment: Vec::new(),
            links: false,
            tls: None,
        }
    }

    /// The number of members, running or not.
    #[must_use]
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// The connection string with all members, such as `127.0.0.1:12345,127.0.0.1:12346`.
    #[must_use]
    pub fn hosts(&self) -> String {
        let addrs: Vec<_> = (0..self.size()).map(|member| self.addr(member).to_string()).collect();
        addrs.join(",")
    }

    /// The address of a member for clients. It stays the same while this value lives. Members are numbered from 0.
    ///
    /// # Panics
    ///
    /// If there is no such member. This applies to every method with a member's number.
    #[must_use]
    pub fn addr(&self, member: usize) -> SocketAddr {
        self.ports[member].client_addr()
    }

    /// The address of a member for clients with TLS; `None` without [`tls`](ZooKeeperEnsembleBuilder::tls).
    #[must_use]
    pub fn tls_addr(&self, member: usize) -> Option<SocketAddr> {
        self.ports[member].tls.as_ref().map(|port| SocketAddr::new(self.addr(member).ip(), port.number()))
    }

    /// Sends a four-letter command, such as `srvr`, `mntr` or `wchs`, to a member, and returns the answer.
    ///
    /// # Errors
    ///
    /// If the member does not answer within 60 s.
    pub fn command(&self, member: usize, command: &str) -> io::Result<String> {
        self.ports[member].ask(command, TEST_LIMIT)
    }

    /// The current leader; `None` during an election, or without a majority.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        (0..self.size()).find(|member| {
            let mode = self.ports[*member].mode(ANSWER_TIMEOUT);
            mode.is_ok_and(|mode| mode.is_some_and(|mode| mode == "leader" || mode == "standalone"))
        })
    }

    /// Kills a member with SIGKILL, and returns when its process has ended.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self, member: usize) -> io::Result<()> {
        self.log_act(member, "is killed");
        self.member(member).process.kill()
    }

    /// Pauses a member with SIGSTOP. The kernel still accepts connections, but the member does not answer.
    ///
    /// # Errors
    ///
    /// If the member is not running.
    pub fn stop(&self, member: usize) -> io::Result<()> {
        self.log_act(member, "is stopped");
        self.member(member).process.stop()
    }

    /// Continues a member after [`stop`](ZooKeeperEnsemble::stop).
    ///
    /// # Errors
    ///
    /// If the member is not running.
    pub fn cont(&self, member: usize) -> io::Result<()> {
        self.log_act(member, "continues");
        self.member(member).process.cont()
    }

    /// Kills a member if it is running, and starts it again with the same ports and data. Returns when the member
    /// serves clients, so a majority of the members must be running.
    ///
    /// # Errors
    ///
    /// If the member does not start, with the end of its log.
    pub fn restart(&self, member: usize) -> io::Result<()> {
        self.log_act(member, "is restarted");
        self.member(member).restart()?;
        self.await_service(member)
    }

    /// Restarts a member as a standalone server with its data, as after a mistake in its configuration. It never joins
    /// the others again.
    ///
    /// # Errors
    ///
    /// If the member does not start, with the end of its log.
    pub fn restart_standalone(&self, member: usize) -> io::Result<()> {
        self.member(member).forget_peers()?;
        self.restart(member)
    }

    /// Kills a member and removes its data. After that, [`restart`](ZooKeeperEnsemble::restart) starts it empty.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn wipe(&self, member: usize) -> io::Result<()> {
        self.log_act(member, "is killed, and its data removed");
        self.member(member).wipe()
    }

    /// Disconnects a member from the other members. The member still serves its clients for some ticks. This needs
    /// [`links`](ZooKeeperEnsembleBuilder::links); without them it does nothing.
    pub fn isolate(&self, member: usize) {
        self.log_act(member, "is cut off from the others");
        self.links_of(member).for_each(Proxy::black_hole);
    }

    /// Ends [`isolate`](ZooKeeperEnsemble::isolate).
    pub fn rejoin(&self, member: usize) {
        self.log_act(member, "is connected to the others again");
        self.links_of(member).for_each(Proxy::heal);
    }

    fn log_act(&self, member: usize, what: &str) {
        act::log(self.addr(member).port(), what);
    }

    fn links_of(&self, member: usize) -> impl Iterator<Item = &Proxy> {
        self.links.iter().filter(move |link| link.from == member || link.to == member).map(|link| &link.proxy)
    }

    /// A member's log since its first start.
    ///
    /// # Errors
    ///
    /// If the log cannot be read.
    pub fn log(&self, member: usize) -> io::Result<String> {
        self.member(member).log()
    }

    /// Waits until a member serves clients, alone or as part of a majority.
    fn await_service(&self, member: usize) -> io::Result<()> {
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        let mut answer_timeout = EARLY_ANSWER_TIMEOUT;
        loop {
            let mode = self.ports[member].mode(answer_timeout);
            // On a busy machine, every answer may take longer than the first timeout.
            if mode.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                answer_timeout = ANSWER_TIMEOUT.min(answer_timeout * 2);
            }
            if matches!(mode, Ok(Some(_))) {
                return Ok(());
            }
            let running = self.member(member).process.is_running()?;
            if !running || deadline.remaining().is_zero() {
                let log = self.log(member)?;
                let kind = match running {
                    _ if log.contains("Address already in use") => io::ErrorKind::AddrInUse,
                    true => io::ErrorKind::TimedOut,
                    false => io::ErrorKind::Other,
                };
                let what = if running { format!("does not serve clients: {mode:?}") } else { "ended at once".into() };
                return Err(io::Error::new(kind, format!("ZooKeeper member {member} {what}; its log:\n{log}")));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn member(&self, member: usize) -> MutexGuard<'_, Member> {
        self.members[member].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ZooKeeperEnsemble {
    fn drop(&mut self) {
        if thread::panicking() {
            for member in 0..self.size() {
                let log = self.log(member).unwrap_or_else(|error| format!("cannot be read: {error}"));
                eprintln!("the log of ZooKeeper member {member} at {}:\n{log}", self.addr(member));
            }
        }
    }
}

impl fmt::Debug for ZooKeeperEnsemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeperEnsemble").field("hosts", &self.hosts()).finish_non_exhaustive()
    }
}

/// Options of a [`ZooKeeperEnsemble`].
#[derive(Clone, Debug)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct ZooKeeperEnsembleBuilder {
    members: usize,
    tick: Duration,
    config: String,
    properties: Vec<String>,
    environment: Vec<(OsString, OsString)>,
    links: bool,
    tls: Option<String>,
}

impl ZooKeeperEnsembleBuilder {
    /// Sets the tick, in whole milliseconds; the default is 200 ms. A session timeout may be 2 to 20 ticks.
    pub fn tick(mut self, tick: Duration) -> Self {
        self.tick = tick;
        self
    }

    /// Adds a line to the configuration file of every member, in the syntax of zoo.cfg.
    pub fn config(mut self, name: &str, value: &str) -> Self {
        self.config = format!("{}{name}={value}\n", self.config);
        self
    }

    /// Sets a Java system property for every member, such as `znode.container.checkIntervalMs`, for options that
    /// zoo.cfg does not have.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        self.properties.push(format!("-D{name}={value}"));
        self
    }

    /// Sets an environment variable for every member, in addition to those of this process. It also applies after a
    /// [`restart`](ZooKeeperEnsemble::restart).
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Adds a second client port with TLS to each member. Both files are in PEM: `identity` has the server's key and
    /// certificate, and the server verifies each client's certificate with `ca_certificate`.
    pub fn tls(mut self, identity: &Path, ca_certificate: &Path) -> Self {
        self.tls = Some(format!(
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\nsecureClientPortAddress=127.0.0.1\n\
             ssl.keyStore.type=PEM\nssl.keyStore.location={}\nssl.trustStore.type=PEM\nssl.trustStore.location={}\n",
            identity.display(),
            ca_certificate.display(),
        ));
        self
    }

    /// Connects the members through proxies, so that one can be [isolated](ZooKeeperEnsemble::isolate). Leader
    /// elections do not use the proxies.
    pub fn links(mut self) -> Self {
        self.links = true;
        self
    }

    /// Starts all members at the same time. Returns when every member serves clients.
    ///
    /// # Errors
    ///
    /// As for [`ZooKeeperEnsemble::start`].
    pub fn start(self) -> io::Result<ZooKeeperEnsemble> {
        const TRIES: usize = 5;

        let program = Program::find()?.with_properties(&self.properties).with_environment(&self.environment);
        let mut tries = 0;
        loop {
            tries += 1;
            match self.start_once(&program) {
                // Another process took a port after it was reserved.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < TRIES => {}
                started => return started,
            }
        }
    }

    fn start_once(&self, program: &Program) -> io::Result<ZooKeeperEnsemble> {
        let directory = TempFolder::new("hasp-zookeeper-")?;
        let ports = (0..self.members).map(|_| Ports::free(self.tls.is_some())).collect::<io::Result<Vec<_>>>()?;
        let links = if self.links { Link::between(&ports)? } else { Vec::new() };
        let mut members = Vec::new();
        for (member, own) in ports.iter().enumerate() {
            let tls = self.tls.as_ref().zip(own.tls.as_ref());
            let tls = tls.map_or_default(|(lines, port)| format!("{lines}secureClientPort={}\n", port.number()));
            let config = format!(
                "tickTime={}\ninitLimit=100\nsyncLimit=25\nclientPortAddress=127.0.0.1\nclientPort={}\n\
                 maxClientCnxns=0\n4lw.commands.whitelist=*\nadmin.enableServer=false\n{tls}{}{}",
                self.tick.as_millis(),
                own.client_addr().port(),
                quorum(member, &ports, &links),
                self.config,
            );
            members.push(Mutex::new(Member::start(program.clone(), directory.path(), member + 1, &config)?));
        }
        let ensemble = ZooKeeperEnsemble { members, ports, links, _directory: directory };
        for member in 0..self.members {
            ensemble.await_service(member)?;
        }
        Ok(ensemble)
    }
}

/// The connection from one member to the peer port of another.
#[derive(Debug)]
struct Link {
    from: usize,
    to: usize,
    proxy: Proxy,
}

impl Link {
    fn between(ports: &[Ports]) -> io::Result<Vec<Self>> {
        let members = 0..ports.len();
        let pairs = members.clone().flat_map(|from| members.clone().map(move |to| (from, to)));
        let others = pairs.filter(|(from, to)| from != to);
        others.map(|(from, to)| Self::start(from, to, ports[to].peers_addr())).collect()
    }

    fn start(from: usize, to: usize, peers_addr: SocketAddr) -> io::Result<Self> {
        let proxy = Proxy::start_opaque(peers_addr)?;
        // A leader opens its peer port only after the election, so its follower may come first. The follower tries
        // again after a refusal, but starts a new election if an accepted connection closes. The leader ignores that
        // election, and waits `initLimit` for a majority.
        proxy.set_server_wait(PEER_PORT_TIMEOUT);
        Ok(Self { from, to, proxy })
    }
}

/// The configuration lines with the addresses of all members; empty for a single member.
fn quorum(member: usize, ports: &[Ports], links: &[Link]) -> String {
    if ports.len() == 1 {
        return String::new();
    }
    let line = |(to, ports): (usize, &Ports)| {
        let link = links.iter().find(|link| link.from == member && link.to == to);
        let peers = link.map_or_else(|| ports.peers_addr(), |link| link.proxy.addr());
        format!("server.{}={peers}:{}\n", to + 1, ports.election())
    };
    ports.iter().enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::support::{TEST_LIMIT, block_until};

    #[test]
    fn a_link_keeps_the_connection_of_a_follower_until_its_leader_listens() {
        let ports = Ports::free(false).unwrap();
        let link = Link::start(0, 1, ports.peers_addr()).unwrap();
        link.proxy.set_server_wait(TEST_LIMIT);
        let mut follower = TcpStream::connect(link.proxy.addr()).unwrap();
        follower.write_all(b"a").unwrap();
        block_until("the link has accepted the connection", || link.proxy.connections() == 1);
        follower.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert_eq!(follower.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);

        let (mut leader, _) = TcpListener::bind(ports.peers_addr()).unwrap().accept().unwrap();
        let mut received = [0];
        leader.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"a");
    }

    #[test]
    fn a_link_closes_the_connection_if_nobody_listens_in_time() {
        let ports = Ports::free(false).unwrap();
        let link = Link::start(0, 1, ports.peers_addr()).unwrap();
        link.proxy.set_server_wait(Duration::from_millis(50));
        let mut follower = TcpStream::connect(link.proxy.addr()).unwrap();
        follower.set_read_timeout(Some(TEST_LIMIT)).unwrap();
        assert_eq!(follower.read(&mut [0]).unwrap(), 0);
    }
}
