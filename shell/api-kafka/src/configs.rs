//! Reading and changing the settings of topics. The settings of brokers can only be read.

use kafka::{
    Code, Failure, Role,
    codec::Wire,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, AlteredResource, DescribeConfigsRequest,
        DescribeConfigsResponse, DescribedConfig, DescribedResource, Resource,
    },
    settings::Settings,
};
use stream::Contract;

use super::{
    Call, Close, Response,
    api::KafkaApi,
    topics::{Admin, each},
};

// Kafka's numbers for the types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

pub(super) async fn describe(call: &Call) -> Result<Response, Close> {
    let DescribeConfigsRequest { resources, include_synonyms, include_documentation } = call.decode()?;
    let admin = &Admin::begin(call).await;
    let results = each(resources, |resource| async move {
        let configs = settings_of(call.kafka_api(), admin, &resource).await;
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
    kafka_api: &KafkaApi,
    admin: &Admin<'_>,
    resource: &Resource<String>,
) -> Result<Vec<DescribedConfig>, Failure> {
    let (settings, config) = (kafka_api.settings(), kafka_api.config());
    match resource.resource_type {
        TOPIC => {
            let name = &resource.resource_name;
            Ok(settings.describe(&admin.topics_for(name).await?.require(name)?.contract))
        }
        BROKER => Ok(settings.describe_broker(config.auto_create_topics, config.initial_rebalance_delay_ms)),
        _ => Err(Code::INVALID_REQUEST.because("only topics and brokers have settings")),
    }
}

pub(super) async fn replace(call: &Call) -> Result<Response, Close> {
    alter(call, Settings::replace).await
}

pub(super) async fn change(call: &Call) -> Result<Response, Close> {
    alter(call, Settings::change).await
}

async fn alter<C: Wire>(
    call: &Call,
    edit: fn(Settings, Contract, &[C]) -> Result<Contract, Failure>,
) -> Result<Response, Close> {
    let AlterConfigsRequest::<C> { resources, validate_only } = call.decode()?;
    let (admin, settings) = (&Admin::begin(call).await, call.kafka_api().settings());
    let results = each(resources, |Resource { resource_type, resource_name, configs }| async move {
        let altered = if resource_type == TOPIC {
            admin.alter(&resource_name, validate_only, |contract| edit(settings, contract, &configs)).await
        } else {
            Err(Code::INVALID_REQUEST
                .because("only topics can be altered; edit [kafka] in each node's configuration"))
        };
        let (error_code, error_message) = Role::Controller.report(&altered);
        AlteredResource { error_code, error_message, resource_type, resource_name }
    });
    Ok(call.respond(&AlterConfigsResponse { throttle_time_ms: 0, results: results.await? }))
}
