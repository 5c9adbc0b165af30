//! Tests of typed values: scripts and properties.

mod properties;
mod replicas;
mod scripts;
