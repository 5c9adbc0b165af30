//! Subscriptions by name and by regular expression.

use std::collections::{BTreeMap, BTreeSet};

use regex_automata::{
    Anchored, Input, MatchKind,
    dfa::{Automaton, StartKind, dense},
    nfa::thompson,
    util::syntax,
};
use serde::{Deserialize, Serialize};
use stream::Stream;

use crate::{
    Code, Failure, Topics,
    groups::limits::{AUTOMATON_BYTES_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Subscription {
    pub(super) names: BTreeSet<String>,
    pub(super) pattern: Option<String>,
}

/// The compiled regular expressions of a group. Matching takes linear time.
#[derive(Debug, Default)]
pub(super) struct Patterns(BTreeMap<String, dense::DFA<Vec<u32>>>);

impl Patterns {
    /// Compiles a member's expression, and forgets those that are not among the expressions of the `others`.
    pub(super) fn admit(&mut self, pattern: &str, others: &BTreeSet<&str>) -> Result<(), Failure> {
        self.0.retain(|known, _| known == pattern || others.contains(known.as_str()));
        if others.len() >= PATTERNS_MAX && !others.contains(pattern) {
            return Err(invalid(&format!("the group already has {PATTERNS_MAX} different expressions")));
        }
        self.compiled(pattern).map(|_| ())
    }

    fn compiled(&mut self, pattern: &str) -> Result<&dense::DFA<Vec<u32>>, Failure> {
        if !self.0.contains_key(pattern) {
            self.0.insert(pattern.to_owned(), compile(pattern)?);
        }
        Ok(&self.0[pattern])
    }

    /// The existing topics of a subscription. An expression must match the whole name.
    pub(super) fn resolve<'a>(&mut self, subscription: &Subscription, topics: &'a Topics) -> Vec<&'a Stream> {
        let Some(Ok(automaton)) = subscription.pattern.as_ref().map(|pattern| self.compiled(pattern)) else {
            return subscription.names.iter().filter_map(|name| topics.get(name)).collect();
        };
        let matches = |name: &str| {
            let longest = automaton.try_search_fwd(&Input::new(name).anchored(Anchored::Yes));
            matches!(longest, Ok(Some(end)) if end.offset() == name.len())
        };
        topics
            .iter()
            .filter(|topic| subscription.names.contains(&topic.name) || matches(&topic.name))
            .collect()
    }
}

/// Names of topics are ASCII, so the automaton needs no Unicode tables.
fn compile(pattern: &str) -> Result<dense::DFA<Vec<u32>>, Failure> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(invalid(&format!("it has more than {PATTERN_BYTES_MAX} bytes")));
    }
    let limit = Some(AUTOMATON_BYTES_MAX);
    let parsed = syntax::parse_with(pattern, &syntax::Config::new().unicode(false).utf8(false))
        .map_err(|error| invalid(&error.to_string()))?;
    let config = thompson::Config::new().utf8(false).which_captures(thompson::WhichCaptures::None);
    let nfa = thompson::Compiler::new().configure(config.nfa_size_limit(limit)).build_from_hir(&parsed);
    let config = dense::Config::new().match_kind(MatchKind::All).start_kind(StartKind::Anchored);
    dense::Builder::new()
        .configure(config.dfa_size_limit(limit).determinize_size_limit(limit))
        .build_from_nfa(&nfa.map_err(|error| invalid(&error.to_string()))?)
        .map_err(|error| invalid(&error.to_string()))
}

fn invalid(reason: &str) -> Failure {
    Code::INVALID_REGULAR_EXPRESSION
        .because(format!("the subscription was not applied; change its regular expression: {reason}"))
}
