//! Bugs of fencing tokens.

use super::{Planted, is_caught};

/// A write with the token of a former lock holder takes effect.
#[test]
fn accepting_a_stale_fencing_token_is_caught() {
    is_caught(Planted::StaleFenceAccepted, "no_two_holders_write");
}

/// A holder through HTTP sees the same token as its predecessor through the etcd API.
#[test]
fn repeating_a_token_across_apis_is_caught() {
    is_caught(Planted::TokenWithoutGap, "no_two_holders_write");
}
