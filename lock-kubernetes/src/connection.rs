//! Finds the cluster, and keeps a client of kube for it.

use std::io::{self, IsTerminal};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, fmt, fs};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use kube::config::{AuthInfo, ExecInteractiveMode, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use lock_core::ErrorKind;
use lock_core::backend::timeout;
use tokio::task::spawn_blocking;

use crate::options::{KubernetesOptions, Source};
use crate::problem::Problem;

/// A client that is made on first use. All that wait for it share the work, and none of them can cancel it.
pub(crate) type NextClient = Shared<BoxFuture<'static, Result<Client, Problem>>>;

/// The way to one cluster.
pub(crate) struct Connection {
    /// Read once. If the kubeconfig led to another cluster later, a lock could have a holder in each.
    config: Config,
    client: Mutex<NextClient>,
    /// The URL without a login, for messages.
    pub(crate) server: String,
}

impl Connection {
    pub(crate) async fn new(options: &KubernetesOptions) -> Result<Self, Problem> {
        let mut config = configuration(options).await?;
        // The driver decides about retries, and must know of each request that may have been applied.
        config.default_retry = false;
        let url = &config.cluster_url;
        let (Some(scheme @ ("http" | "https")), Some(host)) = (url.scheme_str(), url.host()) else {
            return Err(invalid("`server` in the kubeconfig must be a URL that begins with https://"));
        };
        let server = format!("{scheme}://{host}{}", url.port().map(|port| format!(":{port}")).unwrap_or_default());
        Ok(Self { client: Mutex::new(next_client(config.clone())), config, server })
    }

    pub(crate) fn client(&self) -> NextClient {
        self.slot().clone()
    }

    /// Gives later requests new connections and a new login, unless another request has done so since `used` was taken.
    pub(crate) fn replace(&self, used: &NextClient) {
        let mut slot = self.slot();
        if slot.ptr_eq(used) {
            *slot = next_client(self.config.clone());
        }
    }

    fn slot(&self) -> MutexGuard<'_, NextClient> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.server)
    }
}

fn next_client(mut config: Config) -> NextClient {
    /// A plug-in may ask its own servers, and kube runs it three times.
    const LOGIN_LIMIT: Duration = Duration::from_secs(30);

    // It reads the files of the login, and may run its plug-in.
    let make = move || {
        // kube panics if the program enables two providers of rustls and chooses none. An error means it has chosen.
        drop(rustls::crypto::ring::default_provider().install_default());
        as_kubectl(&mut config.auth_info);
        Client::try_from(config).map_err(|error| Problem::of_configuration(&error))
    };
    let client = async move {
        let made = timeout(LOGIN_LIMIT, spawn_blocking(make)).await.map_err(|_| Problem::slow_login(LOGIN_LIMIT))?;
        made.map_err(|error| Problem::unavailable(format!("the client could not be made: {error}")))?
    };
    client.boxed().shared()
}

/// Corrects where kube reads a login differently.
fn as_kubectl(login: &mut AuthInfo) {
    // The file wins over a token beside it. kube would send its line break too, so such a token is read again only
    // when the server refuses it.
    if let Some(text) = login.token_file.as_ref().and_then(|file| fs::read_to_string(file).ok()) {
        login.token = (text.trim() != text).then(|| text.trim().into());
    }
    // Otherwise the plug-in could read the input of this program.
    if let Some(exec) = login.exec.as_mut().filter(|_| !io::stdin().is_terminal()) {
        exec.interactive_mode = Some(ExecInteractiveMode::Never);
    }
}

/// Follows kubectl: the named kubeconfig, those in `KUBECONFIG`, `~/.kube/config`, or else the pod's service account.
/// `Config::infer` would also go on to the service account if a kubeconfig is broken, and so to another cluster.
async fn configuration(options: &KubernetesOptions) -> Result<Config, Problem> {
    let named = env::var_os("KUBECONFIG").unwrap_or_default();
    let named: Vec<_> = env::split_paths(&named).filter(|path| !path.as_os_str().is_empty()).collect();
    let is_at_home = env::home_dir().is_some_and(|home| home.join(".kube/config").exists());
    let kubeconfig = match &options.kubeconfig {
        Some(Source::File(path)) => Kubeconfig::read_from(path),
        Some(Source::Text(text)) => Kubeconfig::from_yaml(text),
        None if !named.is_empty() => merged(&named),
        None if is_at_home || options.context.is_some() => Kubeconfig::read(),
        None => {
            return Config::incluster().map_err(|error| {
                invalid(format!("there is no kubeconfig, and no service account of a pod ({error}); set KUBECONFIG"))
            });
        }
    };
    let kubeconfig = kubeconfig.map_err(|error| unreadable(&error))?;
    let names_proxy = kubeconfig.clusters.iter().flat_map(|named| &named.cluster).any(|at| at.proxy_url.is_some());
    let chosen = KubeConfigOptions { context: options.context.clone(), ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &chosen).await.map_err(|error| unreadable(&error))?;
    // As in kubectl, `HTTPS_PROXY` does not apply to this machine.
    if !names_proxy && config.cluster_url.host().is_some_and(is_loopback) {
        config.proxy_url = None;
    }
    Ok(config)
}

/// Files that do not exist are left out, unless that leaves none.
fn merged(paths: &[PathBuf]) -> Result<Kubeconfig, KubeconfigError> {
    let has_one = paths.iter().any(|path| path.exists());
    let mut paths = paths.iter().filter(|path| !has_one || path.try_exists().unwrap_or(true));
    paths.try_fold(Kubeconfig::default(), |all, path| all.merge(Kubeconfig::read_from(path)?))
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn unreadable(error: &KubeconfigError) -> Problem {
    invalid(match error {
        // The parser's message quotes the file, which has the login.
        KubeconfigError::Parse(error) => {
            let line = error.location().map(|at| format!(" in line {}", at.line())).unwrap_or_default();
            format!("the kubeconfig has a mistake{line}; check it with `kubectl config view`")
        }
        KubeconfigError::CurrentContextNotSet => "the kubeconfig has no `current-context`; name a context".to_owned(),
        KubeconfigError::LoadContext(context) => format!("the kubeconfig has no context `{context}`"),
        KubeconfigError::LoadClusterOfContext(cluster) => format!("the kubeconfig has no cluster `{cluster}`"),
        KubeconfigError::ReadConfig(cause, path) => format!("cannot read the kubeconfig `{}`: {cause}", path.display()),
        _ => format!("the kubeconfig cannot be used: {error}"),
    })
}

fn invalid(message: impl Into<String>) -> Problem {
    Problem::new(ErrorKind::InvalidInput, message)
}
