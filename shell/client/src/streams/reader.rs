//! A reader of a stream's partitions. Every request names its offset, so a failover neither skips nor repeats records.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::{IntoFuture, poll_fn},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::task::JoinSet;

use super::{Records, Start, Stream, StreamState};
use crate::{Applied, Code, Error, Read, ReadCall, calls::CallFuture, policy::Follow};

/// Maximum number of concurrent fetches of a reader, and so of the pages in its memory.
const FETCHES_MAX: usize = 16;
/// Maximum number of records in a page.
const PAGE_RECORDS_MAX: u32 = 1_000;
/// Longest wait for records at one node, and the interval at which new partitions are discovered.
const WAIT: Duration = Duration::from_secs(5);
/// Interval at which a reader looks up the partitions' ends, if it has too many partitions to wait at each.
const SCAN_INTERVAL: Duration = Duration::from_millis(200);

/// A request for a [`Reader`], which begins when this is awaited.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct ReaderRequest {
    source: Source,
    from: Start,
    follows: bool,
    only: Option<u32>,
    resumed: BTreeMap<u32, Start>,
}

impl ReaderRequest {
    pub(super) fn new(stream: Stream, from: Start, follows: bool) -> ReaderRequest {
        let source = Source {
            stream,
            level: Read::Strong,
            patience: Duration::from_secs(60),
            described: None,
            is_partial: false,
        };
        ReaderRequest { source, from, follows, only: None, resumed: BTreeMap::new() }
    }

    /// Reads only this partition.
    pub fn partition(self, partition: u32) -> ReaderRequest {
        ReaderRequest { only: Some(partition), ..self }
    }

    /// Begins these partitions at their own [positions](Reader::positions).
    pub fn resume(self, positions: impl IntoIterator<Item = (u32, Start)>) -> ReaderRequest {
        ReaderRequest { resumed: positions.into_iter().collect(), ..self }
    }

    /// Sets the consistency level. The default is [`Read::Strong`], with which the reader leaves a node that is cut
    /// off. At weaker levels such a node can look like an idle stream.
    pub fn level(mut self, level: Read) -> ReaderRequest {
        self.source.level = level;
        self
    }

    /// Sets how long the reader repeats a call that failed temporarily. The default is 60 s.
    pub fn patience(mut self, patience: Duration) -> ReaderRequest {
        self.source.patience = patience;
        self
    }

    /// Lets a reader of all partitions pass over those whose shards have no leader: see [`Reader::unavailable`]. A
    /// following reader continues there once they return. It cannot begin there at [`Start::Latest`], since the
    /// present end is unknown.
    pub fn partial(mut self) -> ReaderRequest {
        self.source.is_partial = true;
        self
    }

    async fn begin(self) -> Result<Reader, Error> {
        let ReaderRequest { mut source, from, follows, only, resumed } = self;
        source.is_partial &= only.is_none();
        let state =
            source.first_description(only.filter(|only| resumed.keys().all(|named| named == only))).await?;
        let count = state.partitions.len() + state.unavailable.len();
        if source.described.is_none()
            && let Some(missing) = only.iter().chain(resumed.keys()).find(|named| **named as usize >= count)
        {
            let detail =
                format!("partition {missing} does not exist: the stream has {count}, numbered from 0");
            return Err(Error::invalid(detail, "name an existing partition"));
        }
        let selected =
            state.partitions.iter().filter(|bounds| only.is_none_or(|only| only == bounds.partition));
        let cursors: BTreeMap<u32, Cursor> = selected
            .map(|bounds| {
                let next = match *resumed.get(&bounds.partition).unwrap_or(&from) {
                    Start::Latest => Start::Offset(bounds.stable),
                    start => start,
                };
                (bounds.partition, Cursor { next, end: bounds.stable })
            })
            .collect();
        let mut reader = Reader {
            source,
            id: state.stream.id,
            follows,
            grows: only.is_none(),
            due: cursors.keys().copied().collect(),
            cursors,
            idle: BTreeSet::new(),
            unavailable: BTreeSet::new(),
            calls: JoinSet::new(),
        };
        for partition in state.unavailable.iter().map(|lacking| lacking.partition) {
            let next = *resumed.get(&partition).unwrap_or(&from);
            if next == Start::Latest {
                let detail =
                    format!("the end of partition {partition} is unknown, since its shard has no leader");
                let next_step = "begin at a time or at earliest, or read another partition alone";
                return Err(Error::new(Code::NoQuorum, Applied::NotApplied, detail, next_step));
            }
            reader.cursors.insert(partition, Cursor { next, end: 0 });
            reader.unavailable.insert(partition);
        }
        if follows {
            reader.describe_later();
        }
        reader.fetch_due();
        Ok(reader)
    }
}

impl IntoFuture for ReaderRequest {
    type Output = Result<Reader, Error>;
    type IntoFuture = CallFuture<Reader>;

    fn into_future(self) -> CallFuture<Reader> {
        Box::pin(self.begin())
    }
}

/// The stream, with the settings of the reader's calls.
#[derive(Clone, Debug)]
struct Source {
    stream: Stream,
    level: Read,
    patience: Duration,
    /// The only partition in the descriptions, which then do not need the other partitions' shards.
    described: Option<u32>,
    is_partial: bool,
}

impl Source {
    /// Describes `only` one partition if that is possible, and otherwise all.
    async fn first_description(&mut self, only: Option<u32>) -> Result<StreamState, Error> {
        if let Some(partition) = only {
            match self.stream.describe().partitions(partition, 1).read(self.level).await {
                Ok(state) if !state.partitions.is_empty() => {
                    self.described = only;
                    return Ok(state);
                }
                Err(error) if error.is_temporary() => return Err(error),
                // The partition is missing, or the node's release cannot select partitions.
                _ => {}
            }
        }
        self.description().read(self.level).await
    }

    fn description(&self) -> ReadCall<StreamState> {
        match self.described {
            Some(partition) => self.stream.describe().partitions(partition, 1),
            None if self.is_partial => self.stream.describe().partial(),
            None => self.stream.describe(),
        }
    }

    /// Repeats a call while it fails temporarily.
    async fn call<T: Send + 'static>(self, call: impl Fn(&Stream) -> ReadCall<T>) -> Result<T, Error> {
        let client = &self.stream.keyspace.client;
        let mut search = None;
        loop {
            let error = match call(&self.stream).read(self.level).await {
                Err(error) if error.is_temporary() => error,
                result => return result,
            };
            let now = client.now();
            let patience = self.patience.min(Duration::MAX - now);
            let search =
                search.get_or_insert_with(|| Follow::new(now, None, patience, client.settings().backoff));
            tokio::time::sleep(search.on_lost(now, fastrand::f64()).ok_or(error)? - now).await;
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Cursor {
    next: Start,
    /// End of the readable records in the last description.
    end: u64,
}

impl Cursor {
    fn is_behind(self) -> bool {
        !matches!(self.next, Start::Offset(next) if next >= self.end)
    }
}

#[derive(Debug)]
enum Response {
    Fetched(u32, Records),
    Unavailable(u32),
    Described(StreamState),
}

/// Delivers pages of records: each record once, and each partition in order. It ends after its first error, which is
/// [`Code::Compacted`] if records were removed before they were read. It implements [`futures_util::Stream`], and
/// needs the runtime that it was created on.
#[derive(Debug)]
pub struct Reader {
    source: Source,
    id: u64,
    follows: bool,
    /// Whether new partitions are read too.
    grows: bool,
    /// Each partition is due, idle or unavailable, or has one running fetch.
    cursors: BTreeMap<u32, Cursor>,
    due: VecDeque<u32>,
    idle: BTreeSet<u32>,
    unavailable: BTreeSet<u32>,
    /// Calls are tasks, so that they do not time out while the caller processes a page.
    calls: JoinSet<Result<Response, Error>>,
}

impl Reader {
    /// The next page, which has at least one record. Dropping the future loses no records.
    pub async fn next(&mut self) -> Option<Result<Records, Error>> {
        poll_fn(|context| futures_util::Stream::poll_next(Pin::new(&mut *self), context)).await
    }

    /// For each partition, the position after the pages that were returned. Another reader can
    /// [resume](ReaderRequest::resume) there.
    pub fn positions(&self) -> BTreeMap<u32, Start> {
        self.cursors.iter().map(|(partition, cursor)| (*partition, cursor.next)).collect()
    }

    /// The partitions that a [partial](ReaderRequest::partial) reader passes over at present.
    pub fn unavailable(&self) -> &BTreeSet<u32> {
        &self.unavailable
    }

    /// Whether a fetch waits for records at each partition.
    fn waits(&self) -> bool {
        self.follows && self.cursors.len() <= FETCHES_MAX
    }

    fn describe_later(&mut self) {
        let (source, pause) = (self.source.clone(), if self.waits() { WAIT } else { SCAN_INTERVAL });
        self.calls.spawn(async move {
            tokio::time::sleep(pause).await;
            source.clone().call(move |_| source.description()).await.map(Response::Described)
        });
    }

    fn fetch_due(&mut self) {
        // A following reader needs one extra call, which fetches the stream's next description.
        let calls_max = if self.follows { FETCHES_MAX + 1 } else { 1 };
        while self.calls.len() < calls_max
            && let Some(partition) = self.due.pop_front()
        {
            let (from, waits) = (self.cursors[&partition].next, self.waits());
            // The descriptions show when a partition returns, and end the reader if the whole cluster is away.
            let may_pass = self.follows && self.source.is_partial;
            let patience = if may_pass { Duration::ZERO } else { self.source.patience };
            let page = Source { patience, ..self.source.clone() }.call(move |stream| {
                let fetch = stream.fetch(partition, from).max(PAGE_RECORDS_MAX);
                if waits { fetch.wait(WAIT) } else { fetch }
            });
            self.calls.spawn(async move {
                match page.await {
                    Err(error) if may_pass && error.is_temporary() => Ok(Response::Unavailable(partition)),
                    page => Ok(Response::Fetched(partition, page?)),
                }
            });
        }
    }

    fn on_fetched(&mut self, partition: u32, next: u64) {
        let cursor = self.cursors.get_mut(&partition).expect("only known partitions are fetched");
        cursor.next = Start::Offset(next);
        if !cursor.is_behind() && !self.waits() {
            self.idle.insert(partition);
        } else if self.follows {
            self.due.push_back(partition);
        } else {
            self.due.push_front(partition);
        }
    }

    fn on_described(&mut self, state: &StreamState) {
        for bounds in &state.partitions {
            if let Some(cursor) = self.cursors.get_mut(&bounds.partition) {
                cursor.end = bounds.stable;
                if self.unavailable.remove(&bounds.partition)
                    || cursor.is_behind() && self.idle.remove(&bounds.partition)
                {
                    self.due.push_back(bounds.partition);
                }
            } else if self.grows {
                self.cursors.insert(bounds.partition, Cursor { next: Start::Offset(0), end: bounds.stable });
                self.due.push_back(bounds.partition);
            }
        }
        let stopped = state.unavailable.iter().map(|lacking| lacking.partition);
        self.unavailable.extend(stopped.filter(|partition| self.idle.remove(partition)));
        self.describe_later();
    }

    /// Handles a response, and returns its page if that has records.
    fn on_response(&mut self, response: Response) -> Result<Option<Records>, Error> {
        let page = match response {
            Response::Fetched(partition, page) if page.stream_id == self.id => {
                self.on_fetched(partition, page.next);
                Some(page).filter(|page| !page.records.is_empty())
            }
            Response::Unavailable(partition) => {
                self.unavailable.insert(partition);
                None
            }
            Response::Described(state) if state.stream.id == self.id => {
                self.on_described(&state);
                None
            }
            _ => {
                let detail = "the stream was deleted, and a new stream has its name";
                let next_step = "read the new stream from its start";
                return Err(Error::new(Code::StreamNotFound, Applied::NotApplied, detail, next_step));
            }
        };
        self.fetch_due();
        Ok(page)
    }
}

impl futures_util::Stream for Reader {
    type Item = Result<Records, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(joined) = ready!(self.calls.poll_join_next(context)) {
            let response = joined.unwrap_or_else(|error| {
                let (detail, next_step) =
                    (format!("the reader stopped: {error}"), "resume it on a running runtime");
                Err(Error::new(Code::Unavailable, Applied::NotApplied, detail, next_step))
            });
            if let Some(item) = response.and_then(|response| self.on_response(response)).transpose() {
                if item.is_err() {
                    self.calls = JoinSet::new();
                }
                return Poll::Ready(Some(item));
            }
        }
        Poll::Ready(None)
    }
}
