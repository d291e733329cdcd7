use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::support::TEST_LIMIT;
use crate::system::{self, UnixStream};

/// The superuser of a private server, and the name of its database.
pub(super) const NAME: &str = "hasp";

/// The rows of a reply. Each value is text; `None` is NULL.
pub(super) type Rows = Vec<Vec<Option<String>>>;

/// The path of the Unix socket in this directory.
pub(super) fn socket(directory: &Path, port: u16) -> PathBuf {
    directory.join(format!(".s.PGSQL.{port}"))
}

/// Runs SQL over a new connection to the Unix socket, and returns the rows of the last statement with a result set.
///
/// The format of the messages is in the chapter "Frontend/Backend Protocol" of `PostgreSQL`'s documentation.
pub(super) fn query(socket: &Path, database: &str, sql: &str) -> io::Result<Rows> {
    let mut session = Session(system::connect(socket)?);
    session.0.set_read_timeout(Some(TEST_LIMIT))?;
    session.0.set_write_timeout(Some(TEST_LIMIT))?;
    // The version 3.0, and the parameters, each with a zero byte at its end.
    let mut startup = 0x0003_0000_u32.to_be_bytes().to_vec();
    startup.extend_from_slice(format!("user\0{NAME}\0database\0{database}\0application_name\0testkit\0\0").as_bytes());
    session.send(None, &startup)?;
    session.rows()?;
    session.send(Some(b'Q'), format!("{sql}\0").as_bytes())?;
    session.rows()
}

struct Session(UnixStream);

impl Session {
    /// Sends a message. Only the first message of a connection has no type.
    fn send(&mut self, kind: Option<u8>, body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(body.len() + 4).map_err(io::Error::other)?;
        let mut message: Vec<u8> = kind.into_iter().collect();
        message.extend_from_slice(&length.to_be_bytes());
        message.extend_from_slice(body);
        self.0.write_all(&message)
    }

    /// Reads the messages until the server is ready for the next query.
    fn rows(&mut self) -> io::Result<Rows> {
        let mut rows = Rows::new();
        let mut failure = None;
        loop {
            let (kind, body) = match self.receive() {
                // After a fatal error the server closes the connection.
                Err(_) if failure.is_some() => (b'Z', Vec::new()),
                message => message?,
            };
            match kind {
                b'T' => rows.clear(),
                b'D' => rows.push(row(&body).ok_or(io::ErrorKind::InvalidData)?),
                b'E' => failure = Some(io::Error::other(message(&body))),
                b'Z' => return failure.map_or(Ok(rows), Err),
                _ => {}
            }
        }
    }

    fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut head = [0; 5];
        self.0.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let length = u32::from_be_bytes(length).checked_sub(4).ok_or(io::ErrorKind::InvalidData)?;
        let mut body = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.0.read_exact(&mut body)?;
        Ok((kind, body))
    }
}

/// The values of a row: their number, then the length and the bytes of each. The length of NULL is -1.
fn row(body: &[u8]) -> Option<Vec<Option<String>>> {
    let (count, mut rest) = body.split_first_chunk()?;
    let mut values = Vec::new();
    for _ in 0..u16::from_be_bytes(*count) {
        let (length, after) = rest.split_first_chunk()?;
        rest = after;
        let length = i32::from_be_bytes(*length);
        let (value, after) = rest.split_at_checked(usize::try_from(length).unwrap_or(0))?;
        rest = after;
        values.push((length >= 0).then(|| String::from_utf8_lossy(value).into_owned()));
    }
    Some(values)
}

/// The text of an error, such as `ERROR 42P01: relation "a" does not exist`. Each of its fields is a letter and a text.
fn message(body: &[u8]) -> String {
    let field = |letter: u8| {
        let field = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[letter]));
        String::from_utf8_lossy(field.unwrap_or_default())
    };
    format!("{} {}: {}", field(b'S'), field(b'C'), field(b'M'))
}
