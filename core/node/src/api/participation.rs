//! A node's standing among the members.

/// Whether a node takes part in elections and in replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Participation {
    /// The node votes and replicates.
    #[default]
    Member,
    /// The node has no data, and waits until all other members report that they are new too.
    Waiting,
    /// A peer refused the node's disk, so the node serves nothing from that disk either.
    Refused,
}
