//! The stores without a server: the memory of the process, and a directory.

use std::io;

use lock_testkit::TempFolder;

use super::{Action, Adapter, Running};
use crate::deployment::Deployment;
use crate::kind::Store;

pub(crate) const PROCESS: Adapter = Adapter {
    name: "memory",
    software: "process",
    features: &[],
    network: None,
    drivers: None,
    start: |_| Ok(Box::new(Serverless(None))),
};

pub(crate) const FOLDER: Adapter = Adapter {
    name: "local",
    software: "directory",
    start: |_| Ok(Box::new(Serverless(Some(TempFolder::new("hasp-locks-")?)))),
    ..PROCESS
};

struct Serverless(Option<TempFolder>);

impl Running for Serverless {
    fn deployment(&self) -> Deployment {
        match &self.0 {
            Some(folder) => Deployment::folder(&folder.path().join("locks")),
            None => Deployment::private(Store::Process, []),
        }
    }

    fn apply(&self, _: usize, _: Action) -> io::Result<()> {
        Err(io::Error::other("this store has no server"))
    }
}
