//! Messages about the quotas of clients. Only users have quotas here.

use crate::{Code, codec::messages};

const USER: &str = "user";
// Kafka's numbers for the ways to match a name. The third way selects defaults, which do not exist here.
const EXACT_NAME: i8 = 0;
const ANY_NAME: i8 = 2;

messages! {
    struct DescribeClientQuotasRequest {
        components: Vec<QuotaFilter>,
        strict: bool,
    }

    struct QuotaFilter {
        entity_type: String,
        match_type: i8,
        name: Option<String>,
    }

    struct DescribeClientQuotasResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        entries: Vec<EntityQuotas>,
    }

    struct EntityQuotas {
        entity: Vec<QuotaEntity>,
        values: Vec<Quota>,
    }

    struct QuotaEntity {
        entity_type: String,
        entity_name: String,
    }

    struct Quota {
        key: String,
        /// The bits of an `f64`.
        value_bits: i64,
    }
}

impl DescribeClientQuotasRequest {
    /// Whether the request asks for a user's quotas. Several filters ask for a combination, such as a user's client ID.
    pub fn selects(&self, user: &str) -> bool {
        match &self.components[..] {
            [] => !self.strict,
            [QuotaFilter { entity_type, match_type, name }] if entity_type == USER => {
                *match_type == ANY_NAME || (*match_type == EXACT_NAME && name.as_deref() == Some(user))
            }
            _ => false,
        }
    }
}

impl EntityQuotas {
    /// A user's limit, which counts the bytes of both directions together.
    pub fn of_user(name: String, bytes_per_s: u64) -> EntityQuotas {
        let value_bits = (bytes_per_s as f64).to_bits().cast_signed();
        EntityQuotas {
            entity: vec![QuotaEntity { entity_type: USER.to_owned(), entity_name: name }],
            values: ["consumer_byte_rate", "producer_byte_rate"]
                .map(|key| Quota { key: key.to_owned(), value_bits })
                .into(),
        }
    }
}
