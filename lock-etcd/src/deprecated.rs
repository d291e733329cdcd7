//! The names of the preview (before 0.1.0), which forward to the current ones.

use crate::EtcdOptions;

#[deprecated(since = "0.1.0", note = "use `EtcdOptions`")]
#[doc(hidden)]
pub type Config = EtcdOptions;
