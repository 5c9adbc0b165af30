//! Requests about users, their quotas and ACLs. Until access is enforced, they reach only the Kafka API's own users.

use std::{collections::BTreeSet, sync::OnceLock};

use access::{Change, Need, Record};
use gateway::kafka_users;
use kafka::{
    Code, Failure, Role,
    acls::Acls,
    messages::{
        Acl, AclFilter, AclsRequest, AclsResponse, AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, CreatedAcl, CredentialInfo, DeletedAcl, DeletedAcls,
        DescribeAclsResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribeUserScramCredentialsRequest,
        DescribeUserScramCredentialsResponse, DescribedUser, EntityQuotas, NamedResult,
    },
    sasl::{CredentialChange, Users, changes_by_user, changes_of_user},
};
use types::{ErrorCode, Problem};

use super::{Call, Close, Response};

/// Most filters of a DeleteAcls. Each is compared with all grants.
const FILTERS_MAX: usize = 1_024;

/// Clients retry after the code for a conflict, which cannot help against a rule for changes of users.
fn failure(problem: Problem) -> Failure {
    match problem.code {
        ErrorCode::Conflict => Code::POLICY_VIOLATION.because(Failure::from(problem).to_string()),
        _ => Failure::from(problem).denied_with(Code::CLUSTER_AUTHORIZATION_FAILED),
    }
}

/// The users and roles that the caller administers.
async fn administered(call: &Call) -> Result<Record, Failure> {
    let gateway = call.kafka_api().gateway();
    if !gateway.is_enforced() {
        return Err(Code::SECURITY_DISABLED.because(if gateway.has_stored_users() {
            "ACLs need enforced access; use quorate role grant, or run quorate access enable"
        } else {
            "ACLs need enforced access; run quorate user add, and then quorate access enable"
        }));
    }
    call.check_administrator().await.map_err(failure)?;
    call.kafka_api().keyspace().node().users().await.map_err(failure)
}

/// The verifiers, and the names of the users whom the caller may see.
async fn credentials(call: &Call) -> Result<(Users, BTreeSet<String>), Failure> {
    let (gateway, node) = (call.kafka_api().gateway(), call.kafka_api().keyspace().node());
    if !gateway.is_enforced() {
        let users = kafka_users::read(node).await.map_err(failure)?;
        let names = users.names().cloned().collect();
        return Ok((users, names));
    }
    let visible = administered(call).await?;
    let users = gateway.scram_users(node.caller()).await.map_err(failure)?;
    let names = users.names().filter(|name| visible.users.contains_key(*name)).cloned().collect();
    Ok((users, names))
}

pub(super) async fn describe_users(call: &Call) -> Result<Response, Close> {
    let request: DescribeUserScramCredentialsRequest = call.decode()?;
    let known = credentials(call).await;
    let (error_code, error_message) = Role::Controller.report(&known);
    let results = match &known {
        Ok((users, names)) if request.users.is_empty() => {
            names.iter().map(|name| describe(users, names, name)).collect()
        }
        Ok((users, names)) => request.users.iter().map(|user| describe(users, names, &user.name)).collect(),
        Err(_) => Vec::new(),
    };
    Ok(call.respond(&DescribeUserScramCredentialsResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        results,
    }))
}

fn describe(users: &Users, visible: &BTreeSet<String>, name: &str) -> DescribedUser {
    let infos = users.credentials(name).filter(|_| visible.contains(name)).map(|(scram, iterations)| {
        CredentialInfo { mechanism: scram as i8, iterations: iterations.cast_signed() }
    });
    let credential_infos: Vec<_> = infos.collect();
    let error_code = if credential_infos.is_empty() { Code::RESOURCE_NOT_FOUND } else { Code::NONE };
    DescribedUser { user: name.to_owned(), error_code, error_message: None, credential_infos }
}

pub(super) async fn alter_users(call: &Call) -> Result<Response, Close> {
    let request: AlterUserScramCredentialsRequest = call.decode()?;
    let by_user = changes_by_user(&request);
    let report = |name: &str, result: &Result<(), Failure>| {
        let (error_code, error_message) = Role::Controller.report(result);
        NamedResult { name: name.to_owned(), error_code, error_message }
    };
    let altered: Result<_, Failure> = if call.kafka_api().gateway().is_enforced() {
        async {
            let (visible, mut results) = (administered(call).await?, Vec::new());
            for (name, changes) in &by_user {
                results.push(report(name, &alter_user(call, &visible, name, changes).await));
            }
            Ok(results)
        }
        .await
    } else {
        kafka_users::change(call.kafka_api().keyspace().node(), |users| users.alter(&request))
            .await
            .map_err(failure)
    };
    let results = altered.unwrap_or_else(|failure| {
        let failed = Err(failure);
        by_user.keys().map(|name| report(name, &failed)).collect()
    });
    Ok(call.respond(&AlterUserScramCredentialsResponse { throttle_time_ms: 0, results }))
}

/// Changes the verifiers of a stored user, or adds the user.
async fn alter_user(
    call: &Call,
    visible: &Record,
    name: &str,
    changes: &[CredentialChange<'_>],
) -> Result<(), Failure> {
    let node = call.kafka_api().keyspace().node();
    let owner = (!node.may(&Need::Root)).then_some(call.kafka_api().config().keyspace.as_str());
    // The closure can only fail with a `Problem`, so Kafka's own code for invalid changes leaves it this way.
    let invalid = OnceLock::new();
    let changed = node.change_users(|record| {
        if owner.is_some() && record.users.contains_key(name) && !visible.users.contains_key(name) {
            node.note_denial("change access", format!("change the user {name:?}"));
            return Err(node.caller().denial(&Need::Root));
        }
        changes_of_user(record, name, owner, changes).map_err(|refusal| {
            let message = invalid.get_or_init(|| refusal).to_string();
            Problem::not_applied(ErrorCode::InvalidArgument, message, "correct the request")
        })
    });
    let changed = changed.await;
    changed.map(drop).map_err(|problem| invalid.into_inner().unwrap_or_else(|| failure(problem)))
}

pub(super) async fn describe_quotas(call: &Call) -> Result<Response, Close> {
    let request: DescribeClientQuotasRequest = call.decode()?;
    if !call.kafka_api().gateway().is_enforced() {
        return Ok(call.respond(&DescribeClientQuotasResponse::default()));
    }
    let record = administered(call).await;
    let (error_code, error_message) = Role::Controller.report(&record);
    let users = record.into_iter().flat_map(|record| record.users).filter(|(name, _)| request.selects(name));
    let entries = users
        .filter_map(|(name, user)| Some(EntityQuotas::of_user(name, user.limits.bytes_per_s?)))
        .collect();
    Ok(call.respond(&DescribeClientQuotasResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        entries,
    }))
}

/// No request creates a delegation token, so the list is empty.
pub(super) fn describe_tokens(call: &Call) -> Result<Response, Close> {
    call.decode::<DescribeDelegationTokenRequest>()?;
    Ok(call.respond(&DescribeDelegationTokenResponse::default()))
}

fn acls_of<'a>(call: &'a Call, record: &'a Record) -> Acls<'a> {
    Acls::of(record, &call.kafka_api().config().keyspace)
}

pub(super) async fn describe_acls(call: &Call) -> Result<Response, Close> {
    let filter: AclFilter = call.decode()?;
    let record = administered(call).await;
    let (error_code, error_message) = Role::Controller.report(&record);
    let resources = record.map(|record| acls_of(call, &record).describe(&filter));
    let resources = resources.unwrap_or_default();
    Ok(call.respond(&DescribeAclsResponse { throttle_time_ms: 0, error_code, error_message, resources }))
}

/// The valid ACLs of a request are created together or not at all.
pub(super) async fn create_acls(call: &Call) -> Result<Response, Close> {
    let AclsRequest::<Acl> { acls } = call.decode()?;
    let planned = match administered(call).await {
        Ok(record) => acls_of(call, &record).create(&acls),
        Err(failure) => vec![Err(failure); acls.len()],
    };
    let applied = apply(call, planned.iter().flatten().cloned().collect()).await;
    let results = planned.into_iter().map(|planned| {
        let (error_code, error_message) = Role::Controller.report(&planned.and_then(|_| applied.clone()));
        CreatedAcl { error_code, error_message }
    });
    Ok(call.respond(&AclsResponse { throttle_time_ms: 0, results: results.collect() }))
}

/// The ACLs of all filters are deleted together or not at all.
pub(super) async fn delete_acls(call: &Call) -> Result<Response, Close> {
    let AclsRequest::<AclFilter> { acls: filters } = call.decode()?;
    let deleted = delete(call, &filters).await;
    let (error_code, error_message) = Role::Controller.report(&deleted);
    let results =
        deleted.unwrap_or_else(|_| vec![Vec::new(); filters.len()]).into_iter().map(|acls| DeletedAcls {
            error_code,
            error_message: error_message.clone(),
            matching_acls: acls.into_iter().map(DeletedAcl::from).collect(),
        });
    Ok(call.respond(&AclsResponse { throttle_time_ms: 0, results: results.collect() }))
}

async fn delete(call: &Call, filters: &[AclFilter]) -> Result<Vec<Vec<Acl>>, Failure> {
    let record = administered(call).await?;
    if filters.len() > FILTERS_MAX {
        return Err(
            Code::POLICY_VIOLATION.because(format!("no ACL was deleted: send at most {FILTERS_MAX} filters"))
        );
    }
    let (mut acls, mut changes) = (acls_of(call, &record), Vec::new());
    let deleted = filters.iter().map(|filter| acls.delete(filter, &mut changes)).collect();
    apply(call, changes).await.map(|()| deleted)
}

async fn apply(call: &Call, changes: Vec<Change>) -> Result<(), Failure> {
    if changes.is_empty() {
        return Ok(());
    }
    call.kafka_api().keyspace().node().change_users(|_| Ok(changes.clone())).await.map(drop).map_err(failure)
}
