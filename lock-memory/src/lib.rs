#![doc = include_str!("../README.md")]

mod hold;
mod memory;
mod queue;
mod table;
#[cfg(test)]
mod tests;

pub use memory::Memory;
