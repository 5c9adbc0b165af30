//! The first offsets and the settings of a shared group, which Kafka's share consumers need.

use crate::{
    GroupSettings, GroupSummary, RuleSet, encoded_bytes,
    limits::HINTS_BYTES_MAX,
    machine::{
        Machine, Step,
        catalog::place_of,
        rows::Rows,
        schema::{Group, key},
        within,
    },
};

impl Rows<'_> {
    /// Whether a row only keeps the settings of a deleted group. The group does not exist until its name is used again.
    pub(in crate::machine) fn is_vacant(&self, group: &Group) -> Step<bool> {
        Ok(group.streams.is_empty()
            && group.summary == GroupSummary::default()
            && self.get(&key::settings(group.id))?.is_some())
    }

    pub(super) fn group_settings(&self, name: &str) -> Step<GroupSettings> {
        let Some(group) = self.get(&key::group(name))? else { return Ok(GroupSettings::new()) };
        self.check_shareable(&group)?;
        Ok(self.get(&key::settings(group.id))?.unwrap_or_default())
    }
}

impl Machine<'_> {
    pub(super) fn begin_jobs(
        &mut self,
        group: &str,
        stream: &str,
        id: u64,
        offsets: Vec<(u32, u64)>,
    ) -> Step {
        let stream = self.rows.stream_with_id(stream, id)?;
        self.shared_or_new(group)?;
        for (partition, next) in offsets {
            let mut progress = self.use_any_group(group, &stream, place_of(&stream, partition)?)?;
            if progress.committed.is_none() {
                self.set_next(&stream, &mut progress, next)?;
                self.save_progress(progress);
            }
        }
        Ok(())
    }

    /// Removes a group, but not its settings, as in Kafka. An operator deletes a group to read its topics again, and a
    /// new group without its `share.auto.offset.reset` would skip all stored records.
    pub(in crate::machine) fn vacate_group(&mut self, group: &Group) -> Step {
        let settings = self.rows.get(&key::settings(group.id))?;
        self.remove_group(group)?;
        if let Some(settings) = settings.filter(|_| self.rules >= RuleSet::Sixth) {
            let mut vacant = self.group_or_new(&group.name)?;
            self.rows.put(key::settings(vacant.id), &settings);
            self.save_group(&mut vacant);
        }
        Ok(())
    }

    pub(in crate::machine) fn configure_group(
        &mut self,
        group: u64,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Step {
        let stored = self.rows.get(&key::settings(group))?;
        let mut settings = stored.clone().unwrap_or_default();
        for (name, value) in changes {
            match value {
                Some(value) => settings.insert(name, value),
                None => settings.remove(&name),
            };
        }
        within(encoded_bytes(&settings) as u64, HINTS_BYTES_MAX as u64, "bytes of a group's settings")?;
        if !settings.is_empty() {
            self.rows.put(key::settings(group), &settings);
        } else if stored.is_some() {
            self.rows.delete(key::settings(group));
        }
        Ok(())
    }
}
