/// Whether a scheme asks for TLS.
pub(super) const PLAIN: bool = false;
const TLS: bool = true;

/// The kind of store that a URL begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Memory,
    Local,
    Redis,
    RedisSocket,
    RedisCluster,
    RedisSentinel,
    Etcd,
    ZooKeeper,
    Postgres,
    Kubernetes,
    MySql,
}

impl Scheme {
    /// The scheme, and whether it asks for TLS.
    pub(super) fn parse(name: &str) -> Option<(Self, bool)> {
        Some(match name {
            "memory" => (Self::Memory, PLAIN),
            "local" => (Self::Local, PLAIN),
            "redis" | "valkey" => (Self::Redis, PLAIN),
            "rediss" | "valkeys" => (Self::Redis, TLS),
            "redis+unix" | "valkey+unix" | "unix" => (Self::RedisSocket, PLAIN),
            "redis-cluster" => (Self::RedisCluster, PLAIN),
            "rediss-cluster" => (Self::RedisCluster, TLS),
            "redis-sentinel" => (Self::RedisSentinel, PLAIN),
            "rediss-sentinel" => (Self::RedisSentinel, TLS),
            "etcd" => (Self::Etcd, PLAIN),
            "etcds" => (Self::Etcd, TLS),
            "zookeeper" | "zk" => (Self::ZooKeeper, PLAIN),
            "zookeepers" => (Self::ZooKeeper, TLS),
            "kubernetes" => (Self::Kubernetes, PLAIN),
            // The parameter `sslmode` asks for TLS.
            "postgres" | "postgresql" => (Self::Postgres, PLAIN),
            "mysql" | "mariadb" => (Self::MySql, PLAIN),
            // SQLAlchemy adds the name of its client library.
            _ if name.starts_with("mysql+") || name.starts_with("mariadb+") => (Self::MySql, PLAIN),
            _ if name.starts_with("postgresql+") => (Self::Postgres, PLAIN),
            _ => return None,
        })
    }

    /// The feature of this store.
    pub const fn feature(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Redis | Self::RedisSocket | Self::RedisCluster | Self::RedisSentinel => "redis",
            Self::Local => "local",
            Self::Etcd => "etcd",
            Self::Postgres => "postgres",
            Self::ZooKeeper => "zookeeper",
            Self::Kubernetes => "kubernetes",
            Self::MySql => "mysql",
        }
    }

    pub(super) const fn default_port(self) -> u16 {
        match self {
            Self::Memory | Self::Local | Self::RedisSocket | Self::Kubernetes => 0,
            Self::Redis | Self::RedisCluster => 6379,
            Self::RedisSentinel => 26379,
            Self::Etcd => 2379,
            Self::ZooKeeper => 2181,
            Self::Postgres => 5432,
            Self::MySql => 3306,
        }
    }
}
