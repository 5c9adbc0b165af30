//! Checks read leases against real time: while a node may serve reads without a round of messages, no node leads a
//! later term (guarantee G-READ-LEASE). The clocks here run within the bound that the lease relies on.

use raft_group::{LeasedRead, RaftGroup};
use types::{GroupId, Receipt, Role};

use crate::{
    machine::host::Host,
    world::{failure::Violation, plan::CONFIGURED},
};

/// Whether a keyspace has reads by lease. The keyspaces that clients create have them; those of the configuration
/// do not.
pub fn has_lease_reads(keyspace: usize) -> bool {
    keyspace >= CONFIGURED
}

/// Checks the read leases of a group after a poll of a leader: no leader of an earlier term may still have a lease
/// while another node leads a later term. Paused leaders count too, since they may continue at any moment.
///
/// # Errors
/// If two leaders could answer reads.
pub fn check<'a>(
    now_us: u64,
    holders: impl Iterator<Item = &'a Host>,
    group: GroupId,
    host: &Host,
    raft: &RaftGroup,
) -> Result<(), Violation> {
    for other in holders.filter(|other| other.id != host.id) {
        let Some(others) = other.process.as_ref().and_then(|process| process.node.raft(group)) else {
            continue;
        };
        if others.role() != Role::Leader {
            continue;
        }
        let ((earlier, deposed), (later, leads)) = match raft.term() < others.term() {
            true => ((host, raft), (other, others)),
            false => ((other, others), (host, raft)),
        };
        if let Some(LeasedRead { left_ms, .. }) = deposed.read_by_lease(earlier.clock.now(now_us).mono_ms) {
            return Err(Violation::safety(
                "a_lease_is_the_last_leaders",
                format!(
                    "group {group}: node {} has a lease in term {} for {left_ms} ms more, and node {} leads term {}",
                    earlier.id,
                    deposed.term(),
                    later.id,
                    leads.term()
                ),
            ));
        }
    }
    Ok(())
}

/// Checks the read lease in a receipt. Only a read in a keyspace with leases may have one, and then the leader
/// asked no other node.
pub fn is_true(receipt: &Receipt, keyspace: usize, write: bool) -> bool {
    let Some(lease) = receipt.read_lease else { return true };
    let asked = receipt.acks.required > 0 || receipt.acks.got > 0;
    has_lease_reads(keyspace) && !write && !asked && lease.left_ms > 0
}
