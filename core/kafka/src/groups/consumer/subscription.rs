//! Subscriptions by name and by regular expression.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stream::Stream;

use crate::{Failure, Pattern, Topics, groups::limits::PATTERNS_MAX, pattern::invalid};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Subscription {
    pub(super) names: BTreeSet<String>,
    pub(super) pattern: Option<String>,
}

/// The compiled regular expressions of a group.
#[derive(Debug, Default)]
pub(super) struct Patterns(BTreeMap<String, Pattern>);

impl Patterns {
    /// Compiles a member's expression, and forgets those that are not among the expressions of the `others`.
    pub(super) fn admit(&mut self, pattern: &str, others: &BTreeSet<&str>) -> Result<(), Failure> {
        self.0.retain(|known, _| known == pattern || others.contains(known.as_str()));
        if others.len() >= PATTERNS_MAX && !others.contains(pattern) {
            return Err(invalid(format!("the group already has {PATTERNS_MAX} different expressions")));
        }
        self.compiled(pattern).map(|_| ())
    }

    fn compiled(&mut self, pattern: &str) -> Result<&Pattern, Failure> {
        if !self.0.contains_key(pattern) {
            self.0.insert(pattern.to_owned(), Pattern::new(pattern)?);
        }
        Ok(&self.0[pattern])
    }

    /// The existing topics of a subscription. An expression must match the whole name.
    pub(super) fn resolve<'a>(&mut self, subscription: &Subscription, topics: &'a Topics) -> Vec<&'a Stream> {
        let Some(Ok(automaton)) = subscription.pattern.as_ref().map(|pattern| self.compiled(pattern)) else {
            return subscription.names.iter().filter_map(|name| topics.get(name)).collect();
        };
        topics
            .iter()
            .filter(|topic| subscription.names.contains(&topic.name) || automaton.matches(&topic.name))
            .collect()
    }
}
