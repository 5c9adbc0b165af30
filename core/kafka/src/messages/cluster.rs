//! Messages about versions, brokers and leaders.

use crate::{
    Api, Code,
    codec::{EmptyArray, Uuid, messages},
};

/// Kafka's features with their levels: the transactions of KIP-890, and the groups of KIP-848 and KIP-932.
const FEATURES: [(&str, i16); 3] = [("transaction.version", 2), ("group.version", 1), ("share.version", 1)];
/// Clients ignore finalized features whose epoch is below one that they have seen.
const FEATURES_EPOCH: i64 = 2;

messages! {
    struct ApiVersionsRequest {
        client_software_name: String [3..],
        client_software_version: String [3..],
    }

    struct ApiVersionsResponse {
        error_code: Code,
        api_keys: Vec<ApiVersion>,
        throttle_time_ms: i32 [1..],
        supported_features: Vec<Feature> [3.., tag 0],
        finalized_features_epoch: i64 [3.., tag 1] = -1,
        finalized_features: Vec<FinalizedFeature> [3.., tag 2],
    }

    struct ApiVersion {
        api_key: i16,
        min_version: i16,
        max_version: i16,
    }

    struct Feature {
        name: String,
        min_version: i16,
        max_version: i16,
    }

    struct FinalizedFeature {
        name: String,
        max_version_level: i16,
        min_version_level: i16,
    }

    struct MetadataRequest {
        topics: Option<Vec<WantedTopic>>,
        allow_auto_topic_creation: bool [4..] = true,
        include_cluster_authorized_operations: bool [8..=10],
        include_topic_authorized_operations: bool [8..],
    }

    struct WantedTopic {
        topic_id: Uuid [10..],
        name: Option<String>,
    }

    struct MetadataResponse {
        throttle_time_ms: i32 [3..],
        brokers: Vec<MetadataBroker>,
        cluster_id: String [2..],
        controller_id: i32 [1..] = -1,
        topics: Vec<TopicMetadata>,
        cluster_authorized_operations: i32 [8..=10] = i32::MIN,
    }

    struct MetadataBroker {
        node_id: i32,
        host: String,
        port: i32,
        rack: Option<String> [1..],
    }

    struct Broker {
        node_id: i32 = -1,
        host: String,
        port: i32 = -1,
        rack: Option<String>,
    }

    struct TopicMetadata {
        error_code: Code,
        name: Option<String>,
        topic_id: Uuid [10..],
        is_internal: bool [1..],
        partitions: Vec<PartitionMetadata>,
        topic_authorized_operations: i32 [8..] = i32::MIN,
    }

    struct PartitionMetadata {
        error_code: Code,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32 [7..] = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        offline_replicas: Vec<i32> [5..],
    }

    struct DescribeTopicPartitionsRequest {
        topics: Vec<TopicName>,
        response_partition_limit: i32,
        cursor: Option<PartitionCursor>,
    }

    struct TopicName {
        name: String,
    }

    struct PartitionCursor {
        topic_name: String,
        partition_index: i32,
    }

    struct DescribeTopicPartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<DescribedTopic>,
        next_cursor: Option<PartitionCursor>,
    }

    struct DescribedTopic {
        error_code: Code,
        name: String,
        topic_id: Uuid,
        is_internal: bool,
        partitions: Vec<DescribedPartition>,
        topic_authorized_operations: i32 = i32::MIN,
    }

    struct DescribedPartition {
        error_code: Code,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        eligible_leader_replicas: EmptyArray,
        last_known_elr: EmptyArray,
        offline_replicas: Vec<i32>,
    }

    struct FindCoordinatorRequest {
        key: String [0..=3],
        key_type: i8 [1..],
        coordinator_keys: Vec<String> [4..],
    }

    struct FindCoordinatorResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code [0..=3],
        error_message: Option<String> [1..=3],
        node_id: i32 [0..=3],
        host: String [0..=3],
        port: i32 [0..=3],
        coordinators: Vec<FoundCoordinator> [4..],
    }

    struct FoundCoordinator {
        key: String,
        node_id: i32,
        host: String,
        port: i32,
        error_code: Code,
        error_message: Option<String>,
    }

    struct DescribeClusterRequest {
        include_cluster_authorized_operations: bool,
        endpoint_type: i8 [1..] = 1,
        include_fenced_brokers: bool [2..],
    }

    struct DescribeClusterResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        endpoint_type: i8 [1..] = 1,
        cluster_id: String,
        controller_id: i32,
        brokers: Vec<DescribedBroker>,
        cluster_authorized_operations: i32 = i32::MIN,
    }

    struct DescribedBroker {
        node_id: i32,
        host: String,
        port: i32,
        rack: Option<String>,
        is_fenced: bool [2..],
    }
}

impl ApiVersionsRequest {
    /// The major and minor release of librdkafka, if the client is that library or one of its bindings. A binding may
    /// put its own release first, as in `1.2.0-librdkafka-2.10.0`. An unreadable number is 0.
    pub fn librdkafka_release(&self) -> Option<[u32; 2]> {
        let is_library =
            ["rdkafka", "confluent-kafka"].iter().any(|name| self.client_software_name.contains(name));
        let mut numbers =
            self.client_software_version.rsplit("rdkafka-").next()?.trim_start_matches('v').split('.');
        is_library
            .then(|| [(); 2].map(|()| numbers.next().and_then(|number| number.parse().ok()).unwrap_or(0)))
    }
}

impl ApiVersionsResponse {
    /// The response to a request of this version. It lists the versions even if it refuses the request, so that the
    /// client can retry.
    pub fn to(version: i16) -> ApiVersionsResponse {
        let offer = |api: &Api| {
            let (min_version, max_version) = api.versions().into_inner();
            ApiVersion { api_key: *api as i16, min_version, max_version }
        };
        let is_served = Api::ApiVersions.versions().contains(&version);
        let supported =
            FEATURES.map(|(name, level)| Feature { name: name.into(), min_version: 1, max_version: level });
        let finalized = FEATURES.map(|(name, level)| FinalizedFeature {
            name: name.into(),
            max_version_level: level,
            min_version_level: level,
        });
        ApiVersionsResponse {
            error_code: if is_served { Code::NONE } else { Code::UNSUPPORTED_VERSION },
            api_keys: Api::ALL.iter().map(offer).collect(),
            throttle_time_ms: 0,
            supported_features: supported.into(),
            finalized_features_epoch: FEATURES_EPOCH,
            finalized_features: finalized.into(),
        }
    }
}

impl From<Broker> for MetadataBroker {
    fn from(Broker { node_id, host, port, rack }: Broker) -> MetadataBroker {
        MetadataBroker { node_id, host, port, rack }
    }
}

impl From<PartitionMetadata> for DescribedPartition {
    fn from(partition: PartitionMetadata) -> DescribedPartition {
        DescribedPartition {
            error_code: partition.error_code,
            partition_index: partition.partition_index,
            leader_id: partition.leader_id,
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replica_nodes,
            isr_nodes: partition.isr_nodes,
            offline_replicas: partition.offline_replicas,
            ..DescribedPartition::default()
        }
    }
}
