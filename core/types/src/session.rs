//! Session tokens: a record of the writes that a client has seen, so that a causal read on any node includes all of
//! them.
//!
//! Guarantee G-SESSION: a causal read is served from a state that contains everything that its session's token
//! names.
//!
//! A token has, for each group, the highest log index whose effect the session may have seen (Terry et al. 1994,
//! "Session guarantees for weakly consistent replicated data"; one number per group is enough since a group's log
//! is one order). Joining two tokens takes the greater number of each group, so clients can pass tokens on: a
//! reader with a token sees at least everything that the token's creator had seen.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use smallvec::SmallVec;

use crate::{ErrorCode, GroupId, Hlc, Problem, clock::VersionVector, limits::GROUPS_MAX};

/// Most groups in one token: all that a cluster can have.
pub const SESSION_GROUPS_MAX: usize = GROUPS_MAX as usize + 1;
/// Most groups in the text of a token. A client that joins tokens also collects the groups of deleted keyspaces, which
/// a node removes when the token arrives.
const TEXT_GROUPS_MAX: usize = 16 * SESSION_GROUPS_MAX;

/// Log indexes in ascending order of their groups. A request copies its token several times, and most tokens name one
/// group, which then needs no allocation.
type Indexes = SmallVec<(GroupId, u64), 1>;

/// A session token. Its text form has `group:index` pairs in ascending order of groups. Then follow `;group=vector`
/// for each leaderless group, in ascending order, and the timestamp after an `@`, as in
/// `64:1045,128:77;192=5:2,9:1@1763990000123.00007`. It is empty for a session that has seen nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionToken {
    seen: Indexes,
    vectors: BTreeMap<GroupId, VersionVector>,
    hlc: Hlc,
}

impl SessionToken {
    /// The seen index of a group; 0 if there is none.
    pub fn seen(&self, group: GroupId) -> u64 {
        self.position(group).map_or(0, |at| self.seen[at].1)
    }

    /// The position of a group's index, or the position at which it belongs.
    fn position(&self, group: GroupId) -> Result<usize, usize> {
        self.seen.binary_search_by_key(&group, |(group, _)| *group)
    }

    /// The seen changes of a leaderless group.
    pub fn vector(&self, group: GroupId) -> VersionVector {
        self.vectors.get(&group).cloned().unwrap_or_default()
    }

    /// Leaderless groups and provisional logs with their seen changes, in ascending order.
    pub fn vectors(&self) -> impl Iterator<Item = (GroupId, &VersionVector)> {
        self.vectors.iter().map(|(group, seen)| (*group, seen))
    }

    /// Adds seen changes of a leaderless group.
    pub fn see_vector(&mut self, group: GroupId, seen: &VersionVector) {
        let known = self.vectors.entry(group).or_default();
        if known.join(seen).is_err() {
            known.clone_from(seen);
        }
        if known.is_empty() {
            self.vectors.remove(&group);
        }
    }

    /// The greatest timestamp of the session's responses; [`Hlc::ZERO`] if there is none.
    pub fn hlc(&self) -> Hlc {
        self.hlc
    }

    /// Adds the timestamp of a response.
    pub fn see_hlc(&mut self, hlc: Hlc) {
        self.hlc = self.hlc.max(hlc);
    }

    /// Replaces the timestamp.
    pub fn set_hlc(&mut self, hlc: Hlc) {
        self.hlc = hlc;
    }

    /// Lowers a group's index to `index` if it is greater. Index 0 removes the group.
    pub fn lower(&mut self, group: GroupId, index: u64) {
        match self.position(group) {
            Ok(at) if index == 0 => drop(self.seen.remove(at)),
            Ok(at) => self.seen[at].1 = self.seen[at].1.min(index),
            Err(_) => {}
        }
    }

    /// Adds a seen index. Returns whether the token changed.
    pub fn see(&mut self, group: GroupId, index: u64) -> bool {
        match self.position(group) {
            Ok(at) if index > self.seen[at].1 => self.seen[at].1 = index,
            Err(at) if index > 0 => self.seen.insert(at, (group, index)),
            _ => return false,
        }
        true
    }

    /// Adds everything that another session has seen.
    pub fn join(&mut self, other: &SessionToken) {
        for (group, index) in other.iter() {
            self.see(group, index);
        }
        for (group, seen) in &other.vectors {
            self.see_vector(*group, seen);
        }
        self.see_hlc(other.hlc);
    }

    /// Whether this session has seen every write that another session has seen. Provisional writes do not count.
    pub fn covers(&self, other: &SessionToken) -> bool {
        let has_vector = |(group, seen): (GroupId, &VersionVector)| {
            group.provisional_log_of().is_some() || self.vectors.get(&group).is_some_and(|own| seen <= own)
        };
        other.iter().all(|(group, index)| index <= self.seen(group)) && other.vectors().all(has_vector)
    }

    /// The token without one group.
    pub fn without(mut self, group: GroupId) -> SessionToken {
        self.seen.retain(|(own, _)| *own != group);
        self.vectors.remove(&group);
        self
    }

    /// Keeps only the groups for which `keep` holds, and their provisional logs.
    pub fn retain(&mut self, keep: impl Fn(GroupId) -> bool) {
        self.seen.retain(|(group, _)| keep(*group));
        self.vectors.retain(|group, _| keep(group.provisional_log_of().unwrap_or(*group)));
    }

    /// Number of groups and provisional logs that the token names.
    pub fn groups(&self) -> usize {
        self.seen.len() + self.vectors.len()
    }

    /// Groups with their seen indexes, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, u64)> + '_ {
        self.seen.iter().copied()
    }

    /// Whether the session has seen nothing.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty() && self.vectors.is_empty() && self.hlc == Hlc::ZERO
    }

    /// Checks that the token can be sent.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` with more than [`SESSION_GROUPS_MAX`] groups.
    pub fn validate(&self) -> Result<(), Problem> {
        let groups = self.groups();
        if groups <= SESSION_GROUPS_MAX {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("the session token names {groups} groups, more than {SESSION_GROUPS_MAX}"),
            "use a session for fewer keyspaces",
        ))
    }
}

impl FromIterator<(GroupId, u64)> for SessionToken {
    fn from_iter<I: IntoIterator<Item = (GroupId, u64)>>(seen: I) -> SessionToken {
        let (mut token, mut seen) = (SessionToken::default(), Indexes::from_iter(seen));
        // In any other order, the insertions could take quadratic time.
        seen.sort_unstable();
        for (group, index) in seen {
            token.see(group, index);
        }
        token
    }
}

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (group, index)) in self.iter().enumerate() {
            let comma = if number == 0 { "" } else { "," };
            write!(f, "{comma}{group}:{index}")?;
        }
        for (group, seen) in &self.vectors {
            write!(f, ";{group}={seen}")?;
        }
        if self.hlc == Hlc::ZERO { Ok(()) } else { write!(f, "@{}", self.hlc) }
    }
}

/// Error for text that is not a session token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a session token has at most {TEXT_GROUPS_MAX} group:index pairs in ascending order of groups, and an \
     optional timestamp, as in 64:1045,128:77@1763990000123.00007"
)]
pub struct SessionTokenError;

impl FromStr for SessionToken {
    type Err = SessionTokenError;

    fn from_str(text: &str) -> Result<SessionToken, SessionTokenError> {
        let mut seen = Indexes::new();
        let (pairs, hlc) = match text.split_once('@') {
            Some((pairs, hlc)) => (pairs, hlc.parse().map_err(|_| SessionTokenError)?),
            None => (text, Hlc::ZERO),
        };
        if text.contains('@') && hlc == Hlc::ZERO {
            return Err(SessionTokenError);
        }
        let mut parts = pairs.split(';');
        let pairs = parts.next().unwrap_or_default();
        for pair in pairs.split(',').filter(|_| !pairs.is_empty()) {
            let (group, index) = pair.split_once(':').ok_or(SessionTokenError)?;
            let (group, index) = (number(group)?, number(index)?);
            let rises = seen.last().is_none_or(|(last, _)| last.0 < group);
            if !rises || seen.len() == TEXT_GROUPS_MAX {
                return Err(SessionTokenError);
            }
            seen.push((GroupId(group), index));
        }
        let mut vectors = BTreeMap::new();
        for part in parts {
            let (group, vector) = part.split_once('=').ok_or(SessionTokenError)?;
            let (group, vector) = (number(group)?, vector.parse::<VersionVector>());
            let vector = vector.ok().filter(|vector| !vector.is_empty()).ok_or(SessionTokenError)?;
            let rises = vectors.last_key_value().is_none_or(|(last, _): (&GroupId, _)| last.0 < group);
            if !rises || seen.len() + vectors.len() == TEXT_GROUPS_MAX {
                return Err(SessionTokenError);
            }
            vectors.insert(GroupId(group), vector);
        }
        Ok(SessionToken { seen, vectors, hlc })
    }
}

/// A number above 0 in its only valid form, so that a session has only one text.
fn number(text: &str) -> Result<u64, SessionTokenError> {
    let canonical = !text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit());
    if canonical { text.parse().map_err(|_| SessionTokenError) } else { Err(SessionTokenError) }
}

impl Serialize for SessionToken {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SessionToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SessionToken, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_its_text() {
        let good = [
            "",
            "64:1",
            "1:18446744073709551615,64:1045,128:77",
            "@1763990000123.00007",
            "64:1,128:2@1763990000123.00007",
            ";192=5:2,9:1",
            "64:1;128=7:1;192=5:2,9:1@1763990000123.00007",
        ];
        for text in good {
            assert_eq!(text.parse::<SessionToken>().expect("it is one").to_string(), text);
        }
        let bad = [
            ",",
            "64",
            "64:",
            ":1",
            "64:0",
            "0:1",
            "64:01",
            "64:1,",
            "64:1,64:2",
            "128:1,64:1",
            "64:-1",
            "64:+1",
            "64:1 ",
            "a:1",
            "64:18446744073709551616",
            "64:1@",
            "64:1@0.00000",
            "64:1@17.7",
            "64:1,@1763990000123.00007",
            "64:1;",
            ";64",
            ";64=",
            ";64=1:0",
            ";128=1:1;64=1:1",
        ];
        for text in bad {
            assert!(text.parse::<SessionToken>().is_err(), "{text:?}");
        }
        let long: Vec<String> = (1..=TEXT_GROUPS_MAX + 1).map(|group| format!("{group}:1")).collect();
        assert!(long[1..].join(",").parse::<SessionToken>().is_ok());
        assert!(long.join(",").parse::<SessionToken>().is_err());
    }

    #[test]
    fn joining_takes_the_greater_of_each() {
        let mut one: SessionToken = "1:5,3:7".parse().unwrap();
        one.join(&"1:4,2:9,3:8".parse().unwrap());
        assert_eq!(one.to_string(), "1:5,2:9,3:8");
        assert!(!one.see(GroupId(2), 9) && !one.see(GroupId(4), 0));
        assert_eq!((one.seen(GroupId(2)), one.seen(GroupId(4))), (9, 0));
        one.join(&"@1000.00007".parse().unwrap());
        one.join(&"3:1@1000.00006".parse().unwrap());
        assert_eq!(one.clone().without(GroupId(2)).to_string(), "1:5,3:8@1000.00007");
    }
}
