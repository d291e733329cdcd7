//! Other options of `Token`, which only `./x bench` measures.

use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::backend::Backend;
use lock_redis::{Connection, Token, TokenOptions};

use super::connect::{connection_options, pool};
use crate::kind::Kind;
use crate::strategy::Strategy;

/// `Token` without fencing tokens.
#[must_use]
pub fn unfenced_token() -> Strategy {
    let summary = "as redis-token, without fencing tokens";
    Strategy::new("redis-token-unfenced", "hasp-Token-unfenced", summary, Kind::Token).with_connect(|at| {
        async {
            let options = connection_options(at);
            let connection = Connection::connect_with(&at.urls[0], options).await?;
            let options = TokenOptions::new().without_fencing();
            Ok(Arc::new(Token::from_connection(connection, options).await?) as Arc<dyn Backend>)
        }
        .boxed()
    })
}

/// `Token` over a pool.
#[must_use]
pub fn token_over_a_pool() -> Strategy {
    let summary = "as redis-token, over a pool of 16";
    Strategy::new("redis-token-pool", "hasp-Token-pool", summary, Kind::Token).with_connect(|at| {
        async {
            let options = connection_options(at);
            let connection = Connection::from_pool(pool(&at.urls[0])?, options).await?;
            Ok(Arc::new(Token::from_connection(connection, TokenOptions::new()).await?) as Arc<dyn Backend>)
        }
        .boxed()
    })
}
