use std::sync::OnceLock;

use lock_testkit::{
    EtcdCluster, KubernetesCluster, MySqlServer, PgBouncer, PostgresServer, RedisCluster, RedisNodes, RedisSentinel,
    RedisServer, TempFolder, ZooKeeperEnsemble,
};

use crate::running::Running;
use crate::version::Version;

/// The servers of all trials. A store starts when the first trial asks for its URL.
#[derive(Debug, Default)]
pub(crate) struct Servers {
    folder: OnceLock<TempFolder>,
    redis: OnceLock<RedisServer>,
    cluster: OnceLock<RedisCluster>,
    sentinel: OnceLock<RedisSentinel>,
    redlock: OnceLock<RedisNodes>,
    etcd: OnceLock<EtcdCluster>,
    zookeeper: OnceLock<ZooKeeperEnsemble>,
    pooler: OnceLock<PgBouncer>,
    postgres: OnceLock<PostgresServer>,
    mysql: OnceLock<MySqlServer>,
    kubernetes: OnceLock<KubernetesCluster>,
}

impl Servers {
    pub(crate) fn local(&self) -> String {
        format!("local:{}", self.folder.get_or_init(|| TempFolder::new("hasp-locks-").unwrap()).path().display())
    }

    pub(crate) fn redis(&self) -> String {
        self.redis.get_or_init(|| RedisServer::start().unwrap()).url()
    }

    pub(crate) fn cluster(&self) -> String {
        self.cluster
            .get_or_init(|| {
                RedisCluster::start().inspect(|cluster| cluster.set_automatic_failover(false).unwrap()).unwrap()
            })
            .urls()[0]
            .replace("redis:", "redis-cluster:")
    }

    pub(crate) fn sentinel(&self) -> String {
        let sentinel = self
            .sentinel
            .get_or_init(|| {
                RedisSentinel::start().inspect(|redis| redis.set_automatic_failover(false).unwrap()).unwrap()
            })
            .sentinels()[0]
            .addr();
        format!("redis-sentinel://{sentinel}/{}", RedisSentinel::NAME)
    }

    pub(crate) fn redlock(&self) -> String {
        format!("redlock:{}", self.redlock.get_or_init(|| RedisNodes::start(3).unwrap()).urls().join(","))
    }

    pub(crate) fn etcd(&self) -> String {
        self.etcd.get_or_init(|| EtcdCluster::start().unwrap()).urls()[0].replace("http:", "etcd:")
    }

    pub(crate) fn zookeeper(&self) -> String {
        let start = || ZooKeeperEnsemble::builder(1).config("maxSessionTimeout", "60000").start().unwrap();
        format!("zookeeper://{}", self.zookeeper.get_or_init(start).hosts())
    }

    pub(crate) fn postgres(&self) -> String {
        self.database().url()
    }

    pub(crate) fn pooler(&self) -> String {
        self.pooler.get_or_init(|| PgBouncer::start(self.database()).unwrap()).url() + "?pooler=true"
    }

    pub(crate) fn mysql(&self) -> String {
        self.mysql.get_or_init(|| MySqlServer::start().inspect(|server| migrate(&server.url())).unwrap()).url()
    }

    pub(crate) fn kubernetes(&self) -> String {
        format!("kubernetes:default?kubeconfig={}", self.kubeconfig())
    }

    pub(crate) fn kubeconfig(&self) -> String {
        self.kubernetes.get_or_init(|| KubernetesCluster::start().unwrap()).kubeconfig().display().to_string()
    }

    /// The URL of the same locks without a pooler or a sentinel.
    pub(crate) fn direct(&self, url: &str) -> String {
        if let Some((_, parameters)) = url.split_once("?pooler=true") {
            return format!("{}?pooler=false{parameters}", self.postgres());
        }
        match self.sentinel.get() {
            Some(group) => url.replace(&self.sentinel(), &format!("redis://{}", group.master().unwrap().addr())),
            None => url.to_owned(),
        }
    }

    /// Whether most nodes of Redlock have a subscriber for this lock. `hasp status` does not count these waiters.
    pub(crate) fn redlock_has_waiter(&self, key: &str) -> bool {
        let channels = ["PUBSUB", "CHANNELS", &format!("*{key}*")];
        let has_subscriber = |node: &&RedisServer| !node.command::<Vec<String>>(&channels).unwrap().is_empty();
        self.redlock.get().is_some_and(|nodes| nodes.iter().filter(has_subscriber).count() > nodes.len() / 2)
    }

    fn database(&self) -> &PostgresServer {
        self.postgres.get_or_init(|| {
            let server = PostgresServer::start().unwrap();
            server.query("CREATE SCHEMA tenant").unwrap();
            migrate(&server.url());
            migrate(&(server.url() + "?schema=tenant&prefix=jobs"));
            server
        })
    }
}

fn migrate(url: &str) {
    Running::start(Version::Today.program("hasp").args(["migrate", "--request-limit", "10s", "--store", url]))
        .exits_with(0);
}
