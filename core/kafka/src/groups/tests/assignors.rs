//! Properties of the targets that the assignors compute.

use fastrand::Rng;

use super::*;

/// Lets a member join, and returns the targets of all members.
fn add(broker: &mut Broker, member: usize, assignor: &str, names: &[&str]) -> Vec<Parts> {
    let request = ConsumerGroupHeartbeatRequest {
        server_assignor: Some(assignor.into()),
        subscribed_topic_names: Some(names.iter().map(ToString::to_string).collect()),
        ..beat(&member.to_string(), 0, &Parts::new())
    };
    broker.send(1, Request::Consumer(request));
    let members = broker.group.describe_consumer(&broker.topics).unwrap().members.into_iter();
    let targets = members.map(|member| member.target_assignment.topic_partitions.into_iter());
    targets
        .map(|topics| topics.flat_map(|topic| parts_of(topic.topic_id, topic.partitions)).collect())
        .collect()
}

#[test]
fn uniform_is_complete_balanced_and_sticky() {
    for seed in 0..100 {
        let (mut rng, equal) = (Rng::with_seed(seed), seed % 2 == 0);
        let partitions = [(); 3].map(|()| rng.u8(..12));
        let (mut broker, mut subscriptions, mut before) = (Broker::new(partitions), Vec::new(), Vec::new());
        for member in 0..7 {
            subscriptions.push(NAMES.into_iter().filter(|_| equal || rng.bool()).collect::<Vec<_>>());
            let targets = add(&mut broker, member, "uniform", &subscriptions[member]);
            for part in all_parts(partitions) {
                let subscribes =
                    |member: &usize| subscriptions[*member].contains(&NAMES[usize::from(part.0 - 1)]);
                let least = (0..=member).filter(subscribes).map(|member| targets[member].len()).min();
                let owners: Vec<_> = (0..=member).filter(|member| targets[*member].contains(&part)).collect();
                assert_eq!(owners.len(), usize::from(least.is_some()), "seed {seed}");
                let fits = |owner| subscribes(owner) && Some(targets[*owner].len() - 1) <= least;
                assert!(owners.iter().all(fits), "seed {seed}");
            }
            if equal {
                assert!(
                    targets.iter().zip(&before).all(|(now, before)| now.is_subset(before)),
                    "seed {seed}"
                );
                assert_eq!(targets[member].len(), all_parts(partitions).len() / (member + 1), "seed {seed}");
            }
            before = targets;
        }
    }
}

#[test]
fn range_gives_equal_indexes_to_one_member() {
    let mut broker = Broker::new([3, 1, 3]);
    add(&mut broker, 0, "range", &["a", "b"]);
    let expected = [Parts::from([(1, 0), (1, 1), (3, 0), (3, 1)]), [(1, 2), (2, 0), (3, 2)].into()];
    assert_eq!(add(&mut broker, 1, "range", &NAMES), expected);
}
