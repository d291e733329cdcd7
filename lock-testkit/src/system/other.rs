//! Takes the place of `system.rs` on every system except Linux. The crate has the same API there, so that a user's
//! tests compile, and only those that need Linux fail.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, TcpStream, UdpSocket};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// A type with the same methods. [`connect`] never returns one.
pub(crate) type UnixStream = TcpStream;

#[derive(Clone, Copy, Debug)]
#[allow(clippy::upper_case_acronyms, reason = "these are the names on Linux")]
pub(crate) enum Signal {
    SIGCONT,
    SIGINT,
    SIGKILL,
    SIGSTOP,
}

pub(crate) fn require_linux() -> io::Result<()> {
    unsupported()
}

/// The UDP port of the same number: with IPv4 for a port, and with IPv6 for a block.
pub(crate) type Reservation = UdpSocket;

pub(crate) fn reserve_port(number: u16) -> io::Result<Reservation> {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, number))
}

pub(crate) fn reserve_block(start: u16) -> io::Result<Reservation> {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, start))
}

pub(crate) fn stop_listening(_: &tokio::net::TcpListener) -> io::Result<()> {
    unsupported()
}

pub(crate) fn shared_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

pub(crate) fn raise_file_limit() -> io::Result<()> {
    unsupported()
}

pub(crate) fn send(_pid: u32, _: Signal) -> io::Result<()> {
    unsupported()
}

pub(crate) fn is_root() -> bool {
    false
}

pub(crate) fn set_owner(_: &Path, _id: u32) -> io::Result<()> {
    unsupported()
}

pub(crate) fn create_private(_: &Path) -> io::Result<File> {
    unsupported()
}

pub(crate) fn connect(_: &Path) -> io::Result<UnixStream> {
    unsupported()
}

fn unsupported<T>() -> io::Result<T> {
    let message = "the private servers, processes and sweeps of lock-testkit need Linux; run this in a Linux container";
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}
