//! Sets of marks in a leaderless keyspace, as its clients name them and read them.

use std::collections::BTreeSet;

use keyspace::{Item, Query};
use node::{Op, Options, Request};
use types::contract::Copies;
use values::{Body, Part, codec::decode_value};

use super::LeaderlessClients;

/// The keyspace of the sets.
pub(crate) const KEYSPACE: &str = "merged";
/// Number of sets.
pub(crate) const KEYS: u64 = 3;

/// The key of a set, and a member of the set.
pub type Mark = (u64, String);

/// Returns the part that contains all members. The sets have fewer members than fit on a page.
pub(crate) fn whole() -> Part {
    Part::Members { start: Vec::new(), limit: types::limits::RANGE_ITEMS_MAX }
}

/// Returns the members of a key's set from a list of keys. `None` if the list has other values than sets, or is not
/// in key order.
pub(crate) fn listed(items: &[Item], key: u64) -> Option<BTreeSet<String>> {
    let sorted = items.is_sorted_by(|one, other| one.key < other.key);
    let Some(item) = items.iter().find(|item| item.key == name(key)) else {
        return sorted.then(BTreeSet::new);
    };
    let value = decode_value(&item.row.value).ok().filter(|_| sorted)?;
    let Body::Set(set) = value.body() else { return None };
    Some(set.members_from(b"").map(|member| String::from_utf8_lossy(member).into_owned()).collect())
}

/// Returns the key of a set.
pub(crate) fn name(key: u64) -> Vec<u8> {
    format!("s{key}").into_bytes()
}

impl LeaderlessClients {
    /// Returns a quorum read of each set that has marks on a quorum, with those marks that no client has removed.
    pub(crate) fn quorum_reads(&self) -> impl Iterator<Item = (Request, Vec<String>)> {
        (0..KEYS).filter_map(|key| {
            let kept = self.on_quorum.difference(&self.doomed).filter(|mark| mark.0 == key);
            let due: Vec<String> = kept.map(|mark| mark.1.clone()).collect();
            let read = Request::new(KEYSPACE, Op::Query(Query::Value { key: name(key), part: whole() }));
            let options = Options { copies: Some(Copies::Quorum), ..Options::default() };
            (!due.is_empty()).then_some((Request { options, ..read }, due))
        })
    }
}
