//! Requests that list, describe and delete groups. A group that a request repeats is answered once.

use std::collections::BTreeSet;

use kafka::{
    Code, Failure, Role,
    groups::{Group, State, messages::*},
};
use stream::{Change, ChangeResult, Refusal};

use super::{LedTerm, term::summaries};

/// Kafka's bits for READ, DELETE and DESCRIBE. Without ACLs, each client may do all of them.
const ALL_OPERATIONS: i32 = (1 << 3) | (1 << 6) | (1 << 8);

fn distinct(mut names: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

fn operations(requested: bool) -> i32 {
    if requested { ALL_OPERATIONS } else { i32::MIN }
}

pub(super) async fn list(term: LedTerm, request: ListGroupsRequest) -> ListGroupsResponse {
    // Clients join the lists of all brokers, and a follower coordinates no group.
    if let Err(Failure::Refused(Refusal::OtherTerm)) = term {
        return ListGroupsResponse::default();
    }
    let Ok(mut groups) = all(term).await else {
        return ListGroupsResponse { error_code: Code::COORDINATOR_NOT_AVAILABLE, ..Default::default() };
    };
    let [states, types] = [request.states_filter, request.types_filter].map(|filter| {
        let wanted: BTreeSet<_> = filter.iter().map(|name| name.trim().to_ascii_lowercase()).collect();
        move |name: &str| wanted.is_empty() || wanted.contains(&name.to_ascii_lowercase())
    });
    groups.retain(|group| states(&group.group_state) && types(&group.group_type));
    ListGroupsResponse { groups, ..Default::default() }
}

async fn all(term: LedTerm) -> Result<Vec<ListedGroup>, Failure> {
    let (term, mut groups) = (term?, Vec::new());
    for (group_id, summary) in summaries(term.leader()).await? {
        let state = match summary.members {
            0 => State::Empty,
            _ => term.slot(&group_id)?.with(|group| group.state()).await?,
        };
        // Kafka shows a group that only has offsets as classic.
        let group_type = if summary.kind.is_empty() { "classic".into() } else { summary.kind };
        let protocol_type = summary.protocol_type;
        groups.push(ListedGroup { group_id, protocol_type, group_state: state.name(), group_type });
    }
    Ok(groups)
}

/// Looks at a group without keeping it in memory. Only the stored state says whether an empty group exists.
async fn view<T>(
    term: LedTerm,
    name: &str,
    look: impl Fn(&Group) -> Option<T>,
) -> Result<Option<T>, Failure> {
    let term = term?;
    if let Some(slot) = term.loaded(name)
        && let Some(seen) = slot.with(|group| (!group.is_empty()).then(|| look(group))).await?
    {
        return Ok(seen);
    }
    Ok(term.read(name).await?.as_ref().and_then(look))
}

pub(super) async fn describe_classic(
    term: LedTerm,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let authorized_operations = operations(request.include_authorized_operations);
    let mut response = DescribeGroupsResponse::default();
    for group_id in distinct(request.groups) {
        let result = view(term.clone(), &group_id, Group::describe_classic).await;
        let (error_code, _) = Role::Coordinator.report(&result);
        let dead = || ClassicDescription { group_state: State::Dead.name(), ..Default::default() };
        let found = result.map(|found| found.unwrap_or_else(dead)).unwrap_or_default();
        response.groups.push(ClassicDescription { error_code, group_id, authorized_operations, ..found });
    }
    response
}

pub(super) async fn describe_consumers(
    term: LedTerm,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let authorized_operations = operations(request.include_authorized_operations);
    let mut response = ConsumerGroupDescribeResponse::default();
    for group_id in distinct(request.group_ids) {
        let result = describe_consumer(term.clone(), &group_id).await;
        let (error_code, error_message) = Role::Coordinator.report(&result);
        let found = ConsumerDescription { group_id, authorized_operations, ..result.unwrap_or_default() };
        response.groups.push(ConsumerDescription { error_code, error_message, ..found });
    }
    response
}

async fn describe_consumer(term: LedTerm, name: &str) -> Result<ConsumerDescription, Failure> {
    let topics = term.clone()?.leader().topics().await?;
    let found = view(term, name, |group| group.describe_consumer(&topics)).await?;
    found.ok_or_else(|| {
        Code::GROUP_ID_NOT_FOUND.because("the group does not exist, or uses the classic protocol")
    })
}

pub(super) async fn delete(term: LedTerm, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut response = DeleteGroupsResponse::default();
    for group_id in distinct(request.groups_names) {
        let (error_code, _) = Role::Coordinator.report(&delete_one(term.clone(), &group_id).await);
        response.results.push(DeletedGroup { group_id, error_code });
    }
    response
}

async fn delete_one(term: LedTerm, name: &str) -> Result<ChangeResult, Failure> {
    let (term, change) = (term?, Change::DeleteGroup { group: name.to_owned() });
    let outcome = term.slot(name)?.with(|group| group.is_empty().then(|| term.submit(change))).await?;
    outcome.ok_or(Refusal::GroupBusy)?.await
}
