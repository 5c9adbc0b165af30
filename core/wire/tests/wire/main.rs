//! Tests of the protocol between nodes.

mod frame;
mod hello;
mod leaders;
mod reports;
