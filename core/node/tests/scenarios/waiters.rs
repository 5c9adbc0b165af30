//! Blocked clients of the Redis API: their order, and clients, nodes and leaders that vanish.

use node::{
    Op, RedisAnswer, RedisOp, Ticket,
    api::redis::{PLACE_KEPT_MS, WAIT_MS},
};
use redis::{Program, Wait};
use types::{Limits, NodeId};

use crate::cluster::{
    Cluster,
    programs::{redis_answer, replies, run, three},
    put,
};

/// A client with an open wait.
struct Client {
    at: NodeId,
    wait: Wait,
    ticket: Ticket,
    token: u64,
}

impl Client {
    fn block(cluster: &mut Cluster, at: NodeId, command: &str) -> Client {
        let RedisAnswer::Blocked { wait, ticket } = redis_answer(&cluster.call(at, run(command))).clone()
        else {
            panic!("{command} did not block")
        };
        let mut client = Client { at, wait, ticket, token: 0 };
        client.renew(cluster);
        client
    }

    fn renew(&mut self, cluster: &mut Cluster) {
        let op = RedisOp::Wait { wait: self.wait.clone(), ticket: self.ticket };
        self.token = cluster.ask(self.at, Op::Redis(op), WAIT_MS);
    }

    fn answer<'a>(&self, cluster: &'a Cluster) -> Option<&'a RedisAnswer> {
        cluster.answer(self.at, self.token).map(redis_answer)
    }

    fn is_woken(&self, cluster: &Cluster) -> bool {
        self.answer(cluster) == Some(&RedisAnswer::Woken)
    }

    fn pop(&self, cluster: &mut Cluster) -> String {
        assert!(self.is_woken(cluster));
        let program = Program { commands: vec![self.wait.arguments.clone()], ..Program::default() };
        replies(&cluster.call(self.at, Op::Redis(RedisOp::Run { program, ticket: Some(self.ticket) })))
    }

    fn leave(self, cluster: &mut Cluster) {
        let op = RedisOp::Leave { wait: self.wait, ticket: self.ticket };
        cluster.call(self.at, Op::Redis(op)).expect("a leader exists");
    }
}

#[test]
fn waiters_keep_their_order_through_renewals_and_a_failover() {
    let (mut cluster, leader, [one, two]) = three(Limits { pending_requests_max: 3, ..Limits::default() });
    let mut clients = [two, one, one, two].map(|at| Client::block(&mut cluster, at, "BLPOP q 0"));
    cluster.run_ms(WAIT_MS);
    for client in clients.iter_mut().rev() {
        assert_eq!(client.answer(&cluster), Some(&RedisAnswer::NotWoken));
        client.renew(&mut cluster);
    }
    assert_eq!(cluster.redis_status(leader).waiters, 4);
    cluster.kill(leader);
    cluster.run_ms(2_000);
    for (number, client) in clients.iter().enumerate() {
        assert!(!client.is_woken(&cluster));
        cluster.redis(one, &format!("RPUSH q {number}"));
        assert_eq!(client.pop(&mut cluster), format!("*2 $1 q $1 {number}"));
    }
}

#[test]
fn an_element_is_reserved_for_a_woken_waiter_until_it_leaves_or_is_passed_over() {
    let (mut cluster, leader, [one, two]) = three(Limits::default());
    let [early, leaving, vanishing] =
        [one, two, leader].map(|at| Client::block(&mut cluster, at, "BLPOP q 0"));
    early.leave(&mut cluster);
    cluster.run_ms(1_500);
    cluster.redis(one, "RPUSH q a");
    let late = Client::block(&mut cluster, one, "BRPOP other q 0");
    assert!(leaving.is_woken(&cluster) && !vanishing.is_woken(&cluster));
    leaving.leave(&mut cluster);
    assert!(vanishing.is_woken(&cluster) && !late.is_woken(&cluster));
    cluster.run_ms(PLACE_KEPT_MS + 20);
    assert_eq!(late.pop(&mut cluster), "*2 $1 q $1 a");
    assert_eq!(cluster.redis_status(leader).waiters, 0);
}

#[test]
fn the_waiters_of_a_silent_node_hold_up_a_queue_only_briefly() {
    let (mut cluster, leader, [silent, other]) = three(Limits::default());
    for _ in 0..20 {
        Client::block(&mut cluster, silent, "BLPOP q 0");
    }
    let last = Client::block(&mut cluster, other, "BLPOP q 0");
    cluster.isolate(silent);
    cluster.redis(leader, "RPUSH q a");
    cluster.run_ms(2 * (PLACE_KEPT_MS + 20));
    assert_eq!(last.pop(&mut cluster), "*2 $1 q $1 a");
}

#[test]
fn an_entry_of_a_stream_wakes_all_readers_and_one_consumer_of_each_group() {
    let (mut cluster, _, [at, _]) = three(Limits::default());
    cluster.redis(at, "XGROUP CREATE s a $ MKSTREAM; XGROUP CREATE s b $");
    let consumer = |group| format!("XREADGROUP GROUP {group} c COUNT 1 BLOCK 0 STREAMS s >");
    let reader = "XREAD BLOCK 0 STREAMS s $";
    let clients = [reader, reader, &consumer("a"), &consumer("a"), &consumer("b")]
        .map(|command| Client::block(&mut cluster, at, command));
    cluster.redis(at, "XADD s * f v");
    assert_eq!(clients.each_ref().map(|client| client.is_woken(&cluster)), [true, true, true, false, true]);
    cluster.call(at, put("s", "no stream")).expect("a put replaces any key");
    cluster.run_ms(20);
    assert!(clients[3].pop(&mut cluster).starts_with('-'));
}
