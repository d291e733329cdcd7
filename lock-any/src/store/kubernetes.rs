//! Locks that are Leases of Kubernetes.

use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_kubernetes::KubernetesOptions;

use crate::store::Limits;
use crate::store::url::Url;

/// A namespace, and how to find its cluster.
#[derive(Clone)]
pub struct Kubernetes {
    namespace: String,
    pub options: KubernetesOptions,
    /// For `hasp doctor`.
    pub connected: Option<lock_kubernetes::Kubernetes>,
}

impl Kubernetes {
    pub(super) fn read(mut url: Url, limits: Limits) -> std::result::Result<Self, String> {
        url.take_only_strategy("kubernetes")?;
        let mut options = KubernetesOptions::new();
        if let Some(limit) = limits.request {
            options = options.with_request_limit(limit);
        }
        // The default of `hasp` is too short for a login plug-in.
        if limits.is_connect_set {
            options = options.with_connect_limit(limits.connect);
        }
        options.context = url.take("context");
        if let Some(kubeconfig) = url.take("kubeconfig") {
            options = options.with_kubeconfig(kubeconfig);
        }
        if let Some(margin) = url.take_duration("clock-margin")? {
            options = options.with_clock_margin(margin);
        }
        url.check_parameters(&[], "kubeconfig, context, clock-margin")?;
        Ok(Self { namespace: url.path, options, connected: None })
    }

    pub(super) async fn connect(&mut self) -> Result<Arc<dyn Backend>> {
        let backend = lock_kubernetes::Kubernetes::connect_with(&self.namespace, self.options.clone()).await?;
        Ok(Arc::new(self.connected.insert(backend).clone()))
    }
}
