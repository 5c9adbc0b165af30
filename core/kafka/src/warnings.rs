//! The warnings of `quorate status` about facts that Kafka's clients cannot see.

use std::collections::BTreeMap;

use stream::{Overview, RuleLimits};

use crate::{
    Topics,
    settings::{MESSAGE_BYTES, without_effect},
};

/// Most topics that a warning names.
const NAMED_MAX: usize = 5;
/// Number of producers, or of groups, that suggests a leak in a client.
const CROWD: u64 = 1_000_000;

/// The accepted settings that do not take effect, and the limits that are nearly reached.
pub fn topic_warnings(topics: &Topics, limits: RuleLimits) -> Vec<String> {
    let (mut oversized, mut ignored) = (Vec::new(), BTreeMap::<&str, Vec<&str>>::new());
    let (mut count, mut partitions) = (0, 0);
    for topic in topics.iter() {
        let contract = &topic.contract;
        if contract.message_bytes_max() > limits.batch_bytes {
            oversized.push(topic.name.as_str());
        }
        without_effect(contract).for_each(|setting| ignored.entry(setting).or_default().push(&topic.name));
        (count, partitions) = (count + 1, partitions + u64::from(contract.partitions));
    }
    let mut warnings = Vec::new();
    if !oversized.is_empty() {
        warnings.push(format!(
            "{MESSAGE_BYTES} of {} exceeds the server's limit, so batches above {} bytes are refused; \
             send smaller records, and lower the setting",
            named(&oversized),
            limits.batch_bytes
        ));
    }
    warnings.extend(
        ignored.iter().map(|(setting, names)| {
            format!("{setting} of {} has no effect; delete the setting", named(names))
        }),
    );
    for (noun, used, limit) in
        [("topics", count, limits.streams), ("partitions", partitions, limits.partitions)]
    {
        if used * 10 >= limit * 9 {
            warnings
                .push(format!("the Kafka API has {used} of at most {limit} {noun}; delete unused topics"));
        }
    }
    warnings
}

/// The kinds of clients' state of which the keyspace has unusually much.
pub fn crowd_warnings(overview: &Overview) -> Vec<String> {
    let counts = [("producers", overview.producers), ("consumer groups", overview.groups)];
    let warning = |(noun, count)| {
        format!(
            "the Kafka API remembers {count} {noun}, which take disk space until they expire; find the program that \
             keeps creating them"
        )
    };
    counts.into_iter().filter(|(_, count)| *count >= CROWD).map(warning).collect()
}

fn named(topics: &[&str]) -> String {
    match topics.len() {
        1 => format!("topic {}", topics[0]),
        count if count <= NAMED_MAX => format!("topics {}", topics.join(", ")),
        count => format!("topics {} and {} more", topics[..NAMED_MAX].join(", "), count - NAMED_MAX),
    }
}

#[cfg(test)]
mod tests {
    use stream::{Contract, RuleSet, Stream};

    use super::*;

    #[test]
    fn warnings_are_short_and_precede_the_limits() {
        let hints = [("preallocate", "true"), ("compression.type", "producer"), ("flush.ms", "5")];
        let hints = hints.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let contract = Contract { partitions: 1_000, hints, ..Contract::default() };
        let topic = |id: u64| Stream { name: id.to_string(), id, version: 1, contract: contract.clone() };
        assert_eq!(
            topic_warnings(&Topics::new(0, 1, (10..70).map(topic).collect()), RuleSet::Third.limits()),
            [
                "preallocate of topics 10, 11, 12, 13, 14 and 55 more has no effect; delete the setting",
                "the Kafka API has 60000 of at most 65536 partitions; delete unused topics",
            ]
        );
        assert_eq!(
            crowd_warnings(&Overview { producers: CROWD, groups: CROWD - 1, ..Overview::default() }).len(),
            1
        );
    }
}
