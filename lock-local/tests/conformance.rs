//! Runs the conformance suite on a disk and in memory, because file systems list a directory in different ways.

use std::path::PathBuf;
use std::sync::Arc;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_local::{Local, Options};
use lock_testkit::suite::{self, Clock, Fixture, REQUEST_LIMIT};

struct LocalFixture {
    name: &'static str,
    directory: PathBuf,
}

#[async_trait]
impl Fixture for LocalFixture {
    fn name(&self) -> &str {
        self.name
    }

    fn guarantees(&self) -> Guarantees {
        Local::GUARANTEES
    }

    fn clock(&self) -> Clock {
        Clock::Real
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        let options = Options::new().with_request_limit(REQUEST_LIMIT);
        Arc::new(Local::open_with(&self.directory, options).await.expect("the directory can keep locks"))
    }
}

fn main() {
    let directories = [("local", std::env::temp_dir()), ("local on tmpfs", "/dev/shm".into())]
        .map(|(name, parent)| (name, tempfile::tempdir_in(parent).expect("a temporary directory can be created")));
    let [on_disk, on_tmpfs] = directories.each_ref().map(|(name, directory)| -> Arc<dyn Fixture> {
        Arc::new(LocalFixture { name, directory: directory.path().to_owned() })
    });
    let conclusion = suite::run_with_variants([on_disk], [on_tmpfs]);
    drop(directories);
    conclusion.exit();
}
