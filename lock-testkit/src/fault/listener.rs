use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::connection::{self, Shared};
use crate::port::Port;
use crate::system;

/// The thread of a proxy, which accepts connections and executes commands. Dropping this value ends the thread.
#[derive(Debug)]
pub(super) struct Listener {
    /// Reserved also while the proxy refuses connections.
    pub(super) port: Arc<Port>,
    /// Locked from a command until its result, so only one command runs at a time. `None` only while this value is
    /// being dropped.
    commands: Mutex<Option<mpsc::Sender<(Command, ResultSender)>>>,
    thread: Option<JoinHandle<()>>,
}

type ResultSender = SyncSender<io::Result<()>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Cut,
    Refuse,
    Accept,
}

impl Listener {
    pub(super) fn start(shared: Arc<Shared>) -> io::Result<Self> {
        let (port, socket) = bind()?;
        let addr = addr_of(&port);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (commands, received) = mpsc::channel(1);
        let thread = thread::Builder::new().name("proxy".into()).spawn(move || {
            runtime.block_on(run(addr, socket, shared, received));
        })?;
        Ok(Self { port: Arc::new(port), commands: Mutex::new(Some(commands)), thread: Some(thread) })
    }

    pub(super) fn addr(&self) -> SocketAddr {
        addr_of(&self.port)
    }

    /// Executes a command on the proxy's thread.
    pub(super) fn execute(&self, command: Command) -> io::Result<()> {
        let commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let (answer, done) = sync_channel(1);
        let commands = commands.as_ref().expect("only `drop` takes the sender");
        commands.try_send((command, answer)).expect("the thread is running, and has no other command");
        done.recv().expect("the thread answers every command")
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.commands.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join)
            && !thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

pub(super) fn addr_of(port: &Port) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port.number()).into()
}

pub(crate) fn bind() -> io::Result<(Port, TcpListener)> {
    loop {
        let port = Port::free()?;
        match TcpListener::bind(addr_of(&port)) {
            // Another process has taken the port first.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
            Ok(socket) => {
                socket.set_nonblocking(true)?;
                return Ok((port, socket));
            }
        }
    }
}

async fn run(
    addr: SocketAddr,
    socket: TcpListener,
    shared: Arc<Shared>,
    mut commands: mpsc::Receiver<(Command, ResultSender)>,
) {
    let socket = tokio::net::TcpListener::from_std(socket).expect("the socket does not block and the runtime has I/O");
    let mut listening = Some(Listening(socket));
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            command = commands.recv() => {
                let Some((command, answer)) = command else { return };
                let done = match command {
                    Command::Cut => {
                        // Waits until every connection has closed its sockets.
                        connections.shutdown().await;
                        Ok(())
                    }
                    Command::Refuse => {
                        listening = None;
                        Ok(())
                    }
                    Command::Accept if listening.is_some() => Ok(()),
                    Command::Accept => tokio::net::TcpListener::bind(addr).await.map(|socket| listening = Some(Listening(socket))),
                };
                answer.send(done).expect("`execute` waits for the answer");
            }
            accepted = accept(listening.as_ref()) => match accepted {
                Ok(client) => {
                    shared.tap().connect();
                    connections.spawn(connection::serve(Arc::clone(&shared), client));
                }
                // The client disconnected before its connection was accepted.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => panic!("the proxy cannot accept connections: {error}"),
            },
            Some(ended) = connections.join_next() => ended.expect("a connection's task does not panic"),
        }
    }
}

async fn accept(listening: Option<&Listening>) -> io::Result<tokio::net::TcpStream> {
    match listening {
        Some(Listening(socket)) => socket.accept().await.map(|(client, _)| client),
        None => std::future::pending().await,
    }
}

/// A socket that stops listening when it is dropped. Closing it is not enough: a child process that another thread is
/// starting has a copy until it executes its program. The copy would take connections and keep the port in use.
struct Listening(tokio::net::TcpListener);

impl Drop for Listening {
    fn drop(&mut self) {
        // If this fails, the socket is still closed.
        drop(system::stop_listening(&self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_copy_of_a_dropped_socket_does_not_listen() {
        let (port, socket) = bind().unwrap();
        let _copy = socket.try_clone().unwrap();
        drop(Listening(tokio::net::TcpListener::from_std(socket).unwrap()));
        TcpListener::bind(addr_of(&port)).unwrap();
    }
}
