//! Replaces `pool.rs` in a build without the feature `deadpool`. There are no pools, so these types have no values.

use std::future::Ready;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::RequestLimit;
use redis::Value;

use crate::connection::transport::permit::{Needs, WaiterPermit};
use crate::error::Failure;
use crate::wire::request::Request;

#[derive(Clone, Debug)]
pub(crate) enum NamedPool {}

pub(crate) enum Pooled {}

impl NamedPool {
    pub(crate) fn limit(&self) -> &RequestLimit {
        match *self {}
    }

    pub(crate) fn server(&self) -> Arc<str> {
        match *self {}
    }

    pub(crate) fn waiter_permit(&self, _needs: Needs) -> Ready<WaiterPermit> {
        match *self {}
    }

    pub(crate) fn take(&self, _limit: Duration) -> Ready<Result<Pooled, Failure>> {
        match *self {}
    }

    pub(crate) fn send(&self, _request: Request<'_>, _limit: Duration) -> Ready<Result<Value, Failure>> {
        match *self {}
    }

    pub(crate) fn close_old(&self) {
        match *self {}
    }
}

impl Pooled {
    pub(crate) fn server(&self) -> Arc<str> {
        match *self {}
    }

    pub(crate) fn send(&mut self, _request: Request<'_>, _limit: Duration) -> Ready<Result<Value, Failure>> {
        match *self {}
    }

    pub(crate) fn end(self, _answered: bool) {
        match self {}
    }
}
