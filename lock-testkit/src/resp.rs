//! A parser for RESP frames and requests, as far as a proxy and an admin connection need it.
//!
//! Source: redis.io, "Redis serialization protocol specification" (RESP2 and RESP3, without streamed types, which no
//! server sends).

use std::io;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};

/// Removes the first complete frame from `buffer`, and returns its bytes.
pub(crate) fn split_frame(buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
    Ok(frame_len(buffer)?.map(|length| buffer.split_to(length).freeze()))
}

/// The arguments of a request: an array of bulk strings, or a line of words (an "inline command").
pub(crate) fn arguments(frame: &Bytes) -> io::Result<Vec<Bytes>> {
    if frame.first() != Some(&b'*') {
        let words = frame.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        return Ok(words.map(|word| frame.slice_ref(word)).collect());
    }
    Ok(bulk_strings(frame)?.unwrap_or_default())
}

/// The bulk strings at the start of an array or push, up to the first other element. `None` for any other frame.
pub(crate) fn bulk_strings(frame: &Bytes) -> io::Result<Option<Vec<Bytes>>> {
    if !matches!(frame.first(), Some(b'*' | b'>')) {
        return Ok(None);
    }
    let mut rest = frame.clone();
    let Some(header) = line(&rest) else { return Ok(None) };
    rest.advance(header.end + 2);
    let mut strings = Vec::new();
    while rest.first() == Some(&b'$') {
        let Some(header) = line(&rest) else { break };
        let Ok(length) = usize::try_from(integer(&rest[header.clone()])?) else { break };
        let start = header.end + 2;
        strings.push(rest.slice(start..start + length));
        rest.advance(start + length + 2);
    }
    Ok(Some(strings))
}

/// The length of the first frame in `bytes`; `None` if the frame is incomplete.
fn frame_len(bytes: &[u8]) -> io::Result<Option<usize>> {
    let mut at = 0;
    let mut values_due = 1_u64;
    while values_due > 0 {
        let Some(&kind) = bytes.get(at) else { return Ok(None) };
        let Some(header) = line(&bytes[at..]) else { return Ok(None) };
        let text = &bytes[at..][header.clone()];
        at += header.end + 2;
        let count = || integer(text).map(|count| u64::try_from(count).unwrap_or(0));
        let nested = match kind {
            b'$' | b'!' | b'=' => {
                if let Ok(length) = usize::try_from(integer(text)?) {
                    at = at.saturating_add(length).saturating_add(2);
                }
                0
            }
            b'*' | b'~' | b'>' => count()?,
            b'%' => 2 * count()?,
            // Attributes come before the value that they belong to.
            b'|' => 2 * count()? + 1,
            // All other types, and inline commands, are a single line.
            _ => 0,
        };
        values_due = (values_due - 1).saturating_add(nested);
        if at > bytes.len() {
            return Ok(None);
        }
    }
    Ok(Some(at))
}

/// The first line, without its type byte and its line end.
fn line(bytes: &[u8]) -> Option<Range<usize>> {
    bytes.windows(2).position(|pair| pair == b"\r\n").map(|end| 1.min(end)..end)
}

fn integer(text: &[u8]) -> io::Result<i64> {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(|| {
        let message = format!("invalid RESP: `{}` is not a length", text.escape_ascii());
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inline_command_is_split_into_its_words() {
        let frame = split_frame(&mut BytesMut::from("GET  a\r\nPING\r\n")).unwrap().unwrap();
        assert_eq!(arguments(&frame).unwrap(), ["GET", "a"]);
    }

    #[test]
    fn a_frame_with_more_values_than_can_be_counted_is_incomplete() {
        let mut bytes = BytesMut::from(format!("*3\r\n%{}\r\n", i64::MAX).as_str());
        assert_eq!(split_frame(&mut bytes).unwrap(), None);
    }

    #[test]
    fn invalid_bytes_are_an_error() {
        let error = split_frame(&mut BytesMut::from(&b"*x\r\n"[..])).unwrap_err();
        assert!(error.to_string().contains("`x` is not a length"), "{error}");
    }

    #[test]
    fn strings_stop_at_the_first_other_element() {
        let frame = Bytes::from_static(b">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
        assert_eq!(bulk_strings(&frame).unwrap().unwrap(), ["subscribe", "c"]);
        assert_eq!(bulk_strings(&Bytes::from_static(b"+OK\r\n")).unwrap(), None);
    }
}
