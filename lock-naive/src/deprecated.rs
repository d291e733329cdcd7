//! The names of the preview (before 0.1.0), which forward to the current ones.

use crate::{BlindDelete, GetSet, NaiveOptions, SetnxExpire};

#[deprecated(since = "0.1.0", note = "use `NaiveOptions`")]
#[doc(hidden)]
pub type Config = NaiveOptions;

#[doc(hidden)]
impl BlindDelete {
    #[deprecated(since = "0.1.0", note = "use `connect_with` or `from_manager`, which take the options")]
    #[doc(hidden)]
    #[must_use]
    pub fn with_config(mut self, options: NaiveOptions) -> Self {
        (self.redis.growth, self.redis.options) = (options.growth(), options);
        self
    }
}

#[doc(hidden)]
impl GetSet {
    #[deprecated(since = "0.1.0", note = "use `connect_with` or `from_manager`, which take the options")]
    #[doc(hidden)]
    #[must_use]
    pub fn with_config(mut self, options: NaiveOptions) -> Self {
        (self.redis.growth, self.redis.options) = (options.growth(), options);
        self
    }
}

#[doc(hidden)]
impl SetnxExpire {
    #[deprecated(since = "0.1.0", note = "use `connect_with` or `from_manager`, which take the options")]
    #[doc(hidden)]
    #[must_use]
    pub fn with_config(mut self, options: NaiveOptions) -> Self {
        (self.redis.growth, self.redis.options) = (options.growth(), options);
        self
    }
}
