use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, ObjectMeta, PostParams, Preconditions};
use lock_core::backend::async_trait;
use tokio::sync::Mutex;

use super::name_of;
use crate::Failure;
use crate::yardstick::Floor;

/// As many as `lock-kubernetes` sends.
const AT_ONCE: usize = 16;

/// The typed calls of kube: read a Lease, create it, and delete it if it has not changed.
pub(super) struct RawLeases {
    leases: Api<Lease>,
    held: Mutex<Vec<Lease>>,
}

impl RawLeases {
    pub(super) fn new(leases: Api<Lease>) -> Self {
        Self { leases, held: Mutex::default() }
    }

    async fn create(&self, name: String, holder: &str) -> Result<Lease, Failure> {
        let now = MicroTime(Timestamp::now());
        let spec = LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            lease_duration_seconds: Some(30),
            lease_transitions: Some(0),
            acquire_time: Some(now.clone()),
            renew_time: Some(now),
            ..LeaseSpec::default()
        };
        let lease = Lease { metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() }, spec: Some(spec) };
        Ok(self.leases.create(&PostParams::default(), &lease).await?)
    }

    async fn renew_one(&self, mut lease: Lease) -> Result<Lease, Failure> {
        lease.spec.get_or_insert_default().renew_time = Some(MicroTime(Timestamp::now()));
        let name = lease.metadata.name.as_deref().unwrap_or_default();
        Ok(self.leases.replace(name, &PostParams::default(), &lease).await?)
    }
}

#[async_trait]
impl Floor for RawLeases {
    async fn pair(&self, name: &str, value: &str) -> Result<(), Failure> {
        let name = name_of(name)?;
        if self.leases.get_opt(&name).await?.is_some() {
            return Err("a raw read found a Lease, although no other client uses its name".into());
        }
        let ObjectMeta { uid, resource_version, .. } = self.create(name.clone(), value).await?.metadata;
        let unchanged = DeleteParams::default().preconditions(Preconditions { resource_version, uid });
        Ok(self.leases.delete(&name, &unchanged).await.map(drop)?)
    }

    async fn request(&self, name: &str) -> Result<(), Failure> {
        Ok(self.leases.get_opt(&name_of(name)?).await.map(drop)?)
    }

    async fn hold(&self, names: &[String]) -> Result<(), Failure> {
        // The Leases of an earlier round are still there.
        let round = fastrand::u32(..);
        let names = names.iter().map(|name| name_of(&format!("{name}-{round}"))).collect::<Result<Vec<_>, _>>()?;
        let created = stream::iter(names).map(|name| self.create(name, "raw"));
        *self.held.lock().await = created.buffer_unordered(AT_ONCE).try_collect().await?;
        Ok(())
    }

    async fn renew(&self, _: &[String]) -> Result<(), Failure> {
        let mut held = self.held.lock().await;
        let renewed = stream::iter(std::mem::take(&mut *held)).map(|lease| self.renew_one(lease));
        *held = renewed.buffer_unordered(AT_ONCE).try_collect().await?;
        Ok(())
    }
}
