//! API tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::SecretText;
use crate::strict::{given, given_whole};

/// The tokens that the caller may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    /// The tokens, sorted by user and ID.
    pub tokens: Vec<Token>,
}

/// An API token, without its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// ID of the token, which no other token ever gets.
    pub id: u64,
    /// The user whom the token logs in.
    pub user: String,
    /// Purpose of the token, in its creator's words.
    pub label: String,
    /// Time of the creation, in milliseconds since 1970.
    pub created_ms: u64,
    /// Time from which the token is rejected, in milliseconds since 1970; null if it does not expire.
    pub expires_ms: Option<u64>,
    /// The roles to which the token is limited; null if it has all roles of its user.
    pub roles: Option<Vec<String>>,
}

/// A token to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The user whom the token logs in; default: the caller.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Purpose of the token.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub label: String,
    /// Time after which the token is rejected, in milliseconds; default: never.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub ttl_ms: Option<u64>,
    /// Limits the token to these of its user's roles; default: all roles.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
}

/// A new token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenCreated {
    /// Text of the token, for the header `Authorization: Bearer TOKEN` or in place of a password. The cluster stores
    /// only a hash, so no later response has the text.
    pub secret: SecretText,
    /// Description of the token.
    pub token: Token,
}
