//! Tests of single parts of a node, without a cluster.

mod declared_names;
mod leaderless_log;
mod own_log;
mod placer;
mod steering;
mod suspicion;
