/// A way to two holders that Hasp guards against, unless the user [accepts](crate::ConnectionOptions::with_accepted)
/// it. A URL names it in the parameter `accept`, as in `redis://127.0.0.1?accept=data-loss,evictions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Risk {
    /// `data-loss`: after a restart, a flush or a failover, a free lock is granted without the lock delay of two to
    /// three seconds. Its former holder may then still be at work.
    ///
    /// Accept it in a test suite that starts or flushes a Redis for each test.
    DataLoss,
    /// `evictions`: a server is used although it is about to evict keys. It may then delete held locks, and the records
    /// of runs.
    Evictions,
}

impl Risk {
    /// Reads the value of the parameter `accept`. The error says what to write, and does not repeat the value.
    ///
    /// # Errors
    ///
    /// If a name is unknown or empty.
    #[doc(hidden)]
    pub fn parse_list(names: &str) -> Result<Vec<Self>, String> {
        let parse = |name: &str| match &*name.trim().to_ascii_lowercase() {
            "data-loss" => Ok(Self::DataLoss),
            "evictions" => Ok(Self::Evictions),
            _ => Err("the URL has an unknown value of `accept`; write data-loss, evictions, or both with a comma \
                      between them"
                .to_owned()),
        };
        names.split(',').map(parse).collect()
    }
}
