//! Backups in a directory: reuse, selection, damage and encryption.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use age::secrecy::ExposeSecret;
use tempfile::TempDir;

use super::*;
use crate::{CheckOptions, CheckReport, ErrorKind, Options, PruneOptions, is_encrypted, store::Folder};

fn directory() -> (TempDir, Repository) {
    let directory = TempDir::new().expect("a directory");
    let path = directory.path().join("repository");
    let options = Options { create: true, ..Options::default() };
    let opened = Repository::open(path.to_str().expect("UTF-8"), options).expect("created");
    (directory, Repository { piece_bytes: PIECE_BYTES, ..opened })
}

fn folder(directory: &TempDir, folder: Folder) -> PathBuf {
    directory.path().join("repository").join(folder.name())
}

fn files(directory: &TempDir, of: Folder) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder(directory, of)).expect("a folder");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

fn identities(directory: &TempDir, key: &str) -> Identities {
    let path = directory.path().join("key");
    fs::write(
        &path,
        format!("\u{feff}# a comment\r\n{key}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    )
    .expect("written");
    Identities::read(&path).expect("a key")
}

async fn check(repository: &Repository, is_quick: bool) -> CheckReport {
    repository.check(&CheckOptions { only: None, is_quick }, &mut |_| {}).await.expect("checked")
}

#[tokio::test]
async fn a_segment_is_stored_once_in_private_files() {
    let (directory, repository) = directory();
    let first = back_up(&repository, 1, &[1, 2]).await.expect("stored");
    let second = back_up(&repository, 2, &[1, 2, 3]).await.expect("stored");
    assert_eq!((first.new_segments, first.reused_segments, first.new_bytes), (2, 0, first.bytes));
    assert_eq!((second.new_segments, second.reused_segments), (1, 2));
    assert_whole(&repository, &first.id, &[1, 2]).await;
    assert_whole(&repository, &second.id, &[1, 2, 3]).await;
    let pieces = files(&directory, Folder::Pieces);
    let stored: u64 = pieces.iter().map(|path| path.metadata().expect("a file").len()).sum();
    assert_eq!(stored, first.new_bytes + second.new_bytes);
    let report = check(&repository, false).await;
    assert_eq!((report.backups, report.bytes, report.damaged.len()), (2, stored, 0));
    for path in
        [pieces, files(&directory, Folder::Backups), vec![folder(&directory, Folder::Pieces)]].concat()
    {
        assert_eq!(path.metadata().expect("present").permissions().mode() & 0o077, 0, "{}", path.display());
    }
    assert!(files(&directory, Folder::Running).is_empty());
}

#[tokio::test]
async fn a_rewind_withdraws_sections_and_half_a_segment() {
    let (_directory, repository) = directory();
    let mut writer = repository.begin(0, Recipients::default(), &preamble()).await.expect("begun");
    let mark = writer.mark();
    fill(&mut writer, &[7, 8]).await.expect("written");
    writer.begin_segment([1; 16]).await.expect("begun");
    writer.batches(&section("half")).await.expect("written");
    writer.rewind(&mark);
    fill(&mut writer, &[1]).await.expect("written");
    let committed = writer.commit(Summary::default()).await.expect("stored");
    assert_whole(&repository, &committed.id, &[1]).await;
}

#[tokio::test]
async fn a_backup_is_selected_by_time_and_never_replaced_by_an_older_backup() {
    let (directory, repository) = directory();
    let old = back_up(&repository, 1, &[]).await.expect("stored").id;
    let new = back_up(&repository, 3, &[]).await.expect("stored").id;
    let select = async |selector: Selector| {
        repository
            .select(&selector, Filter::default(), 4 * DAY_MS)
            .await
            .map(|found| found.backup.info().id)
            .map_err(|error| error.kind)
    };
    assert_eq!(select(Selector::Newest).await, Ok(new.clone()));
    assert_eq!(select(Selector::At(3 * DAY_MS)).await, Ok(new.clone()));
    assert_eq!(select(Selector::At(3 * DAY_MS - 1)).await, Ok(old));
    assert_eq!(select(Selector::At(DAY_MS - 1)).await, Err(ErrorKind::NotFound));
    fs::write(folder(&directory, Folder::Backups).join(format!("{new}.json")), "{").expect("written");
    assert_eq!(select(Selector::Newest).await, Err(ErrorKind::Damaged));
    let listing = repository.list().await.expect("listed");
    assert_eq!((listing.backups.len(), listing.unreadable.len()), (1, 1));
}

#[tokio::test]
async fn a_damaged_segment_is_reported_and_stored_again() {
    for damage in ["missing", "truncated", "checksum"] {
        let (directory, repository) = directory();
        let first = back_up(&repository, 1, &[1, 2]).await.expect("stored").id;
        // The first upload has batches of the first segment.
        let path = folder(&directory, Folder::Pieces).join(format!("{first}-0"));
        let mut bytes = fs::read(&path).expect("a piece");
        bytes[20] ^= 1;
        let damaged = match damage {
            "missing" => fs::remove_file(&path),
            "truncated" => fs::write(&path, &bytes[..10]),
            _ => fs::write(&path, &bytes),
        };
        damaged.expect("damaged");
        let error = read(&repository, &first, &Identities::default()).await.expect_err("damaged");
        assert!(error.kind == ErrorKind::Damaged && error.message.contains(damage), "{error}");
        if damage == "checksum" {
            assert!(check(&repository, true).await.damaged.is_empty());
            let report = check(&repository, false).await;
            assert!(report.is_recorded);
            assert_eq!(report.damaged[0].backups, [first]);
        }
        assert_eq!(files(&directory, Folder::Damaged).len(), usize::from(damage == "checksum"));
        let second = back_up(&repository, 2, &[1, 2]).await.expect("stored");
        assert_eq!((second.new_segments, second.reused_segments), (1, 1), "{damage}");
        assert_whole(&repository, &second.id, &[1, 2]).await;
        assert_eq!(check(&repository, true).await.damaged.len(), 1);
        let options = PruneOptions { keep_last: Some(1), ..PruneOptions::default() };
        repository.prune(&options, 0, &mut |_| {}).await.expect("pruned");
        assert!(check(&repository, false).await.damaged.is_empty());
        assert!(files(&directory, Folder::Damaged).is_empty());
    }
}

#[tokio::test]
async fn encrypted_backups_need_a_fitting_identity_and_share_only_with_the_same_recipients() {
    let (directory, repository) = directory();
    let [first, second] = [(); 2].map(|()| age::pq::Identity::generate());
    let [one, two] = [&first, &second].map(|identity| identity.to_public().to_string());
    let store = async |day: u64, texts: Vec<String>| {
        let recipients = Recipients::parse(&texts).expect("valid");
        back_up_with(&repository, day, &[1], &recipients, Summary::default()).await.expect("stored")
    };
    let both = store(1, vec![one.clone(), two.clone()]).await;
    assert_eq!(store(2, vec![two, one.clone()]).await.reused_segments, 1);
    assert_eq!(store(3, vec![one.clone()]).await.reused_segments, 0);
    let classic = store(4, vec![CLASSIC_RECIPIENT.to_owned()]).await;
    for path in files(&directory, Folder::Pieces) {
        assert!(is_encrypted(&fs::read(path).expect("a piece")));
    }
    assert_eq!(store(5, Vec::new()).await.reused_segments, 0);
    assert!(check(&repository, false).await.damaged.is_empty());

    let classic_key = identities(&directory, CLASSIC_IDENTITY);
    assert_eq!(read(&repository, &classic.id, &classic_key).await.expect("read"), expected(&[1]));
    for identity in [first, second] {
        let key = identities(&directory, identity.to_string().expose_secret());
        assert_eq!(read(&repository, &both.id, &key).await.expect("read"), expected(&[1]));
    }
    for wrong in [Identities::default(), classic_key] {
        assert_eq!(read(&repository, &both.id, &wrong).await.expect_err("no key").kind, ErrorKind::Key);
    }
    assert!(Recipients::parse(&[one, CLASSIC_RECIPIENT.to_owned()]).is_err());
    let secret = Recipients::parse(&[CLASSIC_IDENTITY.to_owned()]).err().expect("not a public key");
    assert!(!secret.message.contains(CLASSIC_IDENTITY));
}

#[tokio::test]
async fn a_prune_deletes_temporary_files_but_no_foreign_file() {
    let (directory, repository) = directory();
    let id = back_up(&repository, 1, &[1]).await.expect("stored").id;
    let [temporary, foreign] = [format!("{}-0.tmp", BackupId::new(0)), "notes".to_owned()]
        .map(|name| folder(&directory, Folder::Pieces).join(name));
    for path in [&temporary, &foreign] {
        fs::write(path, "text").expect("written");
    }
    repository.prune(&PruneOptions::default(), 0, &mut |_| {}).await.expect("pruned");
    assert_eq!((temporary.exists(), foreign.exists()), (false, true));
    assert_whole(&repository, &id, &[1]).await;
}

#[test]
fn only_a_backup_creates_a_repository() {
    let directory = TempDir::new().expect("a directory");
    let kind = |location: &str| Repository::open(location, Options::default()).err().map(|error| error.kind);
    assert_eq!(kind(directory.path().to_str().expect("UTF-8")), Some(ErrorKind::NotFound));
    assert_eq!(kind("gs://bucket"), Some(ErrorKind::Usage));
}
