use std::sync::LazyLock;

use lock_redis::{REPLICA_LUA, Script};

pub(crate) static RENEW_TEXT: LazyLock<String> =
    LazyLock::new(|| [REPLICA_LUA, include_str!("grant.lua"), include_str!("renew.lua")].concat());
pub(crate) static RELEASE_TEXT: LazyLock<String> =
    LazyLock::new(|| [REPLICA_LUA, include_str!("grant.lua"), include_str!("release.lua")].concat());
static FORCE_RELEASE_TEXT: LazyLock<String> =
    LazyLock::new(|| [REPLICA_LUA, include_str!("force_release.lua")].concat());

pub(crate) static ACQUIRE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("acquire.lua")));
pub(crate) static MINT: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("mint.lua")));
pub(crate) static RENEW: LazyLock<Script> = LazyLock::new(|| Script::new(&RENEW_TEXT));
pub(crate) static RESTORE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("restore.lua")));
pub(crate) static RELEASE: LazyLock<Script> = LazyLock::new(|| Script::new(&RELEASE_TEXT));
pub(crate) static INSPECT: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("inspect.lua")));
pub(crate) static FORCE_RELEASE: LazyLock<Script> = LazyLock::new(|| Script::new(&FORCE_RELEASE_TEXT));
pub(crate) static MARK: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("mark.lua")));
