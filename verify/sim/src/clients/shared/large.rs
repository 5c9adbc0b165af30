//! A Redis client with a string that is too long for a row. It writes rarely, since each write has megabytes.

use std::ops::Range;

use check::Resp;
use node::{RedisAnswer, Reply, ReplyBody};
use scenario::swarm::Feature;
use types::{Applied, limits::VALUE_BYTES_MAX};

use super::{Customer, redis::command};

const KEY: &str = "redis/large";
/// Most writes that may take effect.
const WRITES_MAX: usize = 2;
/// A value is a unique word of this length, repeated.
const WORD_BYTES: usize = 16;
const WORDS: usize = VALUE_BYTES_MAX / WORD_BYTES + 1;

struct Write {
    word: String,
    applied: Applied,
    times_us: Range<u64>,
}

fn parse(reply: &Reply) -> Option<Resp> {
    let ReplyBody::Redis(RedisAnswer::Ran(result)) = &reply.body else { return None };
    Some(Resp::parse(result.replies.first()?).ok()?.0)
}

pub(super) async fn run(client: Customer) -> Option<()> {
    let (mut writes, mut _pages) = (Vec::<Write>::new(), None);
    while client.begin_round().await {
        let count = writes.iter().filter(|write| write.applied != Applied::NotApplied).count();
        if count == 0 || count < WRITES_MAX && client.below(8) == 0 {
            writes.push(write(&client).await);
        }
        // These words are in two or three parts.
        let first = client.below(WORDS as u64 - 2_000) as usize;
        if read(&client, &writes, first..first + 2_000).await == Some(true) {
            _pages = Some(client.enter(Feature::LargeValues));
        }
        client.think().await;
    }
    read(&client, &writes, 0..WORDS).await.map(drop)
}

async fn write(client: &Customer) -> Write {
    let (word, sent_us) = (format!("{:.<WORD_BYTES$}", client.unique()), client.now_us());
    let _pending = client.enter(Feature::LargeValues);
    client.choose_node();
    let applied = match client.attempt(command(&format!("SET {KEY} {}", word.repeat(WORDS)))).await {
        Ok(reply) if matches!(parse(&reply), Some(Resp::Error(_))) => {
            client
                .expect(client.plan.has(Feature::Upgrade), || format!("a long string got {:?}", reply.body));
            Applied::NotApplied
        }
        Ok(_) => Applied::Applied,
        Err(problem) => problem.applied,
    };
    Write { word, applied, times_us: sent_us..client.now_us() }
}

/// Checks that the words are of one write, which no other has certainly replaced. Returns whether the key exists.
async fn read(client: &Customer, writes: &[Write], words: Range<usize>) -> Option<bool> {
    let request =
        command(&format!("GETRANGE {KEY} {} {}", words.start * WORD_BYTES, words.end * WORD_BYTES - 1));
    let reply = client.obtain(&request).await?;
    let parsed = parse(&reply);
    let Some(text) = parsed.as_ref().and_then(Resp::text) else {
        return client.unexpected("GETRANGE", &reply.body);
    };
    let is_certain = |write: &Write| !client.shop.may_have_lost(&write.times_us);
    let last = writes.iter().rposition(|write| write.applied == Applied::Applied && is_certain(write));
    let is_right = match writes.iter().position(|write| text == write.word.repeat(words.len())) {
        None => text.is_empty() && last.is_none(),
        Some(at) => match writes[at].applied {
            Applied::Applied => Some(at) >= last,
            Applied::NotApplied => !is_certain(&writes[at]),
            _ => true,
        },
    };
    client.expect(is_right, || {
        format!("words {words:?} have {} bytes after write {last:?}: {text:.32}", text.len())
    });
    Some(!text.is_empty())
}
