//! Backups and prunes that fail or pause at each of their operations.

use super::{
    memory::{Client, Fault, Memory},
    *,
};
use crate::{CheckOptions, ErrorKind, PruneOptions, PruneReport, markers::SILENCE_MS_MAX, store::Folder};

const FAILURES: [Fault; 3] = [Fault::Refused, Fault::Unanswered, Fault::Killed];

/// A repository with two backups, of which only the older has segment 1. Returns the newer backup.
async fn two_backups() -> (Memory, BackupId) {
    let memory = Memory::default();
    back_up(&memory.repository(), 1, &[1, 2]).await.expect("stored");
    let newer = back_up(&memory.repository(), 2, &[2, 3]).await.expect("stored").id;
    (memory, newer)
}

async fn keep_last(repository: &Repository) -> Result<PruneReport, Error> {
    repository.prune(&PruneOptions { keep_last: Some(1), ..PruneOptions::default() }, 0, &mut |_| {}).await
}

/// Checks that every listed backup is whole, and returns the number of their pieces.
async fn assert_all_whole(memory: &Memory) -> usize {
    let report = memory.repository().check(&CheckOptions::default(), &mut |_| {}).await.expect("checked");
    assert!(report.damaged.is_empty(), "{report:?}");
    report.pieces as usize
}

/// Checks that prunes remove all leftovers once their markers have expired.
async fn assert_recovers(memory: &Memory) {
    assert_all_whole(memory).await;
    memory.contents().now_ms += SILENCE_MS_MAX + 1;
    // The first prune does not count a backup whose marker was left behind.
    for _ in 0..2 {
        keep_last(&memory.repository()).await.expect("pruned");
    }
    assert_eq!(assert_all_whole(memory).await, memory.count(Folder::Pieces));
    assert_eq!((memory.count(Folder::Backups), memory.count(Folder::Running)), (1, 0));
}

/// Runs `first` until its client pauses, then all of `second`, then the rest of `first`. `None` if it never pauses.
async fn interleaved<A, B>(
    client: &Client,
    first: impl Future<Output = A>,
    second: impl Future<Output = B>,
) -> Option<(A, B)> {
    let mut first = std::pin::pin!(first);
    tokio::select! {
        _ = &mut first => return None,
        () = client.paused.notified() => {}
    }
    let second = second.await;
    client.resume.notify_one();
    Some((first.await, second))
}

#[tokio::test]
async fn a_backup_that_fails_at_any_step_leaves_all_backups_whole() {
    for fault in FAILURES {
        for step in 0.. {
            let (memory, earlier) = two_backups().await;
            let (repository, client) = memory.connect(Some((step, fault)));
            match back_up(&repository, 3, &[1, 4]).await {
                Ok(committed) => assert_whole(&memory.repository(), &committed.id, &[1, 4]).await,
                Err(error) if error.message.contains("may exist") => {}
                Err(error) => {
                    assert!(error.message.contains("was not stored"), "{error}");
                    assert_eq!(memory.count(Folder::Backups), 2);
                }
            }
            assert_whole(&memory.repository(), &earlier, &[2, 3]).await;
            assert_recovers(&memory).await;
            if !client.has_reached_fault() {
                assert!(step > 10);
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_prune_that_fails_at_any_step_leaves_all_listed_backups_whole() {
    for fault in FAILURES {
        for step in 0.. {
            let (memory, kept) = two_backups().await;
            let (repository, client) = memory.connect(Some((step, fault)));
            let result = keep_last(&repository).await;
            assert_whole(&memory.repository(), &kept, &[2, 3]).await;
            assert_recovers(&memory).await;
            if !client.has_reached_fault() {
                assert!(step > 10 && result.expect("pruned").pieces > 0);
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_read_that_fails_at_any_step_is_an_error_but_not_damage() {
    let (memory, id) = two_backups().await;
    for step in 0.. {
        let (repository, client) = memory.connect(Some((step, Fault::Refused)));
        let result = read(&repository, &id, &Identities::default()).await;
        if !client.has_reached_fault() {
            assert_eq!(result.expect("read"), expected(&[2, 3]));
            break;
        }
        assert_eq!(result.expect_err("failed").kind, ErrorKind::Unavailable);
    }
    for step in 0.. {
        let (repository, client) = memory.connect(Some((step, Fault::Refused)));
        let result = repository.check(&CheckOptions::default(), &mut |_| {}).await;
        assert_eq!((result.is_err(), memory.count(Folder::Damaged)), (client.has_reached_fault(), 0));
        if result.is_ok() {
            break;
        }
    }
}

#[tokio::test]
async fn a_prune_at_any_step_of_a_backup_spares_the_reused_pieces() {
    let mut reused_pruned_backup = false;
    for step in 0.. {
        let (memory, _) = two_backups().await;
        let ((slow, client), other) = (memory.connect(Some((step, Fault::Paused))), memory.repository());
        let ran = interleaved(&client, back_up(&slow, 3, &[1, 4]), keep_last(&other)).await;
        let Some((stored, pruned)) = ran else { break };
        let (stored, pruned) = (stored.expect("stored"), pruned.expect("pruned"));
        reused_pruned_backup |= stored.reused_segments == 1 && !pruned.running_backups.is_empty();
        assert_whole(&other, &stored.id, &[1, 4]).await;
        assert_recovers(&memory).await;
    }
    assert!(reused_pruned_backup);
}

#[tokio::test]
async fn a_backup_at_any_step_of_a_prune_stays_whole() {
    for step in 0.. {
        let (memory, _) = two_backups().await;
        let ((slow, client), other) = (memory.connect(Some((step, Fault::Paused))), memory.repository());
        let ran = interleaved(&client, keep_last(&slow), back_up(&other, 3, &[1, 4])).await;
        let Some((pruned, stored)) = ran else {
            assert!(step > 10);
            break;
        };
        pruned.expect("pruned");
        assert_whole(&other, &stored.expect("stored").id, &[1, 4]).await;
        assert_recovers(&memory).await;
    }
}

#[tokio::test]
async fn a_backup_that_was_taken_for_dead_is_whole_or_absent() {
    let mut conflicts = 0;
    for step in 0.. {
        let (memory, _) = two_backups().await;
        let ((slow, client), other) = (memory.connect(Some((step, Fault::Paused))), memory.repository());
        let late_prune = async {
            memory.contents().now_ms += SILENCE_MS_MAX + 1;
            keep_last(&other).await.expect("pruned");
        };
        match interleaved(&client, back_up(&slow, 3, &[1, 4]), late_prune).await {
            None => break,
            Some((Ok(stored), ())) => assert_whole(&other, &stored.id, &[1, 4]).await,
            Some((Err(error), ())) => {
                assert_eq!(error.kind, ErrorKind::Conflict);
                conflicts += 1;
            }
        }
        assert_ne!(memory.count(Folder::Backups), 0, "step {step}");
        assert_all_whole(&memory).await;
    }
    assert!(conflicts > 0);
}

#[tokio::test]
async fn prunes_exclude_each_other() {
    let (memory, _) = two_backups().await;
    let ((slow, client), other) = (memory.connect(Some((1, Fault::Paused))), memory.repository());
    let (first, second) = interleaved(&client, keep_last(&slow), keep_last(&other)).await.expect("paused");
    assert_eq!(second.expect_err("excluded").kind, ErrorKind::Conflict);
    assert_eq!(first.expect("pruned").removed.len(), 1);
}
