//! Properties of the splitters for RESP, HTTP/2 and `MySQL`.

use std::iter;

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::http2::{self, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PADDED, PREFACE, PRIORITY};
use super::mysql::packet;
use super::{Kind, Part};
use crate::fault::flow::Direction::{self, ToClient, ToServer};

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn resp_values_are_found_wherever_the_stream_is_cut(values in vec(resp_value(), 1..5), cuts in cuts()) {
        let (frames, error) = split(Kind::Redis, ToClient, &values.concat(), &cuts);
        prop_assert_eq!(error, None);
        prop_assert_eq!(frames.into_iter().map(|(_, bytes, _)| bytes).collect::<Vec<_>>(), values);
    }

    #[test]
    fn resp_requests_have_the_arguments_that_a_client_sent(requests in vec(vec(blob(), 1..4), 1..4), cuts in cuts()) {
        let stream = requests.iter().flat_map(|words| redis::Cmd::new().arg(words).get_packed_command());
        let (frames, error) = split(Kind::Redis, ToServer, &stream.collect::<Vec<_>>(), &cuts);
        let sent = requests.into_iter().map(|words| (0, Part::Request(words.into_iter().map(Bytes::from).collect())));
        prop_assert_eq!((parts(frames), error), (sent.collect(), None));
    }

    #[test]
    fn damaged_resp_gives_the_same_frames_wherever_it_is_cut(
        stream in damaged(vec(resp_value(), 1..4).prop_map(|values| values.concat()), RESP_DAMAGE),
        cuts in cuts(),
    ) {
        for direction in [ToServer, ToClient] {
            prop_assert_eq!(split(Kind::Redis, direction, &stream, &cuts), split(Kind::Redis, direction, &stream, &[]));
        }
    }

    #[test]
    fn grpc_messages_are_found_wherever_frames_and_stream_are_cut((calls, stream) in grpc_calls(), cuts in cuts()) {
        let (frames, error) = split(Kind::Etcd, ToClient, &stream, &cuts);
        prop_assert_eq!(error, None);
        let forwarded: Vec<_> = frames.iter().flat_map(|(_, bytes, _)| bytes.clone()).collect();
        prop_assert_eq!(&split(Kind::Etcd, ToClient, &forwarded, &[]).0, &frames, "the forwarded bytes mean the same");
        let mut found = parts(frames);
        found.sort_by_key(|(lane, _)| *lane);
        let sent = calls.into_iter().flat_map(|(lane, messages)| {
            let replies = messages.into_iter().map(|message| Part::Reply(message.into()));
            replies.chain([Part::End]).map(move |part| (lane, part))
        });
        prop_assert_eq!(found, sent.collect::<Vec<_>>());
    }

    #[test]
    fn damaged_http2_gives_the_same_frames_wherever_it_is_cut(
        stream in damaged(grpc_calls().prop_map(|(_, stream)| stream), HTTP2_DAMAGE),
        cuts in cuts(),
    ) {
        for (direction, stream) in [(ToServer, [PREFACE, &stream].concat()), (ToClient, stream)] {
            prop_assert_eq!(split(Kind::Etcd, direction, &stream, &cuts), split(Kind::Etcd, direction, &stream, &[]));
        }
    }

    #[test]
    fn mysql_replies_are_found_wherever_the_stream_is_cut(replies in mysql_replies(), cuts in cuts()) {
        let (frames, error) = split(Kind::MySql, ToClient, &replies.concat(), &cuts);
        prop_assert_eq!(error, None);
        prop_assert_eq!(frames.into_iter().map(|(_, bytes, _)| bytes).collect::<Vec<_>>(), replies);
    }

    #[test]
    fn damaged_mysql_gives_the_same_frames_wherever_it_is_cut(
        requests in damaged(Just(mysql_requests()), MYSQL_DAMAGE),
        replies in damaged(mysql_replies().prop_map(|replies| replies.concat()), MYSQL_DAMAGE),
        cuts in cuts(),
    ) {
        for (direction, stream) in [(ToServer, requests), (ToClient, replies)] {
            prop_assert_eq!(split(Kind::MySql, direction, &stream, &cuts), split(Kind::MySql, direction, &stream, &[]));
        }
    }
}

/// The lane, the bytes and the part of each frame.
type Frames = Vec<(u32, Bytes, Part)>;

/// Handles a stream that arrives in chunks, as a proxy does. Returns its frames up to the first error.
fn split(kind: Kind, direction: Direction, stream: &[u8], cuts: &[Index]) -> (Frames, Option<String>) {
    let mut framing = kind.begin();
    let mut received = BytesMut::new();
    let mut frames = Vec::new();
    let result = chunks(stream, cuts).into_iter().try_for_each(|chunk| {
        received.extend_from_slice(chunk);
        while let Some(frame) = framing.split(direction, &mut received)? {
            match direction {
                ToServer => framing.request_sent(&frame, ()),
                ToClient => drop(framing.match_reply(&frame)?),
            }
            frames.push((frame.lane, frame.bytes, frame.part));
        }
        std::io::Result::Ok(())
    });
    (frames, result.err().map(|error| error.to_string()))
}

/// What a fault can select in these frames.
fn parts(frames: Frames) -> Vec<(u32, Part)> {
    frames.into_iter().map(|(lane, _, part)| (lane, part)).filter(|(_, part)| *part != Part::Other).collect()
}

fn cuts() -> impl Strategy<Value = Vec<Index>> {
    vec(any::<Index>(), 0..40)
}

/// The bytes between the cuts. Some chunks are empty.
fn chunks<'a>(bytes: &'a [u8], cuts: &[Index]) -> Vec<&'a [u8]> {
    let mut ends: Vec<_> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).chain([0, bytes.len()]).collect();
    ends.sort_unstable();
    ends.windows(2).map(|ends| &bytes[ends[0]..ends[1]]).collect()
}

/// A valid stream in which some bytes are overwritten, with random ones or with some of `damage`.
fn damaged(stream: impl Strategy<Value = Vec<u8>>, damage: &'static [&'static [u8]]) -> impl Strategy<Value = Vec<u8>> {
    let bytes = prop_oneof![select(damage).prop_map(<[u8]>::to_vec), vec(any::<u8>(), 1..3)];
    (stream, vec((any::<Index>(), bytes), 1..5)).prop_map(|(mut stream, changes)| {
        for (at, bytes) in changes {
            let at = at.index(stream.len());
            stream.splice(at..stream.len().min(at + bytes.len()), bytes);
        }
        stream
    })
}

/// Line ends, wrong lengths, and lengths whose sum overflows.
const RESP_DAMAGE: &[&[u8]] = &[
    b"\r\n",
    b"-",
    b"9",
    b"\r\n$3\r\n",
    b"\r\n$9223372036854775807\r\n",
    b"\r\n*9223372036854775807\r\n%9223372036854775807\r\n",
    b"\r\n|9223372036854775807\r\n>2\r\n",
];

/// Types and flags of frames, and in HPACK a change of the table's size, an index and a length that are too large.
const HTTP2_DAMAGE: &[&[u8]] =
    &[&[DATA], &[HEADERS], &[CONTINUATION], &[PADDED | PRIORITY | END_HEADERS], b"\x3f\xff", b"\xff\x7f", b"\xff"];

/// Types of packets, the longest length, and parts of SQL.
const MYSQL_DAMAGE: &[&[u8]] = &[b"\0", b"\xfe", b"\xff", b"\xff\xff\xff", b"X'", b"/*"];

/// A login, a query and a ping.
fn mysql_requests() -> Vec<u8> {
    [packet(1, &[0; 34]), packet(3, b""), packet(0, b"\x03/* a */ DO X'6b'"), packet(0, b"\x0e")].concat()
}

/// The frames of a login, and replies with several results. Some rows start like an OK packet.
fn mysql_replies() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let result = |status: u8| {
        let ok = |kind: u8| vec![kind, 1, 0xfc, 8, 8, status, 0, 0, 0];
        let eof = vec![0xfe, 8, 8, status, 0];
        let columns = [b"\x01".to_vec(), b"\x03def".to_vec()];
        let rows = [b"\0".to_vec(), b"\xfb".to_vec()];
        let mut results = vec![
            vec![ok(0)],
            [&columns[..], &rows, &[ok(0xfe)]].concat(),
            [&columns[..], std::slice::from_ref(&eof), &rows, std::slice::from_ref(&eof)].concat(),
        ];
        results.extend((status == 2).then(|| [&columns[..], &[b"\xff\x25\x05#70100".to_vec()]].concat()));
        select(results).prop_map(|bodies| Vec::from_iter(bodies.iter().flat_map(|body| packet(1, body))))
    };
    // The status 2 is autocommit, and 8 announces another result.
    let reply = (vec(result(2 | 8), 0..3), result(2)).prop_map(|(earlier, last)| [earlier.concat(), last].concat());
    vec(reply, 1..4).prop_map(|replies| {
        let login = [&b"\x0a9\0"[..], b"\xfeplugin\0", b"\x01\x03", b"\0\0\0\x02\0\0\0"];
        login.into_iter().map(|body| packet(0, body)).chain(replies).collect()
    })
}

/// Bytes that often look like a part of RESP.
fn blob() -> impl Strategy<Value = Vec<u8>> {
    vec(select(&["\r\n", "\r", "\n", "$1", "*", "\0", " ", "subscribe"]), 0..4).prop_map(|parts| parts.concat().into())
}

/// A value of any type of RESP2 and RESP3.
fn resp_value() -> impl Strategy<Value = Vec<u8>> {
    let line = select(&["+OK", "+", "-ERR no", ":-12", "$-1", "*-1", "_", "#t", ",1.5", "(12"]);
    let line = line.prop_map(|line| format!("{line}\r\n").into_bytes());
    let string = (select(&['$', '!', '=']), blob())
        .prop_map(|(kind, blob)| [format!("{kind}{}\r\n", blob.len()).as_bytes(), &blob, b"\r\n"].concat());
    prop_oneof![line, string].prop_recursive(3, 16, 5, |value| {
        (select(&['*', '~', '>', '%', '|']), vec(value, 0..6)).prop_map(|(kind, values)| {
            // A map has pairs. Attributes are pairs, too, before the value that they belong to.
            let (kind, count, values) = match (kind, values.len() % 2) {
                ('%' | '|', 0) => ('%', values.len() / 2, values),
                ('%' | '|', _) => ('|', values.len() / 2, values),
                _ => (kind, values.len(), values),
            };
            [format!("{kind}{count}\r\n").into_bytes(), values.concat()].concat()
        })
    })
}

/// The lane and the messages of each call.
type Calls = Vec<(u32, Vec<Vec<u8>>)>;

/// Some calls, and the stream in which their frames take turns. Header blocks and messages are cut into frames at
/// random.
fn grpc_calls() -> impl Strategy<Value = (Calls, Vec<u8>)> {
    let message = prop_oneof![4 => vec(any::<u8>(), 0..8), 1 => (250..300_usize).prop_map(|length| vec![0; length])];
    let call = (vec(message, 0..4), vec(any::<Index>(), 0..4));
    vec(call, 1..4).prop_map(|drawn| {
        let mut calls = Vec::new();
        let mut frames = Vec::new();
        for ((messages, cuts), lane) in drawn.into_iter().zip((1..).step_by(2)) {
            let data: Vec<_> = messages.iter().flat_map(|text| http2::tests::message(text)).collect();
            let data = chunks(&data, &cuts).into_iter().map(|payload| http2::tests::frame(DATA, 0, lane, payload));
            let [head, trailers] = [0, END_STREAM].map(|flags| header_block(lane, flags, &cuts));
            frames.extend(iter::once(head).chain(data).chain([trailers]).enumerate());
            calls.push((lane, messages));
        }
        frames.sort_by_key(|(turn, _)| *turn);
        (calls, frames.into_iter().flat_map(|(_, frame)| frame).collect())
    })
}

/// The frames of a header block that uses Huffman codes and the dynamic table.
fn header_block(lane: u32, flags: u8, cuts: &[Index]) -> BytesMut {
    let fragments = chunks(http2::tests::FIRST, cuts);
    let frames = fragments.iter().enumerate().flat_map(|(place, fragment)| {
        let (kind, flags) = if place == 0 { (HEADERS, flags) } else { (CONTINUATION, 0) };
        let end = if place == fragments.len() - 1 { END_HEADERS } else { 0 };
        http2::tests::frame(kind, flags | end, lane, fragment)
    });
    frames.collect()
}
