//! A control plane of Kubernetes. Clients reach each API server at its plain port, so that the proxies can read their
//! requests. A URL is `http://TOKEN@host:port`.

use lock_testkit::fault::Proxy;

use super::{Adapter, Feature, Network};
use crate::kind::Kind;

pub(crate) const ADAPTER: Adapter = Adapter {
    name: "kubernetes",
    software: "Kubernetes",
    features: &[Feature::Leader, Feature::Quota, Feature::Watches],
    network: Some(Network {
        proxy: Proxy::start_kubernetes,
        port: 80,
        oldest: None,
        tested_by: Kind::Kubernetes,
        url_of_run: |url, _| url.to_owned(),
    }),
    drivers: None,
    // The private server needs TLS, which a comparison of other stores should not build.
    #[cfg(feature = "kubernetes")]
    start: crate::kubernetes::servers::start,
    #[cfg(not(feature = "kubernetes"))]
    start: |_| Err(std::io::Error::other(crate::client::NotBuilt("kubernetes"))),
};
