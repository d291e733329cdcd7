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
}

impl Scheme {
    /// The scheme, and whether it asks for TLS.
    pub(super) fn parse(name: &str) -> Option<(Self, bool)> {
        Some(match name {
            "memory" => (Self::Memory, false),
            "local" => (Self::Local, false),
            "redis" | "valkey" => (Self::Redis, false),
            "rediss" | "valkeys" => (Self::Redis, true),
            "redis+unix" | "valkey+unix" | "unix" => (Self::RedisSocket, false),
            "redis-cluster" => (Self::RedisCluster, false),
            "rediss-cluster" => (Self::RedisCluster, true),
            "redis-sentinel" => (Self::RedisSentinel, false),
            "rediss-sentinel" => (Self::RedisSentinel, true),
            "etcd" => (Self::Etcd, false),
            "etcds" => (Self::Etcd, true),
            "zookeeper" | "zk" => (Self::ZooKeeper, false),
            "zookeepers" => (Self::ZooKeeper, true),
            "kubernetes" => (Self::Kubernetes, false),
            // The parameter `sslmode` asks for TLS.
            "postgres" | "postgresql" => (Self::Postgres, false),
            // SQLAlchemy adds the name of its driver.
            _ if name.starts_with("postgresql+") => (Self::Postgres, false),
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
        }
    }
}
