//! Tests of leaderless replicas on a simulated network: scripts and properties.

mod ages;
mod anti_entropy;
mod copies;
mod expiry;
mod increments;
mod lists;
mod long_values;
mod moves;
mod properties;
mod registers;
mod scripts;
mod siblings;
mod world;
