//! Tests of typed values: scripts and properties.

mod increments;
mod properties;
mod replicas;
mod scripts;
