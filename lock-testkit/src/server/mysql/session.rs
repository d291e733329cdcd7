//! A small client for the text protocol.
//!
//! Source: the chapter "Client/Server Protocol" of `MySQL`'s source documentation.

use std::io::{self, Read, Write};
use std::path::Path;
use std::thread;

use bytes::{Buf, Bytes};
use lock_core::Moment;

use crate::support::{TEST_LIMIT, next_pause};
use crate::system::{self, UnixStream};

/// A packet of this length continues in the next one. Neither this client nor the proxy supports that.
pub(crate) const LONGEST: u32 = 0xff_ffff;

/// The flag in the status of a result if the reply has another one.
pub(crate) const MORE_RESULTS: u16 = 8;

/// The rows of a reply. Each value is text; `None` is NULL.
pub(super) type Rows = Vec<Vec<Option<String>>>;

/// Runs SQL as root over a new connection, and returns the rows of the last statement with a result set.
pub(super) fn query(socket: &Path, sql: &str) -> io::Result<Rows> {
    let started = Moment::now();
    let mut session = loop {
        match Session::open(socket) {
            // A full server has one more connection for root, which the previous query may still have.
            Err(error)
                if error.to_string().starts_with("ERROR 1040")
                    && !started.saturating_add(TEST_LIMIT).remaining().is_zero() =>
            {
                thread::sleep(next_pause(started));
            }
            session => break session?,
        }
    };
    let rows = session.run(sql);
    // The server's default may be `autocommit=0`.
    let rows = rows.and_then(|rows| session.run("COMMIT").map(|_| rows))?;
    // Without COM_QUIT, the server logs an aborted connection.
    session.send(0, b"\x01")?;
    Ok(rows)
}

struct Session(UnixStream);

impl Session {
    fn open(socket: &Path) -> io::Result<Self> {
        /// `CONNECT_WITH_DB`, `PROTOCOL_41`, `SECURE_CONNECTION`, `MULTI_STATEMENTS`, `MULTI_RESULTS` and
        /// `PLUGIN_AUTH`.
        const CAPABILITIES: u32 = 0x000b_8208;
        const UTF8MB4: u8 = 45;
        const AUTH_SWITCH: u8 = 0xfe;

        let mut session = Self(system::connect(socket)?);
        session.0.set_read_timeout(Some(TEST_LIMIT))?;
        session.0.set_write_timeout(Some(TEST_LIMIT))?;
        session.receive()?;
        let names = b"root\0\0hasp\0mysql_native_password\0";
        session.send(
            1,
            &[&CAPABILITIES.to_le_bytes()[..], &LONGEST.to_le_bytes(), &[UTF8MB4], &[0; 23], names].concat(),
        )?;
        if session.receive()?.starts_with(&[AUTH_SWITCH]) {
            session.send(3, b"")?;
            session.receive()?;
        }
        Ok(session)
    }

    fn run(&mut self, sql: &str) -> io::Result<Rows> {
        self.send(0, &[b"\x03", sql.as_bytes()].concat())?;
        let mut rows = Rows::new();
        loop {
            let mut packet = self.receive()?;
            if packet.try_get_u8()? == 0 {
                // The affected rows and the insert id.
                number(&mut packet)?;
                number(&mut packet)?;
            } else {
                let is_end = |packet: &Bytes| packet.starts_with(&[0xfe]);
                // The definitions of the columns.
                while !is_end(&self.receive()?) {}
                rows.clear();
                packet = self.receive()?;
                while !is_end(&packet) {
                    rows.push(row(packet)?);
                    packet = self.receive()?;
                }
                // The type of the packet, and the number of warnings.
                packet.try_get_uint(3)?;
            }
            if packet.try_get_u16_le()? & MORE_RESULTS == 0 {
                return Ok(rows);
            }
        }
    }

    fn send(&mut self, sequence: u8, body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(body.len()).ok().filter(|length| *length < LONGEST);
        let length = length.ok_or_else(|| io::Error::other("the SQL has 16 MiB or more"))?;
        self.0.write_all(&[&length.to_le_bytes()[..3], &[sequence], body].concat())
    }

    /// Reads a packet, and fails if it is an error.
    fn receive(&mut self) -> io::Result<Bytes> {
        let mut head = [0; 4];
        self.0.read_exact(&mut head)?;
        let length = u32::from_le_bytes(head) & LONGEST;
        if length == LONGEST {
            return Err(io::Error::other("a row has 16 MiB or more"));
        }
        let mut body = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.0.read_exact(&mut body)?;
        let [0xff, low, high, text @ ..] = &body[..] else { return Ok(body.into()) };
        let code = u16::from_le_bytes([*low, *high]);
        // The SQLSTATE is missing before the login.
        let text = text.strip_prefix(b"#").and_then(|text| text.get(5..)).unwrap_or(text);
        Err(io::Error::other(format!("ERROR {code}: {}", String::from_utf8_lossy(text))))
    }
}

/// The values of a row, each after its length.
fn row(mut packet: Bytes) -> io::Result<Vec<Option<String>>> {
    let mut values = Vec::new();
    while !packet.is_empty() {
        let length = number(&mut packet)?.map(usize::try_from).transpose().map_err(io::Error::other)?;
        if length > Some(packet.len()) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        values.push(length.map(|length| String::from_utf8_lossy(&packet.split_to(length)).into_owned()));
    }
    Ok(values)
}

/// Removes a length-encoded integer. `None` is NULL.
pub(crate) fn number(packet: &mut impl Buf) -> io::Result<Option<u64>> {
    Ok(match packet.try_get_u8()? {
        0xfb => None,
        0xfc => Some(packet.try_get_uint_le(2)?),
        0xfd => Some(packet.try_get_uint_le(3)?),
        0xfe => Some(packet.try_get_u64_le()?),
        small => Some(small.into()),
    })
}
