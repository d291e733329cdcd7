use std::collections::VecDeque;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

use crate::system::{Reservation, reserve_block, reserve_port};

/// A reserved port of 127.0.0.1. No other user of this crate gets it while this value lives, in any process, so a
/// server finds it free again after a restart. A program that does not use this crate may still take the port.
#[derive(Debug)]
pub(crate) struct Port {
    number: u16,
    _reserved: Reservation,
}

impl Port {
    /// Reserves a port that is not in use.
    ///
    /// The port is below the range that the kernel uses for outgoing connections. Any client could take a port of that
    /// range while its server restarts. A client that connects to a dead server in that range could even connect to
    /// itself.
    pub(crate) fn free() -> io::Result<Self> {
        const FIRST: u16 = 10_000;
        static BLOCKS: Mutex<Blocks> = Mutex::new(Blocks::new());

        let outgoing = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
            .ok()
            .and_then(|range| range.split_ascii_whitespace().next()?.parse::<u16>().ok())
            .filter(|first| *first > FIRST + 1_000)
            .unwrap_or(32_768);
        for _ in 0..1_000 {
            let number = BLOCKS.lock().unwrap_or_else(PoisonError::into_inner).next(FIRST..outgoing);
            let port = Self::reserve(number).and_then(|port| {
                probe(number)?;
                Ok(port)
            });
            match port {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                port => return port,
            }
        }
        let message = format!("cannot reserve a port: 1,000 tried ports from {FIRST} to {outgoing} are all in use");
        Err(io::Error::new(io::ErrorKind::AddrInUse, message))
    }

    pub(crate) const fn number(&self) -> u16 {
        self.number
    }

    fn reserve(number: u16) -> io::Result<Self> {
        Ok(Self { number, _reserved: reserve_port(number)? })
    }
}

/// Chooses the ports that a process tries. A client may still reconnect to a server that has ended, and must not reach
/// another one there, not even one of another process. So a process reserves whole blocks of ports, tries each port
/// once, and keeps its latest blocks.
struct Blocks {
    untried: Range<u16>,
    reserved: VecDeque<Reservation>,
}

impl Blocks {
    const SIZE: u16 = 64;
    const KEPT: usize = 32;

    const fn new() -> Self {
        Self { untried: 0..0, reserved: VecDeque::new() }
    }

    /// The next port of `all`. If no block is free, this is any port.
    fn next(&mut self, all: Range<u16>) -> u16 {
        if self.untried.is_empty() {
            let mut starts: Vec<_> = all.clone().step_by(Self::SIZE.into()).collect();
            fastrand::shuffle(&mut starts);
            let free = starts.into_iter().find_map(|start| Some((start, reserve_block(start).ok()?)));
            if let Some((start, reserved)) = free {
                self.untried = start..all.end.min(start.saturating_add(Self::SIZE));
                self.reserved.push_front(reserved);
                self.reserved.truncate(Self::KEPT);
            }
        }
        self.untried.next().unwrap_or_else(|| fastrand::u16(all))
    }
}

/// Fails if a server listens on the port. The socket itself does not listen, so a copy in a child process that is just
/// starting takes no connection, and does not prevent a server from binding the port.
fn probe(number: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    // On Windows this option would allow a port that is in use.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind((Ipv4Addr::LOCALHOST, number).into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::support::block_until;

    #[test]
    fn a_probe_finds_a_server_and_hinders_none() {
        let port = Port::free().unwrap();
        let _probe = probe(port.number()).unwrap();
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, port.number())).unwrap();
        assert_eq!(probe(port.number()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn a_port_is_not_used_again_soon() {
        let numbers = Vec::from_iter((0..2_000).map(|_| Port::free().unwrap().number()));
        assert!(numbers.windows(200).all(|recent| !recent[1..].contains(&recent[0])));
    }

    #[test]
    fn processes_share_no_port_until_all_blocks_are_taken() {
        // No server gets a port of this range.
        let start = fastrand::u16(..9_000);
        let all = start..start + 14 * Blocks::SIZE;
        let mut processes = [Blocks::new(), Blocks::new()];
        let mut numbers = Vec::from_iter((0..all.len()).map(|turn| processes[turn % 2].next(all.clone())));
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(all.clone()));
        assert!(all.contains(&Blocks::new().next(all.clone())));
    }

    #[test]
    fn a_port_is_reserved_while_its_owner_lives_even_without_a_listener() {
        let port = Port::free().unwrap();
        let number = port.number();
        drop(TcpListener::bind((Ipv4Addr::LOCALHOST, number)).unwrap());
        assert_eq!(Port::reserve(number).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(port);
        // A child process that is just starting may have a copy of the reservation.
        block_until("the port is free", || Port::reserve(number).is_ok());
    }
}
