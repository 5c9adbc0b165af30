//! Session tokens: a record of the writes that a client has seen, so that a causal read at any node includes all of
//! them.

use std::{collections::BTreeMap, fmt, str::FromStr};

/// A session token: a record of everything that a client has seen. It follows every response, and is sent with
/// every request. Pass its text on with your own messages, for example in a header: a client that
/// [joins](crate::Client::join_session) it sees at least everything that you saw.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// Highest seen index of each group with a leader.
    seen: BTreeMap<u64, u64>,
    /// Seen changes of each leaderless group, by replica.
    vectors: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// The greatest timestamp: milliseconds and counter.
    hlc: (u64, u32),
}

/// Error for text that is not a session token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a session token; use the text of a `Session`, or the header `Quorate-Session`")]
pub struct SessionError;

impl Session {
    /// Adds everything that another session has seen.
    pub fn join(&mut self, other: &Session) {
        join(&mut self.seen, &other.seen);
        for (group, vector) in &other.vectors {
            join(self.vectors.entry(*group).or_default(), vector);
        }
        self.hlc = self.hlc.max(other.hlc);
    }

    /// Takes the token of the response to a request that had the token `sent`. The response's token replaces the parts
    /// that no other response has changed meanwhile, so the session loses whatever the node has dropped: deleted
    /// keyspaces, and positions of another cluster. A token without groups is about the cluster, and replaces nothing.
    pub(crate) fn follow(&mut self, sent: &Session, received: &Session) {
        if !(received.seen.is_empty() && received.vectors.is_empty()) {
            self.seen.retain(|group, index| sent.seen.get(group) != Some(index));
            self.vectors.retain(|group, vector| sent.vectors.get(group) != Some(vector));
            if self.hlc == sent.hlc {
                self.hlc = (0, 0);
            }
        }
        self.join(received);
    }

    /// The session with the timestamp and the entries of `changes`, where an empty entry is a removal.
    pub(crate) fn changed(mut self, changes: Session) -> Session {
        self.seen.extend(changes.seen);
        self.seen.retain(|_, index| *index > 0);
        self.vectors.extend(changes.vectors);
        self.vectors.retain(|_, vector| !vector.is_empty());
        Session { hlc: changes.hlc, ..self }
    }

    /// Whether the session has seen nothing.
    pub fn is_empty(&self) -> bool {
        *self == Session::default()
    }
}

fn join(seen: &mut BTreeMap<u64, u64>, other: &BTreeMap<u64, u64>) {
    for (of, index) in other {
        let known = seen.entry(*of).or_default();
        *known = (*known).max(*index);
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = |seen: &BTreeMap<u64, u64>| {
            seen.iter().map(|(of, index)| format!("{of}:{index}")).collect::<Vec<_>>().join(",")
        };
        f.write_str(&pairs(&self.seen))?;
        for (group, vector) in &self.vectors {
            write!(f, ";{group}={}", pairs(vector))?;
        }
        let (wall_ms, counter) = self.hlc;
        if self.hlc == (0, 0) { Ok(()) } else { write!(f, "@{wall_ms}.{counter:05}") }
    }
}

impl FromStr for Session {
    type Err = SessionError;

    fn from_str(text: &str) -> Result<Session, SessionError> {
        let (groups, hlc) = text.split_once('@').unwrap_or((text, "0.0"));
        let (wall_ms, counter) = hlc.split_once('.').ok_or(SessionError)?;
        let hlc = (number(wall_ms)?, counter.parse().map_err(|_| SessionError)?);
        let mut parts = groups.split(';');
        let seen = pairs(parts.next().unwrap_or_default())?;
        let vectors = parts.map(|part| {
            let (group, vector) = part.split_once('=').ok_or(SessionError)?;
            Ok((number(group)?, pairs(vector)?))
        });
        Ok(Session { seen, vectors: vectors.collect::<Result<_, _>>()?, hlc })
    }
}

fn pairs(text: &str) -> Result<BTreeMap<u64, u64>, SessionError> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            pair.split_once(':').ok_or(SessionError).and_then(|(of, index)| Ok((number(of)?, number(index)?)))
        })
        .collect()
}

fn number(text: &str) -> Result<u64, SessionError> {
    text.parse().map_err(|_| SessionError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_loses_what_the_node_dropped_and_keeps_what_it_learnt_meanwhile() {
        let parse = |text: &str| text.parse::<Session>().expect("it is a token");
        let sent = parse("64:5000000,128:3,192:9;256=7:1@9000.00000");
        let mut session = sent.clone();
        session.follow(&sent, &parse("@1000.00000"));
        assert_eq!(session, sent);
        session.join(&parse("128:8,320:1"));
        session.follow(&sent, &parse("64:12,128:4@1000.00001"));
        assert_eq!(session.to_string(), "64:12,128:8,320:1@1000.00001");
    }
}
