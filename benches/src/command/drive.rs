use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use lock_lab::failure::Failure;
use lock_lab::named;
use lock_lab::strategy::endpoint::Endpoint;

/// Run rslock, or one of our strategies, as a driver. Tests compare the cells of such a driver with the strategy's own.
#[derive(Debug, Args)]
pub(crate) struct Drive {
    name: String,
    address: String,
    lease_ms: u64,
}

impl Drive {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let lease = Duration::from_millis(self.lease_ms);
        #[cfg(feature = "rslock")]
        if self.name == "rslock" {
            return lock_stores::redis::rslock_driver::drive(&self.address, lease).map(|()| 0);
        }
        let strategy = named::one(&self.name)?;
        let endpoint = Endpoint {
            // Long enough for a busy machine.
            request_limit: Duration::from_secs(20),
            session: Some(lease),
            ..Endpoint::new(self.address.split(',').map(str::to_owned).collect(), &Default::default())
        };
        let code = lock_testkit::driver::serve(async |_, _| strategy.backend(&endpoint).await);
        Ok(u8::from(code != ExitCode::SUCCESS))
    }
}
