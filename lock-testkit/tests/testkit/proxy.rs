//! Tests of every fault of the proxy in front of a real Redis, with one file for each kind.

mod armed;
mod fixture;
mod outages;
mod pace;
mod passing;
mod pushes;
mod replies;
mod requests;
