//! Records and their form in the history. Each has a unique number in a header, which is also its amount.

use check::LogForm;
use stream::{NewRecord, Partition, batch::Record, consume::Page};

use super::{
    client::Client,
    setup::{INVOICES, ORDERS, log},
};

const NUMBER: &str = "number";
/// Header of an invoice with the total amount of its orders.
pub const TOTAL: &str = "total";

/// A record that a client is about to send.
pub struct Draft {
    pub at: Partition,
    pub number: u64,
    pub record: NewRecord,
}

impl Draft {
    /// Draws a few records for one partition of the main stream. Some have the timestamp of a very wrong clock.
    pub fn orders(client: &Client) -> Vec<Draft> {
        let partition = client.below(client.setup.contract.partitions.into()) as u32;
        let timestamp_ms = client.chance(500).then(|| if client.chance(900) { 1 } else { 1 << 50 });
        let order = |_| {
            let key = format!("k{}", client.below(client.setup.keys));
            let mut draft = Draft::new(client, Partition::new(ORDERS, partition), key);
            draft.record.timestamp_ms = timestamp_ms;
            draft.record.value.take_if(|_| client.chance(150));
            draft
        };
        (0..=client.below(3)).map(order).collect()
    }

    /// Returns the record that is a group's effect for some orders.
    pub fn invoice(client: &Client, group: &str, source: &Partition, orders: &[Record]) -> Draft {
        let mut draft = Draft::new(client, Partition::new(INVOICES, 0), account(group, source));
        draft.record.headers.push((TOTAL.into(), Some(amount(orders).to_string().into())));
        draft
    }

    fn new(client: &Client, at: Partition, key: String) -> Draft {
        let number = client.unique();
        let record = NewRecord {
            partition: Some(at.partition),
            key: Some(key.into()),
            value: Some(vec![filler(number); client.below(client.setup.value_bytes) as usize].into()),
            headers: vec![(NUMBER.into(), Some(number.to_string().into()))],
            ..NewRecord::default()
        };
        Draft { at, number, record }
    }

    /// Returns the operation of a producer whose records must be stored in the order of their numbers.
    pub fn send(&self, producer: String, transaction: Option<&str>) -> LogForm {
        LogForm::Send {
            log: log(&self.at),
            value: self.number.to_string(),
            key: self.record.key.as_ref().map(|key| key.escape_ascii().to_string()),
            producer: Some(producer),
            seq: Some(self.number),
            transaction: transaction.map(str::to_owned),
            amount: Some(self.number),
            delayed: self.record.due != stream::Due::Now,
            tombstone: self.record.value.is_none(),
            offset: None,
        }
    }
}

fn filler(number: u64) -> u8 {
    b'a' + (number % 26) as u8
}

/// Adds acknowledged offsets to sends.
pub fn acknowledge(sends: &mut [LogForm], offsets: impl Iterator<Item = Option<u64>>) {
    for (send, acknowledged) in sends.iter_mut().zip(offsets) {
        if let LogForm::Send { offset, .. } = send {
            *offset = acknowledged;
        }
    }
}

/// Returns the key of a group's invoices and counter for a partition.
pub fn account(group: &str, source: &Partition) -> String {
    format!("{group}/{}", log(source))
}

pub fn parse(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub fn header(record: &Record, name: &str) -> Option<u64> {
    parse(record.headers.iter().find(|(known, _)| known == name)?.1.as_ref()?)
}

pub fn amount(records: &[Record]) -> u64 {
    records.iter().filter_map(|record| header(record, NUMBER)).sum()
}

/// Returns a record's value in the history. A damaged record has a value that no client has sent.
pub fn value(record: &Record) -> String {
    let is_intact = |number: &u64| record.value.iter().flatten().all(|byte| *byte == filler(*number));
    header(record, NUMBER)
        .filter(is_intact)
        .map_or_else(|| format!("{record:?}"), |number| number.to_string())
}

/// Returns a read as an operation. The offsets from `from` to the log's start count as removed.
pub fn poll(at: &Partition, group: Option<&str>, from: u64, page: &Page, is_last: bool) -> LogForm {
    let messages = page.records.iter().map(|record| (record.offset, value(record))).collect();
    let mut poll = LogForm::poll(log(at), group.map(str::to_owned), from..page.next, messages);
    if let LogForm::Poll { compacted, at_end, .. } = &mut poll {
        compacted.extend((from < page.bounds.start).then(|| (from, page.bounds.start - 1)));
        *at_end = is_last;
    }
    poll
}
