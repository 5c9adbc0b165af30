//! Tests of groups through their requests.

mod wire;
