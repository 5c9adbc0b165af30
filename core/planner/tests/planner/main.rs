//! Tests of the planner, through its public interface.

mod explain;
mod health;
mod plan;
