//! The fixture of the tests: a byte-level client, and a proxy in front of a server.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use lock_testkit::RedisServer;
use lock_testkit::fault::{Armed, Proxy};
use lock_testkit::support::{TEST_LIMIT, block_until};

/// Longer than a message needs to arrive if it is not held.
pub(crate) const A_WHILE: Duration = Duration::from_millis(100);

/// A client that reads byte by byte.
pub(crate) struct Client(pub(crate) TcpStream);

impl Client {
    pub(crate) fn connect(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(TEST_LIMIT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(stream)
    }

    pub(crate) fn send(&mut self, command: &str) {
        let words: Vec<_> = command.split(' ').collect();
        let packed = redis::Cmd::new().arg(words).get_packed_command();
        self.0.write_all(&packed).unwrap();
    }

    /// The next line, without its line end.
    pub(crate) fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            let mut byte = [0];
            self.0.read_exact(&mut byte)?;
            line.push(byte[0]);
        }
        Ok(String::from_utf8(line).unwrap().trim_end().to_owned())
    }

    pub(crate) fn ask(&mut self, command: &str) -> io::Result<String> {
        self.send(command);
        self.line()
    }

    #[track_caller]
    pub(crate) fn assert_silent(&mut self) {
        self.0.set_read_timeout(Some(A_WHILE)).unwrap();
        let read = self.0.read(&mut [0]);
        assert!(read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock), "{read:?}");
        self.0.set_read_timeout(Some(TEST_LIMIT)).unwrap();
    }

    #[track_caller]
    pub(crate) fn assert_cut(&mut self) {
        let end = self.line().unwrap_err();
        assert!(matches!(end.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset), "{end}");
    }
}

pub(crate) fn pair() -> (RedisServer, Proxy) {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    (server, proxy)
}

pub(crate) fn stored(server: &RedisServer, key: &str) -> Option<String> {
    server.command(&["GET", key]).unwrap()
}

/// Waits until connections are refused. This may take a moment: if another test is starting a process, that process has
/// a copy of the listener until it runs its own program.
#[track_caller]
pub(crate) fn until_refused(addr: SocketAddr) {
    block_until("the connection is refused", || {
        TcpStream::connect(addr).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    });
}

#[track_caller]
pub(crate) fn until_seen(armed: &Armed) {
    block_until("the fault happens", || armed.times_seen() > 0);
}
