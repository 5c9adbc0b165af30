//! Reading and changing the settings of topics, their defaults, and share groups. Other settings can only be read.

use access::{Action, Kind, Need};
use kafka::{
    Code, Failure, Role,
    codec::Wire,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, AlteredResource, DescribeConfigsRequest,
        DescribeConfigsResponse, DescribedConfig, DescribedResource, ListConfigResourcesRequest,
        ListConfigResourcesResponse, ListedResource, Resource,
    },
    settings::{
        Settings,
        group::{self, GroupChanges},
    },
    share,
};
use stream::{Change, Contract, GroupSettings, JobChange, Refusal};
use types::contract::Read;

use super::{
    Call, Close, Response,
    api::KafkaApi,
    topics::{ATTEMPTS_MAX, Admin, each},
};

// Kafka's numbers for the types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;
const RESOURCE_TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

pub(super) async fn list(call: &Call) -> Result<Response, Close> {
    let ListConfigResourcesRequest { resource_types } = call.decode()?;
    let wanted: &[i8] = match call.version() {
        0 => &[CLIENT_METRICS],
        _ if resource_types.is_empty() => &RESOURCE_TYPES,
        _ => &resource_types,
    };
    let listed = resources(call, wanted).await;
    let (error_code, _) = Role::Controller.report(&listed);
    let config_resources = listed.unwrap_or_default();
    Ok(call.respond(&ListConfigResourcesResponse { throttle_time_ms: 0, error_code, config_resources }))
}

/// The visible resources of these types that have settings of their own.
async fn resources(call: &Call, wanted: &[i8]) -> Result<Vec<ListedResource>, Failure> {
    if !wanted.iter().all(|wanted| RESOURCE_TYPES.contains(wanted)) {
        return Err(Code::UNSUPPORTED_VERSION.because("the type of resource is unknown"));
    }
    let mut listed = Vec::new();
    if wanted.contains(&TOPIC) {
        let topics = call.kafka_api().keyspace().topics(Read::Strong).await?;
        for topic in topics.iter().filter(|topic| call.topics().allows(&topic.name)) {
            listed.push(ListedResource { resource_name: topic.name.clone(), resource_type: TOPIC });
        }
    }
    if wanted.contains(&BROKER) {
        for broker in call.kafka_api().brokers(&[]) {
            listed.push(ListedResource { resource_name: broker.node_id.to_string(), resource_type: BROKER });
        }
    }
    Ok(listed)
}

pub(super) async fn describe(call: &Call) -> Result<Response, Close> {
    let DescribeConfigsRequest { resources, include_synonyms, include_documentation } = call.decode()?;
    let admin = &Admin::begin(call).await;
    let results = each(resources, |resource| async move {
        let configs = settings_of(call, admin, &resource).await;
        let (error_code, error_message) = Role::Controller.report(&configs);
        let Resource { resource_type, resource_name, configs: wanted } = resource;
        let mut configs = configs.unwrap_or_default();
        configs.retain(|config| wanted.is_empty() || wanted.contains(&config.name));
        for config in &mut configs {
            config.synonyms.retain(|_| include_synonyms);
            config.documentation.take_if(|_| !include_documentation);
        }
        DescribedResource { error_code, error_message, resource_type, resource_name, configs }
    });
    Ok(call.respond(&DescribeConfigsResponse { throttle_time_ms: 0, results: results.await? }))
}

async fn settings_of(
    call: &Call,
    admin: &Admin<'_>,
    resource: &Resource<String>,
) -> Result<Vec<DescribedConfig>, Failure> {
    let kafka_api = call.kafka_api();
    let (settings, config) = (kafka_api.settings(), kafka_api.config());
    match resource.resource_type {
        TOPIC => {
            let name = &resource.resource_name;
            Ok(settings.describe(&admin.topics_for(name).await?.require(name)?.contract))
        }
        BROKER => Ok(settings.describe_broker(
            config.auto_create_topics,
            config.initial_rebalance_delay_ms,
            kafka_api.config().transaction_max_timeout_ms,
            admin.defaults()?,
        )),
        GROUP => {
            let name = &resource.resource_name;
            let (stored, topics) =
                (group_settings(call, name).await?, kafka_api.keyspace().unconfirmed_topics().await);
            Ok(group::describe(&stored, topics.iter().any(|topic| topic.contract.relies_on_offsets(name))))
        }
        BROKER_LOGGER | CLIENT_METRICS => Ok(Vec::new()),
        _ => Err(Code::INVALID_REQUEST.because("only topics, brokers and groups have settings")),
    }
}

/// A group that cannot have settings shows the defaults.
async fn group_settings(call: &Call, name: &str) -> Result<GroupSettings, Failure> {
    call.groups().precheck(name).await?;
    match call.kafka_api().keyspace().group_settings(name, Read::Strong).await {
        Err(failure) if failure == share::other_kind() => Ok(GroupSettings::new()),
        result => result,
    }
}

pub(super) async fn replace(call: &Call) -> Result<Response, Close> {
    alter(call, Settings::replace, group::replace, |config| &mut config.name).await
}

pub(super) async fn change(call: &Call) -> Result<Response, Close> {
    alter(call, Settings::change, group::change, |change| &mut change.name).await
}

async fn alter<C: Wire>(
    call: &Call,
    edit: fn(Settings, Contract, &[C]) -> Result<Contract, Failure>,
    edit_group: fn(&[C]) -> Result<GroupChanges, Failure>,
    name_of: fn(&mut C) -> &mut String,
) -> Result<Response, Close> {
    let AlterConfigsRequest::<C> { resources, validate_only } = call.decode()?;
    let (admin, settings) = (&Admin::begin(call).await, call.kafka_api().settings());
    let results = each(resources, |Resource { resource_type, resource_name, mut configs }| async move {
        let altered = match resource_type {
            TOPIC => {
                admin
                    .configure(&resource_name, validate_only, |contract| edit(settings, contract, &configs))
                    .await
            }
            BROKER if resource_name.is_empty() => {
                let renamed = configs
                    .iter_mut()
                    .map(name_of)
                    .try_for_each(|name| Settings::topic_name(name).map(|own| own.clone_into(name)));
                let edit = |template| renamed.clone().and_then(|()| edit(settings, template, &configs));
                alter_defaults(call, admin, validate_only, edit).await
            }
            GROUP => alter_group(call, &resource_name, validate_only, edit_group(&configs)).await,
            _ => Err(Code::INVALID_REQUEST
                .because("only topics, share groups and the defaults of all brokers can be altered")),
        };
        let (error_code, error_message) = Role::Controller.report(&altered);
        AlteredResource { error_code, error_message, resource_type, resource_name }
    });
    Ok(call.respond(&AlterConfigsResponse { throttle_time_ms: 0, results: results.await? }))
}

/// The first setting creates the group as a shared group.
async fn alter_group(
    call: &Call,
    name: &str,
    validate_only: bool,
    changes: Result<GroupChanges, Failure>,
) -> Result<(), Failure> {
    let keyspace = call.kafka_api().keyspace();
    call.groups().check(name).await?;
    let (mut changes, stored) = (changes?, keyspace.group_settings(name, Read::Strong).await?);
    changes.retain(|name, value| stored.get(name) != value.as_ref());
    if validate_only || changes.is_empty() {
        return Ok(());
    }
    call.groups().check_admin(name, "alter group").await?;
    let change = Change::Jobs { group: name.to_owned(), change: JobChange::Configure { changes } };
    keyspace.change(change).await.map(drop).map_err(share::for_share_group)
}

/// Stores new defaults, and gives them to the topics. A repetition completes an interrupted change.
async fn alter_defaults(
    call: &Call,
    admin: &Admin<'_>,
    validate_only: bool,
    edit: impl Fn(Contract) -> Result<Contract, Failure>,
) -> Result<(), Failure> {
    let (kafka_api, keyspace) = (call.kafka_api(), call.kafka_api().keyspace());
    let need = Need::all(Action::AlterConfigs, kafka_api.config().keyspace.as_str(), Kind::Streams);
    keyspace
        .node()
        .check(&[need])
        .await
        .map_err(|problem| Failure::from(problem).denied_with(Code::CLUSTER_AUTHORIZATION_FAILED))?;
    for _ in 0..ATTEMPTS_MAX {
        let old = keyspace.overview(Read::Strong).await?.defaults;
        let new = edit(kafka_api.settings().template(&old))?.hints;
        admin.outdated(&new).await?;
        if validate_only {
            return Ok(());
        }
        match keyspace.change(Change::SetDefaults { old, new }).await {
            Err(Failure::Refused(Refusal::Taken)) => continue,
            result => result?,
        };
        return update_topics(kafka_api, admin).await.map_err(|failure| {
            let message = format!(
                "the defaults are stored, but a topic lacks them until the request is repeated: {failure}"
            );
            failure.code(Role::Controller).because(message)
        });
    }
    Err(contended())
}

/// Ends once all topics have the current defaults, which another request may change meanwhile.
async fn update_topics(kafka_api: &KafkaApi, admin: &Admin<'_>) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS_MAX {
        let defaults = kafka_api.keyspace().overview(Read::Strong).await?.defaults;
        let outdated = admin.outdated(&defaults).await?;
        if outdated.is_empty() {
            return Ok(());
        }
        admin.pass_on(outdated, &defaults).await?;
    }
    Err(contended())
}

fn contended() -> Failure {
    Code::REQUEST_TIMED_OUT.because("other clients kept changing the defaults or the topics; retry")
}
