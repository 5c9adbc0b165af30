//! The group coordinator, which runs on the keyspace's leader. Its memory belongs to one Raft term: strong reads load
//! it, and its changes apply only in that term. It works as the server, so each request checks its own permissions.

mod admin;
mod offsets;
mod share;
mod slot;
mod term;

use std::sync::{Arc, Mutex, PoisonError};

use kafka::{
    Api, Failure,
    groups::{Client, Reply, Request},
    share::for_share_group,
};
use stream::Refusal;

use self::term::Term;
use super::{Call, Close, Leader, Response, keyspace::Keyspace};
use term::TermOfCall;

/// The coordinator of all groups of a keyspace.
pub(super) struct Coordinator {
    /// The keyspace for the server's own work: a term outlives the client whose request began it.
    keyspace: Arc<Keyspace>,
    initial_delay_ms: u64,
    /// The last term in which this node has led.
    term: Mutex<Option<Arc<Term>>>,
}

impl Coordinator {
    pub(super) fn new(keyspace: Arc<Keyspace>, initial_delay_ms: u64) -> Coordinator {
        Coordinator { keyspace, initial_delay_ms, term: Mutex::default() }
    }

    /// Starts to coordinate in the leader's term, unless that has happened.
    pub(super) fn begin(&self, leader: &Leader) {
        self.newest_term(leader);
    }

    fn newest_term(&self, leader: &Leader) -> Arc<Term> {
        let mut term = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        term.take_if(|term| term.leader().precedes(leader));
        term.get_or_insert_with(|| Term::begin(leader.through(self.keyspace.clone()), self.initial_delay_ms))
            .clone()
    }

    async fn term(&self, call: &Call) -> Result<TermOfCall, Failure> {
        Ok(TermOfCall::new(self.newest_term(&call.leader().await?), call))
    }

    /// Answers a request about groups.
    pub(super) async fn handle(&self, call: &Call) -> Result<Response, Close> {
        Ok(match call.api() {
            Api::JoinGroup => self.serve(call, Request::Join(call.decode()?)).await,
            Api::SyncGroup => self.serve(call, Request::Sync(call.decode()?)).await,
            Api::Heartbeat => self.serve(call, Request::Heartbeat(call.decode()?)).await,
            Api::LeaveGroup => self.serve(call, Request::Leave(call.decode()?)).await,
            Api::ConsumerGroupHeartbeat => self.serve(call, Request::Consumer(call.decode()?)).await,
            Api::ShareGroupHeartbeat => self.serve(call, Request::Share(call.decode()?)).await,
            api => {
                let term = self.term(call).await;
                match api {
                    Api::OffsetCommit => call.respond(&offsets::commit(term, call, call.decode()?).await),
                    Api::TxnOffsetCommit => call.respond(&offsets::stage(term, call, call.decode()?).await?),
                    Api::OffsetFetch => call.respond(&offsets::fetch(term, call, call.decode()?).await?),
                    Api::OffsetDelete => call.respond(&offsets::delete(term, call, call.decode()?).await),
                    Api::ListGroups => call.respond(&admin::list(term, call, call.decode()?).await),
                    Api::DescribeGroups => {
                        call.respond(&admin::describe_classic(term, call, call.decode()?).await)
                    }
                    Api::ConsumerGroupDescribe => {
                        call.respond(&admin::describe_consumers(term, call, call.decode()?).await)
                    }
                    Api::DeleteGroups => call.respond(&admin::delete(term, call, call.decode()?).await),
                    Api::ShareGroupDescribe => {
                        call.respond(&share::describe(term, call, call.decode()?).await)
                    }
                    Api::DescribeShareGroupOffsets => {
                        call.respond(&share::describe_offsets(term, call, call.decode()?).await)
                    }
                    Api::AlterShareGroupOffsets => {
                        call.respond(&share::alter_offsets(term, call, call.decode()?).await)
                    }
                    Api::DeleteShareGroupOffsets => {
                        call.respond(&share::delete_offsets(term, call, call.decode()?).await)
                    }
                    _ => unreachable!("{api:?} is not a request about groups"),
                }
            }
        })
    }

    /// Answers a member's request.
    async fn serve(&self, call: &Call, request: Request) -> Response {
        let blank = request.blank_reply();
        match self.ask(call, request).await.unwrap_or_else(|failure| blank.failed(&failure)) {
            Reply::Join(response) => call.respond(&response),
            Reply::Sync(response) => call.respond(&response),
            Reply::Heartbeat(response) => call.respond(&response),
            Reply::Leave(response) => call.respond(&response),
            Reply::Consumer(response) => call.respond(&response),
        }
    }

    async fn ask(&self, call: &Call, mut request: Request) -> Result<Reply, Failure> {
        let (name, readable) = (request.group().to_owned(), call.topics());
        call.groups().check(&name).await?;
        for topic in request.subscription() {
            readable.precheck(topic).await?;
        }
        let is_share = matches!(request, Request::Share(_));
        let term = self.term(call).await?;
        let slot = term.slot(&name)?;
        let topics = term.leader().topics().await;
        if let Ok(topics) = &topics {
            slot.with(|group| term.follow_topics(group, topics)).await?;
        }
        if request.needs_topics() {
            let topics = topics?;
            if let Request::Consumer(beat) = &mut request
                && !readable.allows_all()
            {
                let hidden = topics.iter().filter(|stream| !readable.allows(&stream.name));
                beat.hidden_streams = hidden.map(|stream| stream.id.cast_signed()).collect();
            }
            slot.with(|group| group.observe(topics, term.cluster_version())).await?;
        }
        // Kafka's tools expect an address as Java prints it.
        let client = Client::new(call.client_id(), format!("/{}", call.host()));
        tokio::select! {
            biased;
            reply = slot.ask(&term, client, call.version(), request) => {
                if is_share { reply.map_err(for_share_group) } else { reply }
            }
            failure = call.groups().lost(&name) => Err(failure),
        }
    }
}

/// The term in which this node leads, or the reason why it cannot coordinate.
type LedTerm = Result<TermOfCall, Failure>;

/// The failure after the end of a term.
const DEPOSED: Failure = Failure::Refused(Refusal::OtherTerm);
