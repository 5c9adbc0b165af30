//! One pass over the selected database: it finds the keys that differ, and either corrects or names them.

use bytes::Bytes;
use cli_support::failure::Failure;
use types::limits::KEY_BYTES_MAX;

use super::{
    CLOCKS_DIFFER_MS_MAX, Migration, field_deadlines,
    old_values::OldValue,
    server::{Server, Words, all_words, error, parsed, tuple, words},
    streams,
    values::{self, KeyStart, ReadError, are_equal},
};

/// Keys in a step of `SCAN`.
const SCAN_COUNT: &str = "256";
/// Size at which collected writes are sent.
const WRITES_BYTES: usize = 4 * 1024 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    Copy,
    Compare,
}

/// A scan of the keys with a prefix.
pub(super) struct Scan {
    pattern: Vec<u8>,
    cursor: Option<u64>,
}

impl Scan {
    pub(super) fn new(prefix: &[u8]) -> Scan {
        let escaped = |byte: &u8| b"*?[]\\".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
        Scan { pattern: prefix.iter().flat_map(escaped).chain(*b"*").collect(), cursor: Some(0) }
    }

    pub(super) fn step(&self, cursor: u64) -> Words {
        words!["SCAN", cursor.to_string(), "MATCH", self.pattern, "COUNT", SCAN_COUNT]
    }

    /// Some distinct keys; `None` at the end.
    pub(super) async fn next(&mut self, server: &mut Server) -> Result<Option<Vec<Bytes>>, Failure> {
        while let Some(cursor) = self.cursor {
            let [cursor, keys] = tuple(server.ask(self.step(cursor)).await?)?;
            self.cursor = Some(parsed(&cursor)?).filter(|cursor| *cursor != 0);
            let mut keys = all_words(keys)?;
            keys.sort_unstable();
            keys.dedup();
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
        Ok(None)
    }
}

impl Migration {
    /// Returns the number of keys that both sides have.
    pub(super) async fn pass(&mut self, pass: Pass) -> Result<u64, Failure> {
        for server in 0..self.source.servers.len() {
            let mut scan = Scan::new(&self.prefix);
            while let Some(mut keys) = scan.next(&mut self.source.servers[server]).await? {
                for key in keys.extract_if(.., |key| !(1..=KEY_BYTES_MAX).contains(&key.len())) {
                    self.leave_out(Some(&key), &format!("a key must have 1 to {KEY_BYTES_MAX} bytes"));
                }
                keys.retain(|key| !self.left_out.contains(&(self.database, Some(key.clone()))));
                self.examine(pass, server, &keys).await?;
            }
        }
        let (mut scan, mut common) = (Scan::new(&self.prefix), 0);
        while let Some(keys) = scan.next(&mut self.target).await? {
            common += keys.len() as u64;
            for (server, mut surplus) in self.surplus(&keys).await?.into_iter().enumerate() {
                common -= surplus.len() as u64;
                let others: Vec<Bytes> = surplus.extract_if(.., |key| !self.is_listed(key)).collect();
                if pass == Pass::Compare {
                    others.iter().for_each(|key| self.note_kept(key));
                }
                if !surplus.is_empty() {
                    self.examine(pass, server, &surplus).await?;
                }
            }
        }
        Ok(common)
    }

    /// The keys that the source lacks, for each of its servers.
    pub(super) async fn surplus(&mut self, keys: &[Bytes]) -> Result<Vec<Vec<Bytes>>, Failure> {
        let mut by_server = self.source.by_owner(keys);
        for (server, keys) in self.source.servers.iter_mut().zip(&mut by_server) {
            let found = server.ask_all(keys.iter().map(|key| words!["EXISTS", key]).collect()).await?;
            for (key, exists) in std::mem::take(keys).into_iter().zip(found) {
                keys.extend((parsed::<u8>(&exists)? == 0).then_some(key));
            }
        }
        Ok(by_server)
    }

    /// The beginnings of the originals and of their copies.
    async fn start_both(
        &mut self,
        server: usize,
        keys: &[Bytes],
    ) -> Result<Vec<(KeyStart, KeyStart)>, Failure> {
        let (originals, copies) = tokio::try_join!(
            values::start(&mut self.source.servers[server], keys, self.is_recent),
            values::start(&mut self.target, keys, true)
        )?;
        Ok(originals.into_iter().zip(copies).collect())
    }

    async fn examine(&mut self, pass: Pass, server: usize, keys: &[Bytes]) -> Result<(), Failure> {
        let (mut writes, mut bytes, mut deleted, mut streams) = (Vec::new(), 0, Vec::new(), Vec::new());
        let mut old_values = Vec::new();
        for (key, (original, copy)) in keys.iter().zip(self.start_both(server, keys).await?) {
            let sides = [&original, &copy].into_iter().filter(|side| side.exists());
            let last_end_ms = sides.map(|side| side.ends_ms.unwrap_or(i64::MAX)).max().unwrap_or(0);
            let is_stream = original.is_stream();
            let copy = self.read_copy(key, copy).await?;
            let commands = self.corrections(pass, server, key, original, &copy).await?;
            if commands.is_empty() {
                continue;
            }
            if pass == Pass::Copy {
                self.written += 1;
                if matches!(&commands[..], [only] if only[0] == "DEL") {
                    deleted.push(key);
                }
                streams.extend(is_stream.then(|| key.clone()));
                bytes += size(&commands) + copy.commands.as_deref().map_or(0, size);
                old_values.extend(copy.exists.then_some(copy));
                writes.extend(commands.into_iter().map(|command| (key, command)));
                if bytes >= WRITES_BYTES {
                    self.write(server, std::mem::take(&mut writes), std::mem::take(&mut old_values)).await?;
                    bytes = 0;
                }
                continue;
            }
            let sides = [&commands[..], copy.commands.as_deref().unwrap_or_default()];
            let end_ms =
                sides.into_iter().filter_map(field_deadlines::earliest_ms).fold(last_end_ms, i64::min);
            if end_ms == i64::MAX
                || end_ms > self.source.servers[server].now_ms().await? + CLOCKS_DIFFER_MS_MAX
            {
                // Otherwise the key or a field is expiring, which the two sides do not do at the same moment.
                self.note_difference(key, "the value or the expiry differs");
            }
        }
        self.write(server, writes, old_values).await?;
        // The parts of a busy stream are from different moments, so its copy can differ from its commands.
        for (key, copy) in streams.iter().zip(values::start(&mut self.target, &streams, true).await?) {
            if let Some(hash) = self.read_copy(key, copy).await?.hash() {
                self.list().0.add(key, hash);
            }
        }
        for key in deleted {
            self.list().0.remove(key);
        }
        self.save_copies().await
    }

    /// The commands that make a copy equal to its original.
    async fn corrections(
        &mut self,
        pass: Pass,
        server: usize,
        key: &Bytes,
        original: KeyStart,
        copy: &OldValue,
    ) -> Result<Vec<Words>, Failure> {
        let (ends_ms, mut copy_ends_ms) = (original.ends_ms, copy.ends_ms);
        let delete = Vec::from_iter(copy.exists.then(|| words!["DEL", key]));
        if original.has_producers() {
            self.stream_omissions.entry(streams::PRODUCERS_OMITTED).or_default().insert(key.clone());
        }
        let wanted = match original.finish(&mut self.source.servers[server], self.is_recent).await {
            Ok(commands) if commands.is_empty() => return self.deletion(pass, key, copy).await,
            Ok(commands) => commands,
            Err(ReadError::Failed(failure)) => return Err(failure),
            Err(ReadError::Unsupported(reason)) => {
                self.leave_out(Some(key), &reason);
                return self.deletion(pass, key, copy).await;
            }
            Err(ReadError::Refused(reason)) => {
                if pass == Pass::Compare {
                    self.note_difference(key, &reason);
                }
                return Ok(Vec::new());
            }
        };
        if streams::has_released_entries(&wanted) {
            self.stream_omissions.entry(streams::RELEASES_OMITTED).or_default().insert(key.clone());
        }
        self.report.key(size(&wanted));
        if pass == Pass::Copy {
            for hash in values::hashes(&wanted) {
                self.list().0.add(key, hash);
            }
        }
        let mut commands = match &copy.commands {
            Some(found) if are_equal(&wanted, found) => Vec::new(),
            _ => {
                copy_ends_ms = None;
                delete.into_iter().chain(wanted).collect()
            }
        };
        let tolerance_ms = if pass == Pass::Copy && self.is_recent { 0 } else { CLOCKS_DIFFER_MS_MAX };
        match (ends_ms, copy_ends_ms) {
            (None, None) => {}
            (Some(wanted), Some(found)) if (wanted - found).abs() <= tolerance_ms => {}
            (Some(wanted), _) => commands.push(words!["PEXPIREAT", key, wanted.to_string()]),
            (None, Some(_)) => commands.push(words!["PERSIST", key]),
        }
        Ok(commands)
    }

    /// The deletion of a key without an original, unless another client has written it.
    async fn deletion(&mut self, pass: Pass, key: &Bytes, copy: &OldValue) -> Result<Vec<Words>, Failure> {
        if !copy.exists {
            return Ok(Vec::new());
        }
        if self.list().0.may_delete(key, copy.hash().unwrap_or_default()) {
            return Ok(vec![words!["DEL", key]]);
        }
        // A key that expires during its read has another hash too.
        if pass == Pass::Compare && parsed::<u8>(&self.target.ask(words!["EXISTS", key]).await?)? > 0 {
            self.note_kept(key);
        }
        Ok(Vec::new())
    }

    async fn read_copy(&mut self, key: &Bytes, copy: KeyStart) -> Result<OldValue, Failure> {
        let (exists, ends_ms) = (copy.exists(), copy.ends_ms);
        match copy.finish(&mut self.target, self.is_recent).await {
            Err(ReadError::Failed(failure)) => Err(failure),
            found => Ok(OldValue { key: key.clone(), exists, commands: found.ok(), ends_ms }),
        }
    }

    /// Runs commands, each with its key. A key with a refused part is left out as a whole.
    async fn write(
        &mut self,
        server: usize,
        writes: Vec<(&Bytes, Words)>,
        old_values: Vec<OldValue>,
    ) -> Result<(), Failure> {
        if !old_values.is_empty() {
            self.source.check_state(server).await?;
            self.save_old_values(old_values).await?;
        }
        self.save_copies().await?;
        let (keys, commands): (Vec<&Bytes>, _) = writes.into_iter().unzip();
        for (key, reply) in keys.into_iter().zip(self.target.pipeline(commands).await?) {
            if let Some(reason) = error(&reply)
                && self.leave_out(Some(key), reason)
            {
                self.target.ask(words!["DEL", key]).await?;
                self.written -= 1;
            }
        }
        Ok(())
    }
}

fn size(commands: &[Words]) -> usize {
    commands.iter().flatten().map(Bytes::len).sum()
}
