//! Messages about settings. The items of an `AlterConfigsRequest` are `Config`s, or in IncrementalAlterConfigs
//! `ConfigChange`s.

use crate::{Code, codec::messages};

messages! {
    struct Resource<C> {
        resource_type: i8,
        resource_name: String,
        configs: Vec<C>,
    }

    struct ListConfigResourcesRequest {
        resource_types: Vec<i8> [1..],
    }

    struct ListConfigResourcesResponse {
        throttle_time_ms: i32,
        error_code: Code,
        config_resources: Vec<ListedResource>,
    }

    struct ListedResource {
        resource_name: String,
        resource_type: i8 [1..],
    }

    struct DescribeConfigsRequest {
        resources: Vec<Resource<String>>,
        include_synonyms: bool [1..],
        include_documentation: bool [3..],
    }

    struct DescribeConfigsResponse {
        throttle_time_ms: i32,
        results: Vec<DescribedResource>,
    }

    struct DescribedResource {
        error_code: Code,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
        configs: Vec<DescribedConfig>,
    }

    struct DescribedConfig {
        name: String,
        value: String,
        read_only: bool,
        is_default: bool [0],
        config_source: i8 [1..],
        is_sensitive: bool,
        synonyms: Vec<Synonym> [1..],
        config_type: i8 [3..],
        documentation: Option<String> [3..],
    }

    struct Synonym {
        name: String,
        value: String,
        source: i8,
    }

    struct AlterConfigsRequest<C> {
        resources: Vec<Resource<C>>,
        validate_only: bool,
    }

    struct Config {
        name: String,
        value: Option<String>,
    }

    struct ConfigChange {
        name: String,
        config_operation: i8,
        value: Option<String>,
    }

    struct AlterConfigsResponse {
        throttle_time_ms: i32,
        results: Vec<AlteredResource>,
    }

    struct AlteredResource {
        error_code: Code,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
    }
}
