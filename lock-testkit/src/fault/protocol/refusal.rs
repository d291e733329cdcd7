use bytes::Bytes;

use super::{Frame, Kind, Part, Scripts, http2, mysql};

/// An error that a client gets for one request. In most cases the proxy replaces the request with one that has no
/// effect, so that the replies stay in order. If necessary, it then replaces the reply with the error.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// The first word of the error.
    Redis(&'static str),
    /// The script runs, and each of its calls of this command fails.
    InScript(String, Scripts),
    /// The status code and the message.
    Etcd(&'static str, &'static str),
    /// `THROTTLEDOP`.
    ZooKeeper,
    /// The SQLSTATE.
    Postgres(&'static str),
    /// The status code and the message.
    Kubernetes(u16, &'static str),
    /// The API server applies the request, but the client gets the status 504.
    AppliedLate,
    /// The number of the error, and the message.
    MySql(u16, &'static str),
}

impl Refusal {
    /// The name of [`full`](Self::full).
    pub(crate) const FULL: &str = "full";

    /// The error of a store that has no room, if the protocol has one.
    pub(crate) const fn full(kind: Kind) -> Option<Self> {
        match kind {
            Kind::Opaque | Kind::Turns | Kind::ZooKeeper => None,
            Kind::Redis => Some(Self::Redis("OOM")),
            Kind::Etcd => Some(Self::Etcd("8", "etcdserver: mvcc: database space exceeded")),
            Kind::Postgres => Some(Self::Postgres("53100")),
            Kind::MySql => Some(Self::MySql(1114, "The table is full")),
            Kind::Kubernetes => Some(Self::Kubernetes(500, "etcdserver: mvcc: database space exceeded")),
        }
    }

    /// The error of a server that may not recover, if the protocol has one.
    pub(crate) const fn lasting(kind: Kind) -> Option<Self> {
        match kind {
            Kind::Opaque | Kind::Turns => None,
            Kind::Redis => Some(Self::Redis("NOREPLICAS")),
            Kind::Etcd => Some(Self::Etcd("14", "etcdserver: no leader")),
            Kind::ZooKeeper => Some(Self::ZooKeeper),
            Kind::Postgres => Some(Self::Postgres("25006")),
            Kind::MySql => Some(Self::MySql(1290, "The server is running with the --read-only option")),
            Kind::Kubernetes => Some(Self::Kubernetes(500, "etcdserver: no leader")),
        }
    }

    /// The transient errors of a protocol, each with its name.
    pub(crate) fn transient(kind: Kind) -> &'static [(&'static str, Self)] {
        match kind {
            Kind::Opaque | Kind::Turns => &[],
            Kind::Redis => &[("loading", Self::Redis("LOADING")), ("try-again", Self::Redis("TRYAGAIN"))],
            Kind::Etcd => &[
                ("no-leader", Self::Etcd("14", "etcdserver: no leader")),
                ("timed-out", Self::Etcd("14", "etcdserver: request timed out")),
            ],
            Kind::ZooKeeper => &[("throttled", Self::ZooKeeper)],
            Kind::Postgres => &[
                ("locked", Self::Postgres("55P03")),
                ("cancelled", Self::Postgres("57014")),
                ("conflict", Self::Postgres("40001")),
            ],
            Kind::MySql => &[
                ("locked", Self::MySql(1205, "Lock wait timeout exceeded")),
                ("deadlock", Self::MySql(1213, "Deadlock found when trying to get lock")),
                ("interrupted", Self::MySql(1317, "Query execution was interrupted")),
            ],
            Kind::Kubernetes => &[
                ("throttled", Self::Kubernetes(429, "too many requests")),
                ("no-leader", Self::Kubernetes(500, "etcdserver: no leader")),
                ("timed-out", Self::AppliedLate),
            ],
        }
    }

    /// Whether a server can answer this request with an error, and keep the connection.
    pub(crate) fn applies_to(command: &[u8]) -> bool {
        !matches!(command, b"connect" | b"cancel" | b"Sync" | b"ping" | b"closeSession")
    }

    /// The bytes that the server gets instead of the request.
    pub(in crate::fault) fn request(&self, frame: &Frame, words: &[Bytes]) -> Bytes {
        match self {
            // A refused EXEC ends its transaction.
            Self::Redis(_) if words[0].eq_ignore_ascii_case(b"EXEC") => Bytes::from_static(b"DISCARD\r\n"),
            Self::Redis(_) => Bytes::from_static(b"REFUSED\r\n"),
            Self::InScript(command, scripts) => {
                let Some(text) = scripts.text(words) else { return frame.bytes.clone() };
                let script = format!("local REFUSED = '{command}'\n{}{text}", include_str!("refusal.lua"));
                let arguments: Vec<&[u8]> = words[2..].iter().map(|word| &**word).collect();
                redis::cmd("EVAL").arg(script).arg(arguments).get_packed_command().into()
            }
            Self::Etcd(..) => {
                // Invalid protobuf of the same length, because flow control counts the bytes.
                let mut bytes = frame.bytes.to_vec();
                let start = bytes.len().saturating_sub(words[1].len()).max(http2::HEAD);
                bytes[start..].fill(0xff);
                bytes.into()
            }
            // The length, the number of the request, and `exists` of `/` without a watch.
            Self::ZooKeeper => [b"\0\0\0\x0e", &frame.bytes[4..8], b"\0\0\0\x03\0\0\0\x01/\0"].concat().into(),
            Self::Postgres(code) => {
                let sql = format!("DO $$ BEGIN RAISE SQLSTATE '{code}'; END $$\0");
                let length = u32::try_from(4 + sql.len()).expect("the statement is short");
                [b"Q", &length.to_be_bytes()[..], sql.as_bytes()].concat().into()
            }
            Self::MySql(code, message) => mysql::failing_request(frame, *code, message),
            // A watch is not forwarded, because its events would follow the error.
            Self::AppliedLate if words[0] != "watch" => frame.bytes.clone(),
            Self::Kubernetes(..) | Self::AppliedLate => {
                Bytes::from_static(b"GET /livez/ping HTTP/1.1\r\nHost: a\r\n\r\n")
            }
        }
    }

    /// The bytes that the client gets instead of the reply.
    pub(in crate::fault) fn reply(&self, frame: &Frame) -> Bytes {
        match self {
            Self::Redis(code) => format!("-{code} try again later\r\n").into(),
            Self::Etcd(code, message) if frame.part == Part::End => {
                let first = [(":status", "200"), ("content-type", "application/grpc")];
                let is_first = frame.bytes.windows(7).any(|name| name == b":status");
                let fields = first.into_iter().filter(|_| is_first);
                let fields = fields.chain([("grpc-status", *code), ("grpc-message", *message)]);
                let fields: Vec<_> = fields.map(|(name, value)| (name.into(), value.into())).collect();
                http2::headers(frame.lane, true, &fields)
            }
            // The length, the number and the zxid, and the error.
            Self::ZooKeeper => [b"\0\0\0\x10", &frame.bytes[4..16], &(-127_i32).to_be_bytes()].concat().into(),
            Self::Kubernetes(code, message) => {
                let status = serde_json::json!({ "kind": "Status", "code": code, "message": message }).to_string();
                format!("HTTP/1.1 {code} Error\r\nContent-Length: {}\r\n\r\n{status}", status.len()).into()
            }
            Self::AppliedLate => Self::Kubernetes(504, "the request did not complete in time").reply(frame),
            Self::InScript(..) | Self::Etcd(..) | Self::Postgres(_) | Self::MySql(..) => frame.bytes.clone(),
        }
    }
}
