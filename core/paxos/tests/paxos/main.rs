//! Tests one key on several nodes: scripts, and random schedules checked for linearizability.

mod cluster;
mod moves;
mod schedules;
mod scripts;
