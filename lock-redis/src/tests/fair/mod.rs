//! The queue of the fair lock, in a simulation with a model of its scripts.

mod model;
mod simulation;
