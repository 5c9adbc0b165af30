//! Bugs that skip a stage of a request, to prove that a checker catches them.

use keyspace::{LeaseQuery, Query};
use types::{GroupId, Planted, Role};

use crate::{
    api::{Fatal, Op, ReplyBody},
    engine::EngineContext,
    raft::{
        group::Group,
        groups::RaftGroups,
        parts::leases::renewals::LeaseWait,
        replica::members,
        requests::{ActiveRequest, RoutedRequest, Stage},
    },
};

/// Whether a leader with a bug has answered a keep-alive at once.
pub(super) fn keep_alive(
    engine: &mut RaftGroups,
    context: &mut EngineContext<'_>,
    id: GroupId,
    request: u64,
    asked: &RoutedRequest,
) -> Result<bool, Fatal> {
    let Op::Query(query @ Query::Lease(LeaseQuery::KeepAlive { .. })) = &asked.request.op else {
        return Ok(false);
    };
    let leads = engine.groups[id].raft.role() == Role::Leader;
    if !context.has_bug(Planted::KeepAliveUnconfirmed) || !leads {
        return Ok(false);
    }
    let mut group = engine.groups.take(id).expect("it was just there");
    let mut answer = keyspace::answer(context.store, id, query)?;
    if !matches!(
        group.leases.tell_time(context, &group.replica, context.now.mono_ms, query, &mut answer),
        Some(LeaseWait::Expiry(_))
    ) {
        engine.requests.insert(
            context.config.lane_of(id),
            request,
            ActiveRequest::new(asked, Stage::Reading),
        );
        let acks = members::confirmed_by(group.raft.members());
        engine.answer_confirmed(context, request, &group, ReplyBody::Answer(answer), acks);
    }
    engine.groups.insert(group);
    Ok(true)
}

/// A leader with a bug answers a program without changes at once.
pub(super) fn answer_early(engine: &mut RaftGroups, context: &mut EngineContext<'_>, group: &Group, id: u64) {
    if context.has_bug(Planted::UnchangedAnsweredEarly)
        && let Some(body) = engine.requests.release_answer(id)
    {
        let acks = members::confirmed_by(group.raft.members());
        engine.answer_confirmed(context, id, group, body, acks);
    }
}
