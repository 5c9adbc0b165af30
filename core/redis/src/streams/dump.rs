//! A stream in a [payload](crate::dump).
//!
//! | part | fields |
//! |---|---|
//! | stream | last ID, highest deleted ID, entries ever added, list of entries, list of groups |
//! | entry | ID, its stored fields as one text |
//! | group | name, last delivered ID, entries read plus 1 or else 0, list of consumers |
//! | consumer | name, time of the last activity, list of pending entries |
//! | pending entry | ID, time of the last delivery, number of deliveries |

use bytes::Bytes;

use super::{
    group::{Consumer, Group, PendingEntry, consumer_name},
    id::EntryId,
    stream::{Stream, entry_fields},
};
use crate::{
    Failure, View,
    dump::payload::{MALFORMED, PayloadReader, PayloadWriter, require},
    tree::DAMAGED,
};

/// Adds an existing stream to a payload.
pub(crate) fn dump(view: &mut View<'_>, key: &Bytes, out: &mut PayloadWriter) -> Result<(), Failure> {
    let stream = Stream::open(view, key)?.ok_or(DAMAGED)?;
    write_id(out, stream.last_id);
    write_id(out, stream.max_deleted_id);
    out.number(stream.entries_added as u64);
    for entry in counted(out, stream.entries().range(view, 0..u64::MAX, false)?) {
        write_id(out, EntryId::of(&entry)?);
        out.text(&entry.value);
    }
    for group in counted(out, Group::all(view, &stream)?) {
        out.text(&group.name);
        write_id(out, group.last_delivered_id);
        out.number(group.entries_read.map_or(0, |read| read as u64 + 1));
        for consumer in counted(out, group.all_consumers(view)?) {
            out.text(&consumer.name);
            out.number(consumer.seen_ms);
            for item in counted(out, consumer.pending_ids.range(view, 0..u64::MAX, false)?) {
                let pending = group.resolve(view, &item)?;
                write_id(out, pending.id);
                out.number(pending.delivered_ms);
                out.number(pending.deliveries as u64);
            }
        }
    }
    Ok(())
}

/// Gives a missing key the stream of a payload.
pub(crate) fn restore(view: &mut View<'_>, key: &Bytes, fields: &mut PayloadReader) -> Result<(), Failure> {
    let mut stream = Stream::create(view)?;
    (stream.last_id, stream.max_deleted_id) = (read_id(fields)?, read_id(fields)?);
    (stream.entries_added, stream.collection.count) = (fields.signed()?, fields.number()?);
    require(stream.len() <= stream.entries_added as u64)?;
    let (mut entries, mut previous) = (Vec::new(), EntryId::ZERO);
    for _ in 0..stream.len() {
        let (id, value) = (read_id(fields)?, fields.text()?);
        let texts = entry_fields(value.clone()).ok_or(MALFORMED)?.len();
        view.charge_items(texts as u64)?;
        require(previous < id && id <= stream.last_id && texts > 0 && texts.is_multiple_of(2))?;
        entries.push(id.item(value));
        previous = id;
    }
    stream.entries().insert(view, 0, &entries)?;
    for _ in 0..fields.number()? {
        restore_group(view, &stream, fields)?;
    }
    stream.save(view, key)
}

fn restore_group(view: &mut View<'_>, stream: &Stream, fields: &mut PayloadReader) -> Result<(), Failure> {
    let mut group = Group::new(view, stream, &fields.text()?)?;
    require(Group::find(view, stream, &group.name)?.is_none())?;
    group.last_delivered_id = read_id(fields)?;
    group.entries_read =
        fields.number()?.checked_sub(1).map(i64::try_from).transpose().map_err(|_| MALFORMED)?;
    for _ in 0..fields.number()? {
        let (name, seen_ms) = (fields.text()?, fields.signed()? as u64);
        require(group.consumer(view, consumer_name(&name)?)?.is_none())?;
        let consumer = Consumer { name, seen_ms, pending_ids: stream.collection.new_tree(view)? };
        group.save_consumer(view, &consumer)?;
        for _ in 0..fields.number()? {
            let first = PendingEntry::new(read_id(fields)?, &consumer.name, fields.signed()? as u64);
            require(first.id > EntryId::ZERO && group.pending_entry(view, first.id)?.is_none())?;
            group.assign(view, &consumer, PendingEntry { deliveries: fields.signed()?, ..first })?;
        }
    }
    group.save(view, stream)
}

/// Begins a list of these items.
fn counted<T>(out: &mut PayloadWriter, items: Vec<T>) -> Vec<T> {
    out.number(items.len() as u64);
    items
}

fn write_id(out: &mut PayloadWriter, id: EntryId) {
    out.number(id.ms);
    out.number(id.sequence);
}

fn read_id(fields: &mut PayloadReader) -> Result<EntryId, Failure> {
    Ok(EntryId::new(fields.number()?, fields.number()?))
}
