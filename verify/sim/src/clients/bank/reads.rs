//! The reads of the bank: transactions, lists and snapshots, and strong and causal reads of one key.

use keyspace::{KeyRange, Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnResult, prefix_range};
use node::{
    Op, Reply, ReplyBody, Request,
    cuts::{CutOption, CutReply, ListMoment},
};
use types::{SessionToken, contract::Read};

use super::{
    ACCOUNTS,
    teller::{Teller, request},
    writes::{is_positive, read_range, some_items},
};
use crate::checks::bank::OpenRead;

/// Reads several shards at one instant.
pub(super) async fn cuts(teller: Teller) {
    while teller.think(3).await {
        let range = match teller.below(3) {
            0 => KeyRange::default(),
            1 => prefix_range(ACCOUNTS.as_bytes()),
            _ => some_items(&teller),
        };
        if teller.setup.is_open.get() && teller.chance(600) {
            list(&teller, range, teller.chance(500)).await;
        } else {
            let then = vec![TxnOp::Get { key: teller.account() }, TxnOp::Get { key: teller.item() }];
            let otherwise = Vec::from_iter(teller.chance(500).then(|| read_range(&teller, range)));
            let txn = Txn { compares: vec![is_positive(teller.account())], then, otherwise };
            read(&teller, Query::Txn(txn.clone()), txn).await;
        }
    }
}

/// Reads one key after another.
pub(super) async fn single_keys(teller: Teller) {
    while teller.think(1).await {
        let key = if teller.chance(700) { teller.account() } else { teller.item() };
        if teller.chance(400) {
            read(&teller, Query::Get { key: key.clone() }, only(TxnOp::Get { key })).await;
        } else {
            follow_transaction(&teller, key).await;
        }
    }
}

fn only(op: TxnOp) -> Txn {
    Txn { then: vec![op], ..Txn::default() }
}

/// Sends a strong read that is equivalent to a transaction. Returns its reply, and its possible results.
async fn observe(teller: &Teller, request: Request, txn: Txn) -> Option<(Reply, OpenRead)> {
    let number = teller.unique();
    teller.ledger().begin_read(number, txn);
    let result = teller.ask(request).await;
    let read = teller.ledger().end_read(number);
    Some((result.ok()?, read))
}

async fn read(teller: &Teller, query: Query, txn: Txn) {
    let Some((reply, read)) = observe(teller, request(Op::Query(query)), txn).await else { return };
    let found = match reply.body {
        ReplyBody::Answer(QueryAnswer::Txn(outcome)) => outcome,
        ReplyBody::Answer(QueryAnswer::Get { revision, row }) => {
            TxnOutcome::Done { revision, succeeded: true, results: vec![TxnResult::Get { row }] }
        }
        body => return teller.unfit(&body),
    };
    teller.require(teller.ledger().check_read(read, found));
}

/// Lists one page, or all pages of a snapshot. Returns `None` if a request has failed.
pub(super) async fn list(teller: &Teller, range: KeyRange, is_snapshot: bool) -> Option<()> {
    let page = |start, moment, session| {
        let (range, limit) = (KeyRange { start, end: range.end.clone() }, teller.pick(&[3, 100]));
        let mut page = request(Op::Query(Query::Range { range, limit, keys_only: false, descending: false }));
        (page.options.cut, page.options.session) = (Some(Box::new(CutOption::List(moment))), session);
        page
    };
    let moment = if is_snapshot { ListMoment::Snapshot } else { ListMoment::Page };
    let first = page(range.start.clone(), moment, SessionToken::default());
    let (mut reply, read) = observe(teller, first, only(TxnOp::range(range.clone(), 0, false))).await?;
    let mut all = Vec::new();
    loop {
        match reply.body {
            ReplyBody::Cut(CutReply::Page { items, next, position: Some(position) }) => {
                all.extend(items);
                let Some(start) = next.clone().filter(|_| is_snapshot) else {
                    teller.require(teller.ledger().check_list(read, &all, next.as_ref()));
                    return Some(());
                };
                reply =
                    teller.ask(page(start, ListMoment::At(position), reply.receipt.session)).await.ok()?;
            }
            // The position may be compacted, and a node may not know yet that the upgrade is finalized.
            ReplyBody::Answer(QueryAnswer::NotReadable(_)) | ReplyBody::Cut(CutReply::Page { .. }) => {
                return None;
            }
            body => {
                teller.unfit(&body);
                return None;
            }
        }
    }
}

/// Reads a key in a new session, and then the other keys of the transaction that wrote it.
async fn follow_transaction(teller: &Teller, key: Vec<u8>) -> Option<()> {
    let causal = |key: &Vec<u8>, session: &SessionToken| {
        let mut get = request(Op::Query(Query::Get { key: key.clone() }));
        (get.options.read, get.options.session) = (Some(Read::Causal), session.clone());
        get
    };
    let Reply { body, receipt } = teller.ask(causal(&key, &SessionToken::default())).await.ok()?;
    let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) = body else { return None };
    let (written, keys) = teller.ledger().written_with(&key, &row)?;
    // Each key is read twice, since few replicas lag.
    let others = keys.iter().chain(&keys).filter(|other| **other != key).take(4);
    for (other, token) in
        Vec::from_iter(others.map(|other| (other, teller.start(causal(other, &receipt.session)))))
    {
        if let Ok(Reply { body: ReplyBody::Answer(answer), .. }) = teller.finish(token).await {
            teller.require(teller.ledger().check_causal(other, answer.revision(), written));
        }
    }
    Some(())
}
