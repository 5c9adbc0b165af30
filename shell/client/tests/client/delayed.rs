//! Tests delayed records and schedules against a real node in this process, also with lost responses.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::Bytes,
    http::{HeaderMap, Method, StatusCode, Uri},
};
use quorate::{
    Applied, Client, Code, Error, Keyspace,
    streams::{Contract, DueTime, IfWaiting, NewRecord, Record, Recurrence, Start, Stream},
    txn::{self, Done},
};

use crate::support::{config, start};

const HOUR: Duration = Duration::from_secs(3_600);
/// Time limit of the whole test.
const PATIENCE: Duration = Duration::from_secs(120);
/// A name with the characters that paths and queries reserve.
const ODD_NAME: &str = "a/../b ?#%2F&ü";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_wait_for_their_times() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let shop = Client::new([node.url("")]).unwrap().keyspace("default");
    let all = async {
        records_are_listed_moved_and_cancelled(&created(&shop, "listed").await).await;
        a_name_keeps_or_replaces(&created(&shop, "named").await).await;
        transactions_change_records(&shop, &created(&shop, "emails").await).await;
        schedules_are_managed(&created(&shop, "reports").await).await;
        a_debounce_has_a_longest_wait(&created(&shop, "debounced").await).await;
        a_stream_is_ensured(&shop.stream("ensured")).await;
        no_delay_is_ignored(&created(&shop, "strict").await).await;
        a_lost_response_changes_no_result(&created(&shop, "relayed").await, node.url("")).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
    node.stop().await;
}

async fn created(shop: &Keyspace, name: &str) -> Stream {
    let stream = shop.stream(name);
    stream.create(&Contract::new()).await.unwrap();
    stream
}

fn in_hours(value: &str, hours: u32) -> NewRecord {
    NewRecord::new(value).delay(HOUR * hours)
}

/// The IDs of the waiting records, read in pages of one record.
async fn waiting(stream: &Stream) -> Vec<String> {
    let (mut ids, mut after) = (Vec::new(), None);
    loop {
        let page = stream.delayed_records(after.as_deref()).limit(1).await.unwrap();
        ids.extend(page.records.into_iter().map(|record| record.id));
        after = page.next;
        if after.is_none() {
            return ids;
        }
    }
}

async fn record_at(stream: &Stream, offset: u64) -> Record {
    stream.fetch(0, Start::Offset(offset)).wait(Duration::from_secs(60)).await.unwrap().records.remove(0)
}

async fn records_are_listed_moved_and_cancelled(stream: &Stream) {
    // The client rounds its time up, and the node down.
    let earliest_ms = DueTime::after(HOUR).deliver_at_ms - 1;
    let first = stream.append(in_hours("first", 1).key("ann")).await.unwrap().delayed_id.unwrap();
    let latest_ms = DueTime::after(HOUR).deliver_at_ms;
    let batch = stream.append_all([in_hours("third", 3), in_hours("second", 2)]).await.unwrap();
    let [third, second] = [0, 1].map(|at| batch.records[at].delayed_id.unwrap());
    assert_eq!(waiting(stream).await, [first, second, third].map(String::from));
    let shown = stream.delayed_record(first).await.unwrap().record.unwrap();
    assert!((earliest_ms..=latest_ms).contains(&shown.deliver_at_ms));
    assert_eq!((shown.record.key, shown.record.value), (Some("ann".into()), Some("first".into())));
    let counts = stream.describe().await.unwrap().delayed.unwrap();
    assert_eq!((counts.records, counts.next_ms, counts.schedules), (3, Some(shown.deliver_at_ms), 0));

    assert!(stream.move_delayed(first, DueTime::after(HOUR * 4)).await.unwrap().found);
    assert!(stream.cancel_delayed(second).await.unwrap().found);
    assert_eq!(waiting(stream).await, [third, first].map(String::from));
    assert!(stream.move_delayed(third, DueTime::at_ms(1)).await.unwrap().found);
    assert_eq!(record_at(stream, 0).await.text(), Some("third"));
    for gone in [second, third] {
        assert!(stream.delayed_record(gone).await.unwrap().record.is_none());
        assert!(!stream.move_delayed(gone, DueTime::after(HOUR)).await.unwrap().found);
        assert!(!stream.cancel_delayed(gone).await.unwrap().found);
    }
}

async fn a_name_keeps_or_replaces(stream: &Stream) {
    for (value, rule, found, left) in [
        ("a", IfWaiting::Keep, false, "a"),
        ("b", IfWaiting::Keep, true, "a"),
        ("c", IfWaiting::Replace, true, "c"),
    ] {
        assert_eq!(stream.put_delayed(ODD_NAME, in_hours(value, 1), rule).await.unwrap().found, found);
        let shown = stream.delayed_record(ODD_NAME).await.unwrap().record.unwrap();
        assert_eq!(shown.record.value, Some(left.into()));
    }
    stream.put_delayed("later", in_hours("d", 2), IfWaiting::Replace).await.unwrap();
    assert_eq!(waiting(stream).await, [ODD_NAME, "later"]);
    for name in ["", ".", ".."] {
        let errors =
            [stream.cancel_delayed(name).await.unwrap_err(), stream.delete_schedule(name).await.unwrap_err()];
        assert!(errors.iter().all(|error| error.code() == Code::InvalidArgument && error.attempts() == 0));
    }
}

async fn transactions_change_records(shop: &Keyspace, emails: &Stream) {
    let put = |name, hours| txn::put_delayed("emails", name, in_hours("17", hours), IfWaiting::Keep);
    let then = [put("remind", 1), put("survey", 2), txn::append("emails", in_hours("17", 3))];
    let done = shop.transact([], then, []).await.unwrap().done;
    let [Done::PutDelayed { found: false, .. }, _, Done::Append(position)] = done[..] else {
        panic!("{done:?}")
    };
    let id = position.delayed_id.unwrap();

    let then = [
        txn::cancel_delayed("emails", "remind"),
        txn::cancel_delayed("emails", "none"),
        txn::move_delayed("emails", id, DueTime::after(HOUR)),
    ];
    let done = shop.transact([], then, []).await.unwrap().done;
    assert!(
        matches!(
            done[..],
            [
                Done::CancelDelayed { found: true, .. },
                Done::CancelDelayed { found: false, .. },
                Done::MoveDelayed { found: true, .. }
            ]
        ),
        "{done:?}"
    );
    assert_eq!(waiting(emails).await, [id.to_string().as_str(), "survey"]);

    let function = shop.transaction(|tx| async move {
        tx.put("order/17", "paid")?;
        tx.cancel_delayed("emails", id)?;
        tx.move_delayed("emails", "survey", DueTime::after(HOUR * 5))?;
        tx.put_delayed("emails", "thanks", in_hours("17", 4), IfWaiting::Replace)?;
        tx.put_schedule("emails", "digest", Recurrence::cron("0 0 29 2 *"), NewRecord::new("17"))?;
        Ok::<_, Error>(())
    });
    function.await.unwrap();
    assert_eq!(waiting(emails).await, ["thanks", "survey"]);
    let done = shop.transact([], [txn::delete_schedule("emails", "digest")], []).await.unwrap().done;
    assert!(matches!(done[..], [Done::DeleteSchedule { found: true, .. }]), "{done:?}");
}

async fn a_debounce_has_a_longest_wait(stream: &Stream) {
    let mut times = Vec::new();
    for (value, hours) in [("a", 1), ("b", 3), ("c", 4)] {
        stream
            .put_delayed("doc", in_hours(value, hours).delay_max(HOUR * 2), IfWaiting::Replace)
            .await
            .unwrap();
        times.push(stream.delayed_record("doc").await.unwrap().record.unwrap().deliver_at_ms);
    }
    assert_eq!(times[1..], [times[0] + 3_600_000; 2]);
}

async fn a_stream_is_ensured(stream: &Stream) {
    assert!(stream.ensure(&Contract::new()).await.unwrap().created);
    let again = stream.ensure(&Contract::new()).await.unwrap();
    assert_eq!((again.created, again.stream.version), (false, 1));
}

async fn schedules_are_managed(stream: &Stream) {
    let noon = Recurrence::cron_in("0 12 29 feb *", "Asia/Tokyo");
    let stored = stream.put_schedule(ODD_NAME, noon.clone(), NewRecord::new("leap")).await.unwrap();
    let hours_in_utc = stored.next_ms.iter().map(|at_ms| at_ms / 3_600_000 % 24);
    assert_eq!((stored.found, Vec::from_iter(hours_in_utc)), (false, vec![3; 3]));
    assert!(stream.pause_schedule(ODD_NAME).await.unwrap().found);
    assert!(stream.put_schedule(ODD_NAME, noon, NewRecord::new("leap day")).await.unwrap().found);
    assert!(stream.schedule(ODD_NAME).await.unwrap().schedule.unwrap().paused);
    assert_eq!(stream.run_schedule(ODD_NAME).await.unwrap().appended.unwrap().offset, Some(0));
    assert_eq!(record_at(stream, 0).await.text(), Some("leap day"));
    assert!(stream.resume_schedule(ODD_NAME).await.unwrap().found);
    assert_eq!(stream.schedule(ODD_NAME).await.unwrap().schedule.unwrap().next_ms, stored.next_ms);

    stream
        .put_schedule("tick", Recurrence::every(Duration::from_secs(1)), NewRecord::new("tock"))
        .await
        .unwrap();
    let tick = record_at(stream, 1).await;
    assert_eq!((tick.text(), tick.timestamp_ms % 1_000), (Some("tock"), 0));
    let first = stream.schedules(None).limit(1).await.unwrap();
    let second = stream.schedules(first.next.as_deref()).await.unwrap();
    assert_eq!([&first.schedules[0].name, &second.schedules[0].name], [ODD_NAME, "tick"]);

    assert!(stream.delete_schedule("tick").await.unwrap().found);
    assert!(stream.schedule("tick").await.unwrap().schedule.is_none());
    assert!(!stream.pause_schedule("tick").await.unwrap().found);
    assert!(stream.run_schedule("tick").await.unwrap().appended.is_none());
}

async fn no_delay_is_ignored(stream: &Stream) {
    for error in [
        stream.put_delayed("now", NewRecord::new("a"), IfWaiting::Replace).await.unwrap_err(),
        stream.append(in_hours("a", 1).delay_max(HOUR)).await.unwrap_err(),
        stream.put_delayed("kept", in_hours("a", 1).delay_max(HOUR), IfWaiting::Keep).await.unwrap_err(),
        stream.put_schedule("late", Recurrence::cron("@daily"), in_hours("a", 1)).await.unwrap_err(),
    ] {
        assert_eq!((error.code(), error.applied()), (Code::InvalidArgument, Applied::NotApplied), "{error}");
    }
    // The longest delay does not wrap around to a past time.
    match stream.append(NewRecord::new("a").delay(Duration::MAX)).await {
        Ok(appended) => assert_eq!(appended.offset, None),
        Err(error) => assert_eq!(error.code(), Code::InvalidArgument),
    }
}

/// Starts a relay that loses every second response, and first the response to the first request.
async fn losing_relay(node: String) -> String {
    let loses = Arc::new(Mutex::new(false));
    let forward = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
        let (url, loses) = (format!("{node}{uri}"), Arc::clone(&loses));
        async move {
            let request = reqwest::Client::new().request(method, url).headers(headers).body(body);
            let response: serde_json::Value = request.send().await.unwrap().json().await.unwrap();
            let mut loses = loses.lock().unwrap();
            *loses = !*loses;
            if *loses { Err(StatusCode::BAD_GATEWAY) } else { Ok(axum::Json(response)) }
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(forward)).into_future());
    url
}

async fn a_lost_response_changes_no_result(direct: &Stream, node: String) {
    let relay = losing_relay(node).await;
    // Each call has its own client, whose breaker has seen no failure.
    let relayed = || Client::new([&relay]).unwrap().keyspace("default").stream("relayed");
    let put = relayed().put_delayed("once", in_hours("a", 1), IfWaiting::Keep).await.unwrap();
    assert!(put.receipt.deduplicated && !put.found);
    let moved = relayed().move_delayed("once", DueTime::after(HOUR * 2)).await.unwrap();
    assert!(moved.receipt.deduplicated && moved.found);
    assert!(relayed().cancel_delayed("once").await.unwrap().found);
    direct.put_schedule("leap", Recurrence::cron("0 0 29 2 *"), NewRecord::new("a")).await.unwrap();
    assert_eq!(relayed().run_schedule("leap").await.unwrap().appended.unwrap().offset, Some(0));
}
