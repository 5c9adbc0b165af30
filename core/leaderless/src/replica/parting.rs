//! Switches a replica to keeping large values in parts ([`crate::parts`]).

use super::Replica;
use crate::record::Record;

impl Replica {
    /// Keeps values with many members in parts from now on, so that the cost of a change depends on the members that
    /// it names. Allowed once all replicas run releases that do so, from cluster version 2 on. Repeated calls do
    /// nothing.
    pub fn keep_parts(&mut self) {
        let is_parted = |(record, _): &(Record, _)| matches!(record, Record::Parted);
        if !self.state.keeps_parts() && !self.unwritten.iter().any(is_parted) {
            self.log(Record::Parted, None);
        }
    }
}
