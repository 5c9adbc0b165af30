//! Tests of whole repositories, and the backups that they write.

mod backups;
mod faults;
mod manifests;
mod memory;
mod prunes;

use backup::{Kind, Section, Sections, preamble};

use crate::{BackupId, Error, Filter, Identities, Recipients, Repository, Selector, Summary, Writer};

/// An X25519 key pair that protects nothing.
const CLASSIC_IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const CLASSIC_RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
/// Size of a piece in tests, which holds two sections.
const PIECE_BYTES: usize = 120;
const DAY_MS: u64 = 86_400_000;

/// A section of 60 to 100 bytes. A repository does not look at kinds or records.
fn section(label: &str) -> Vec<u8> {
    Section::of_content(Kind::Rows, crate::names::sha256(label.as_bytes()).into_bytes()).encode()
}

fn batches(segment: u8) -> Vec<Vec<u8>> {
    (0..3).map(|number| section(&format!("batch {number} of {segment}"))).collect()
}

/// The sections of a backup with these segments.
fn expected(segments: &[u8]) -> Vec<Vec<u8>> {
    let mut sections = vec![section("start")];
    for &segment in segments {
        sections.push(section(&format!("segment {segment}")));
        sections.extend(batches(segment));
    }
    sections.push(section("end of the shard"));
    sections
}

/// Writes the sections of [`expected`], and reuses the segments that the repository has.
async fn fill(writer: &mut Writer, segments: &[u8]) -> Result<(), Error> {
    writer.section(&section("start")).await?;
    for &segment in segments {
        writer.section(&section(&format!("segment {segment}"))).await?;
        if writer.known_segments().contains(&[segment; 16]) {
            writer.reuse_segment([segment; 16]).await?;
            continue;
        }
        writer.begin_segment([segment; 16]).await?;
        for encoded in batches(segment) {
            writer.batches(&encoded).await?;
        }
    }
    writer.section(&section("end of the shard")).await
}

async fn back_up_with(
    repository: &Repository,
    day: u64,
    segments: &[u8],
    recipients: &Recipients,
    summary: Summary,
) -> Result<crate::Committed, Error> {
    let mut writer = repository.begin(day * DAY_MS, recipients.clone(), &preamble()).await?;
    if let Err(error) = fill(&mut writer, segments).await {
        writer.abort().await;
        return Err(error);
    }
    writer.commit(summary).await
}

async fn back_up(repository: &Repository, day: u64, segments: &[u8]) -> Result<crate::Committed, Error> {
    back_up_with(repository, day, segments, &Recipients::default(), Summary::default()).await
}

/// Reads a backup as a file, and returns the sections before its end.
async fn read(
    repository: &Repository,
    id: &BackupId,
    identities: &Identities,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut reader = repository
        .select(&Selector::Id(id.clone()), Filter::default(), 0)
        .await?
        .backup
        .reader(identities)?;
    let (mut file, mut sections) = (Sections::of_file(), Vec::new());
    while let Some(bytes) = reader.next().await? {
        file.push(&bytes);
        while let Some(found) = file.take().expect("a valid file") {
            sections.push(found.bytes.to_vec());
        }
    }
    file.finish().expect("a complete file");
    sections.pop();
    Ok(sections)
}

async fn assert_whole(repository: &Repository, id: &BackupId, segments: &[u8]) {
    let sections = read(repository, id, &Identities::default()).await.expect("a whole backup");
    assert_eq!(sections, expected(segments), "backup {id}");
}
