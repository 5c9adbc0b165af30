//! Timelines in a real directory, fed with events of the core.

use std::{fs, path::Path, sync::Arc, time::Duration};

use node::{NodeEvent, SpaceLevel};
use proptest::prelude::*;
use types::{GroupId, NodeId, Role};

use super::{Event, Excerpt, Kind, Recorder, Timeline, file::SLOT_BYTES, rings::*};
use crate::disk::{EVENTS_FILE, RealFiles};

/// One run of a node. Returns its whole timeline after the last save.
fn run(directory: &Path, work: impl FnOnce(&mut Recorder, &Timeline)) -> Excerpt {
    let (timeline, thread) = Timeline::open(Arc::new(RealFiles::open(directory).unwrap()), 1);
    work(&mut Recorder::new(timeline.clone(), NodeId(0), Duration::ZERO, Duration::MAX), &timeline);
    thread.join().unwrap();
    timeline.excerpt(0, u64::MAX)
}

fn of(excerpt: &Excerpt, kind: Kind) -> Vec<&Event> {
    excerpt.events.iter().filter(|event| event.kind == kind).collect()
}

fn elect(recorder: &mut Recorder, wall_ms: u64, group: u64, leader: u64) {
    let role = if leader == 0 { Role::Leader } else { Role::Follower };
    recorder.note(
        wall_ms,
        &NodeEvent::Role { group: GroupId(group), role, term: 1, leader: Some(NodeId(leader)) },
    );
}

#[test]
fn the_elections_of_a_thousand_shards_are_one_event_for_each_leader() {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), |recorder, _| {
        for group in 1..=1_000 {
            let keyspace = format!("k{}", group / 64);
            recorder.note(5, &NodeEvent::GroupStarted { group: GroupId(group), keyspace });
            elect(recorder, 10 * group, group, group % 4);
        }
    });
    let kept = run(directory.path(), |_, _| ());
    let [elected] = of(&kept, Kind::Elected)[..] else { panic!("{kept:?}") };
    let message = elected.message(0);
    assert!(message.starts_with("node 0 was elected leader of k0 (shards 4, 8, 12, "), "{message}");
    assert!(message.ends_with(", 56, 60) and others (250 times)"), "{message}");
    assert_eq!(elected.shards().last(), Some(("k3", Vec::from_iter((0..64).step_by(4)))));
    assert_eq!((elected.at_ms, elected.last_ms, of(&kept, Kind::Follows).len()), (40, 10_000, 3));
}

#[test]
fn endless_elections_replace_only_elections_and_the_loss_is_stated() {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), |recorder, _| {
        recorder.note(2, &NodeEvent::Room { room: SpaceLevel::Nothing, free_bytes: 0 });
        (1..=1_000).for_each(|round| elect(recorder, round * 10_000, 0, 0));
    });
    let kept = run(directory.path(), |_, timeline| {
        let recent = timeline.excerpt(9_000_000, 9_010_000);
        assert_eq!((recent.events.len(), recent.dropped.len()), (2, 0));
    });
    assert_eq!([Kind::DiskFull, Kind::Elected].map(|kind| of(&kept, kind).len()), [1, RING_SLOTS]);
    assert_eq!(
        kept.dropped,
        [DroppedEvents { topic: "elections".to_owned(), count: 744, until_ms: 7_450_000 }]
    );
}

#[test]
fn quick_changes_of_one_shard_keep_their_order() {
    let directory = tempfile::tempdir().unwrap();
    let kept = run(directory.path(), |recorder, _| {
        for (wall_ms, leader) in [(10, 1), (20, 2), (30, 1)] {
            (1..=1_000).for_each(|group| elect(recorder, wall_ms, group, leader));
        }
    });
    let followed = Vec::from_iter(of(&kept, Kind::Follows).iter().map(|event| (event.peer, event.count)));
    assert_eq!(followed, [1, 2, 1].map(|leader| (Some(leader), 1_000)));
}

#[test]
fn the_longest_event_is_saved() {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), |_, timeline| {
        for letter in ["a", "b", "c", "d"] {
            let event = Event::new(u64::MAX, Kind::Membership, "x".repeat(999)).about(NodeId(u64::MAX));
            timeline.add(event.in_shard(&letter.repeat(64), GroupId(127)));
        }
    });
    let kept = run(directory.path(), |_, _| ());
    assert!(matches!(of(&kept, Kind::Membership)[..], [Event { count: 4, has_more: true, .. }]), "{kept:?}");
}

#[test]
fn a_file_that_cannot_be_written_leaves_the_events_in_memory() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join(EVENTS_FILE)).unwrap();
    let kept = run(directory.path(), |recorder, _| elect(recorder, 2, 0, 0));
    assert!(kept.save_error.is_some() && of(&kept, Kind::Elected).len() == 1, "{kept:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn damage_loses_only_its_own_slots_and_is_stated_once(at in 0..20 * SLOT_BYTES, flip in 1..=255_u8, is_cut: bool) {
        let directory = tempfile::tempdir().unwrap();
        run(directory.path(), |recorder, _| (1..=20).for_each(|round| elect(recorder, round * 10_000, 0, 0)));
        let (path, offset) = (directory.path().join(EVENTS_FILE), RING_SLOTS * SLOT_BYTES + at);
        let mut bytes = fs::read(&path).unwrap();
        if is_cut { bytes.truncate(offset) } else { bytes[offset] ^= flip }
        fs::write(&path, bytes).unwrap();
        for _ in 0..2 {
            let kept = run(directory.path(), |_, _| ());
            let counts = [Kind::Elected, Kind::HistoryLost].map(|kind| of(&kept, kind).len());
            prop_assert_eq!(counts, [if is_cut { at / SLOT_BYTES } else { 19 }, 1]);
        }
    }
}

#[test]
fn the_repairs_of_a_file_are_one_event() {
    let directory = tempfile::tempdir().unwrap();
    let excerpt = run(directory.path(), |recorder, _| {
        for position in 0..3 {
            recorder.note(1_000, &NodeEvent::BlockRepaired { file: "seg".into(), position, from: NodeId(1) });
        }
    });
    let [event] = of(&excerpt, Kind::Damaged)[..] else { panic!("not one event") };
    assert_eq!((&*event.text, event.count), ("repaired a damaged block of seg from another replica", 3));
}
