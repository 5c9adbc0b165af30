//! The records of section kinds 20 to 29: provisional writes with their outcomes, reservations, the lists that wait for
//! an operator, and users. Fields are only ever added, and field numbers are never reused.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use crate::{Kind, Section, SectionBuilder, SectionError, redis_records::Functions};

/// Most records of a section of pending writes. Each write is a log entry of its own in a restore.
pub const PENDING_PER_SECTION: usize = 256;

/// Beginning of a shard's provisional writes and reservations.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ProvisionalStart {
    /// Upper bound for the indexes of log entries whose idempotency keys the shard had forgotten.
    #[prost(uint64, tag = "1")]
    pub forgotten_index: u64,
}

/// A writer of provisional writes.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Writer {
    /// The writer's random number.
    #[prost(uint64, tag = "1")]
    pub writer: u64,
    /// Number of its writes that the shard had decided.
    #[prost(uint64, tag = "2")]
    pub reconciled: u64,
}

/// The outcome of a provisional write, with its difference if it is listed.
#[derive(Clone, PartialEq, Message)]
pub struct Decision {
    /// The outcome in the format of `keyspace::provisional::SavedDecision`.
    #[prost(bytes = "vec", tag = "1")]
    pub body: Vec<u8>,
    /// Whether the write is on the list of differences.
    #[prost(bool, tag = "2")]
    pub is_listed: bool,
    /// Whether the write waits for an operator.
    #[prost(bool, tag = "3")]
    pub is_held: bool,
}

/// A part of a counter that was reserved for one node.
#[derive(Clone, PartialEq, Message)]
pub struct Reservation {
    /// Number of the record among the shard's reservations, from 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The counter.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The node.
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// The number of the node's disk.
    #[prost(uint64, tag = "4")]
    pub disk: u64,
    /// The amount before the pending spends.
    #[prost(uint64, tag = "5")]
    pub remaining: u64,
}

/// A provisional write without an outcome. The first three fields order the writes so that causes come first.
#[derive(Clone, PartialEq, Message)]
pub struct PendingWrite {
    /// The write's hybrid logical timestamp.
    #[prost(fixed64, tag = "1")]
    pub time: u64,
    /// The writer's random number.
    #[prost(uint64, tag = "2")]
    pub writer: u64,
    /// The write's number among the writer's.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// The write in the format of `keyspace::provisional::Write`.
    #[prost(bytes = "vec", tag = "4")]
    pub write: Vec<u8>,
}

/// End of a shard's provisional writes and reservations.
#[derive(Clone, PartialEq, Message)]
pub struct ProvisionalEnd {
    /// The disks whose pending writes were read, as in [`Reservation::disk`]. Other disks may have further spends.
    #[prost(uint64, repeated, tag = "1")]
    pub disks: Vec<u64>,
}

/// An item of a leaderless shard's list of superseded writes.
#[derive(Clone, PartialEq, Message)]
pub struct Superseded {
    /// The item in the format of `leaderless::SupersededRecord`.
    #[prost(bytes = "vec", tag = "1")]
    pub body: Vec<u8>,
}

/// An item of the list of lost writes.
#[derive(Clone, PartialEq, Message)]
pub struct LostWrite {
    /// The item's ID, which names its kind.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The other fields of the item, in the format of `node::lost_writes`.
    #[prost(bytes = "vec", tag = "2")]
    pub body: Vec<u8>,
}

/// The users of the Kafka API's own scheme.
#[derive(Clone, PartialEq, Message)]
pub struct KafkaUsers {
    /// The users in the format of `kafka::sasl::Users`, with a secret of zeros.
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
    /// Number of users.
    #[prost(uint64, tag = "2")]
    pub users: u64,
}

/// The cluster's users, roles, tokens and protections.
#[derive(Clone, PartialEq, Message)]
pub struct Access {
    /// The record in the format of `access::Record`, without its secret.
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
    /// Number of users.
    #[prost(uint64, tag = "2")]
    pub users: u64,
    /// Number of roles.
    #[prost(uint64, tag = "3")]
    pub roles: u64,
    /// Number of protections.
    #[prost(uint64, tag = "4")]
    pub protections: u64,
    /// Whether access control was enforced.
    #[prost(bool, tag = "5")]
    pub is_enforced: bool,
}

/// Totals of a shard's sections of kinds 20 to 26.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateCounts {
    /// Outcomes of provisional writes.
    pub outcomes: u64,
    /// Listed differences, held writes included.
    pub differences: u64,
    /// Writes that wait for an operator.
    pub held_writes: u64,
    /// Reservations.
    pub reservations: u64,
    /// Sum of the reservations before the pending spends.
    pub reserved: u64,
    /// Provisional writes without an outcome.
    pub pending_writes: u64,
    /// Superseded writes.
    pub superseded_writes: u64,
    /// Number of the last section's kind.
    last_kind: u32,
}

impl StateCounts {
    /// Adds the shard's next section of these kinds.
    ///
    /// # Errors
    /// If its records cannot be read, or it is out of order.
    pub fn add(&mut self, section: &Section) -> Result<(), String> {
        let kind = section.kind();
        let is_in_order = match kind {
            Kind::ProvisionalStart => self.last_kind == 0,
            Kind::Superseded => [0, kind as u32].contains(&self.last_kind),
            _ => self.is_open() && self.last_kind <= kind as u32,
        };
        if !is_in_order {
            return Err(format!("a section of kind {} is out of order", kind as u32));
        }
        self.last_kind = kind as u32;
        self.count(section).map_err(|error| error.to_string())
    }

    /// Whether the provisional writes have begun and not ended. A complete shard has their end.
    pub fn is_open(&self) -> bool {
        (Kind::ProvisionalStart as u32..Kind::ProvisionalEnd as u32).contains(&self.last_kind)
    }

    fn count(&mut self, section: &Section) -> Result<(), SectionError> {
        match section.kind() {
            Kind::ProvisionalStart => section.record().map(|ProvisionalStart { .. }| ()),
            Kind::Writers => each(section, |Writer { .. }| ()),
            Kind::Decisions => each(section, |decision: Decision| {
                self.outcomes += 1;
                self.differences += u64::from(decision.is_listed);
                self.held_writes += u64::from(decision.is_held);
            }),
            Kind::Reservations => each(section, |reservation: Reservation| {
                self.reservations += 1;
                self.reserved = self.reserved.saturating_add(reservation.remaining);
            }),
            Kind::Pending => each(section, |PendingWrite { .. }| self.pending_writes += 1),
            Kind::ProvisionalEnd => section.record().map(|ProvisionalEnd { .. }| ()),
            Kind::Superseded => each(section, |Superseded { .. }| self.superseded_writes += 1),
            _ => Ok(()),
        }
    }
}

/// Totals of the sections of the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterCounts {
    /// Items of the list of lost writes.
    pub lost_writes: u64,
    /// Users of the Kafka API's own scheme.
    pub kafka_users: u64,
    /// Functions of the Redis API.
    pub functions: u64,
    /// The cluster's users.
    pub users: u64,
    /// Roles.
    pub roles: u64,
    /// Protected keyspaces and streams.
    pub protections: u64,
    /// Whether access control was enforced.
    pub is_enforced: bool,
}

impl ClusterCounts {
    /// Adds a section of these kinds.
    ///
    /// # Errors
    /// If its records cannot be read.
    pub fn add(&mut self, section: &Section) -> Result<(), String> {
        let counted = match section.kind() {
            Kind::LostWrites => each(section, |LostWrite { .. }| self.lost_writes += 1),
            Kind::KafkaUsers => section.record().map(|KafkaUsers { users, .. }| self.kafka_users = users),
            Kind::Functions => section.record().map(|Functions { functions, .. }| self.functions = functions),
            Kind::Access => {
                section.record().map(|Access { users, roles, protections, is_enforced, .. }| {
                    *self = ClusterCounts { users, roles, protections, is_enforced, ..*self };
                })
            }
            _ => Ok(()),
        };
        counted.map_err(|error| error.to_string())
    }
}

/// The union of several nodes' pending writes of one shard.
#[derive(Clone, Debug, Default)]
pub struct PendingWrites {
    writes: BTreeMap<(u64, u64, u64), Vec<u8>>,
    reconciled: BTreeMap<u64, u64>,
    /// See [`ProvisionalEnd::disks`].
    pub disks: BTreeSet<u64>,
}

impl PendingWrites {
    /// Adds a section of pending writes or of writers, or their end. Other sections are ignored.
    ///
    /// # Errors
    /// If its records cannot be read.
    pub fn add(&mut self, section: &Section) -> Result<(), SectionError> {
        match section.kind() {
            Kind::Pending => each(section, |write| self.push(write)),
            Kind::ProvisionalEnd => each(section, |ProvisionalEnd { disks }| self.disks.extend(disks)),
            Kind::Writers => each(section, |Writer { writer, reconciled }| {
                self.reconciled.insert(writer, reconciled);
            }),
            _ => Ok(()),
        }
    }

    /// Adds a write.
    pub fn push(&mut self, PendingWrite { time, writer, number, write }: PendingWrite) {
        self.writes.insert((time, writer, number), write);
    }

    /// The writes that have no outcome according to the writers, causes first, and then their end.
    pub fn into_sections(self) -> Vec<Section> {
        let (mut sections, mut filling, mut records) = (Vec::new(), SectionBuilder::new(Kind::Pending), 0);
        for ((time, writer, number), write) in self.writes {
            if self.reconciled.get(&writer).is_some_and(|reconciled| *reconciled >= number) {
                continue;
            }
            sections.extend(filling.push(&PendingWrite { time, writer, number, write }));
            records += 1;
            if records % PENDING_PER_SECTION == 0 {
                sections.extend(filling.finish());
            }
        }
        sections.extend(filling.finish());
        let disks = self.disks.into_iter().collect();
        sections.push(Section::of(Kind::ProvisionalEnd, &ProvisionalEnd { disks }));
        sections
    }
}

fn each<M: Message + Default>(section: &Section, mut visit: impl FnMut(M)) -> Result<(), SectionError> {
    section.records().try_for_each(|record| record.map(&mut visit))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(time: u64, writer: u64, number: u64) -> Section {
        Section::of(Kind::Pending, &PendingWrite { time, writer, number, write: Vec::new() })
    }

    #[test]
    fn the_writes_of_all_nodes_appear_once_and_in_order_unless_they_are_decided() {
        let mut all = PendingWrites::default();
        let writers = Section::of(Kind::Writers, &Writer { writer: 7, reconciled: 1 });
        for section in [pending(9, 7, 2), pending(1, 7, 1), pending(5, 8, 1), writers, pending(9, 7, 2)] {
            all.add(&section).unwrap();
        }
        let [section, _end] = &all.into_sections()[..] else { panic!("two writes fill one section") };
        let times: Vec<u64> = section.records::<PendingWrite>().map(|write| write.unwrap().time).collect();
        assert_eq!(times, [5, 9]);
    }

    #[test]
    fn pending_writes_are_only_between_the_start_and_the_end() {
        let mut counts = StateCounts::default();
        assert!(counts.add(&pending(1, 7, 1)).is_err());
        counts.add(&Section::of(Kind::ProvisionalStart, &ProvisionalStart::default())).unwrap();
        counts.add(&pending(1, 7, 1)).unwrap();
        assert!(counts.is_open());
        counts.add(&Section::of(Kind::ProvisionalEnd, &ProvisionalEnd::default())).unwrap();
        assert!(counts.add(&pending(2, 7, 2)).is_err());
        assert_eq!((counts.pending_writes, counts.is_open()), (1, false));
    }
}
