//! What this crate needs of Linux.

use std::fs::{File, OpenOptions};
use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{OpenOptionsExt, chown};
pub(crate) use std::os::unix::net::UnixStream;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
pub(crate) use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::time::ClockId;
use nix::unistd::{Pid, Uid};

/// Fails on other systems, where advice such as to install a server would not help.
pub(crate) fn require_linux() -> io::Result<()> {
    Ok(())
}

/// A Unix socket with an abstract name. The kernel removes it when the process ends, and it leaves no file. Its scope
/// is the network namespace, like that of a port.
pub(crate) type Reservation = UnixListener;

pub(crate) fn reserve_port(number: u16) -> io::Result<Reservation> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(format!("hasp-testkit-port-{number}"))?)
}

pub(crate) fn reserve_block(start: u16) -> io::Result<Reservation> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(format!("hasp-testkit-block-{start}"))?)
}

/// Also stops the copies of the socket in other processes.
pub(crate) fn stop_listening(socket: &tokio::net::TcpListener) -> io::Result<()> {
    // Only a stream has `shutdown`.
    TcpStream::from(socket.as_fd().try_clone_to_owned()?).shutdown(Shutdown::Both)
}

/// Reads a clock that all processes of the machine share.
pub(crate) fn shared_time() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has had CLOCK_BOOTTIME since 2.6.39").into()
}

pub(crate) fn raise_file_limit() -> io::Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, most, most)?)
}

/// Sends a signal to a process, unless it has ended.
pub(crate) fn send(pid: u32, signal: Signal) -> io::Result<()> {
    match kill(Pid::from_raw(pid.cast_signed()), signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn is_root() -> bool {
    Uid::effective().is_root()
}

/// Gives a file to the user and the group with this id.
pub(crate) fn set_owner(path: &Path, id: u32) -> io::Result<()> {
    chown(path, Some(id), Some(id))
}

/// Creates a file that only its owner can read.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

pub(crate) fn connect(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket)
}
