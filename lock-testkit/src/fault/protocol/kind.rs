use super::Framing;
use super::etcd::Etcd;
use super::kubernetes::Kubernetes;
use super::mysql::MySql;
use super::opaque::Opaque;
use super::postgres::Postgres;
use super::resp::Resp;
use super::turns::Turns;
use super::zookeeper::ZooKeeper;

/// The supported protocols.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Opaque,
    Turns,
    Redis,
    Etcd,
    ZooKeeper,
    Postgres,
    Kubernetes,
    MySql,
}

impl Kind {
    /// The state for a new connection.
    pub(in crate::fault) fn begin<T: Send + 'static>(self) -> Box<dyn Framing<T>> {
        match self {
            Self::Opaque => Box::new(Opaque),
            Self::Turns => Box::new(Turns::new()),
            Self::Redis => Box::new(Resp::new()),
            Self::Etcd => Box::new(Etcd::new()),
            Self::ZooKeeper => Box::new(ZooKeeper::new()),
            Self::Postgres => Box::new(Postgres::new()),
            Self::Kubernetes => Box::new(Kubernetes::new()),
            Self::MySql => Box::new(MySql::new()),
        }
    }
}
