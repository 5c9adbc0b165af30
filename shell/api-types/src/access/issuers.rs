//! Issuers of signed tokens, and the bindings of roles to claims.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::UserLimits;
use crate::strict::{given, object, objects};

/// The issuers that the caller may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Issuers {
    /// The issuers, ordered by name.
    pub issuers: Vec<Issuer>,
}

/// A service whose tokens log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Issuer {
    /// Name of the issuer.
    pub name: String,
    /// The claim `iss` of its tokens.
    pub url: String,
    /// The accepted values of the claim `aud`.
    pub audiences: Vec<String>,
    /// The client of `quorate login`; null if there is none.
    pub client_id: Option<String>,
    /// The scopes that `quorate login` requests besides `openid`.
    pub scopes: Vec<String>,
    /// Whether other machines may send tokens without TLS.
    pub allow_plaintext: bool,
    /// The authorities of its certificate as PEM; null for those of the system.
    pub authority: Option<String>,
    /// The address at which the nodes read its discovery document. The field is absent for the usual address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub discovery_url: Option<String>,
    /// Number of its public keys.
    pub keys: u64,
    /// Seconds since the responding node fetched the keys, or started; null for keys from a file.
    pub keys_age_s: Option<u64>,
    /// The cause if that node's last fetch has failed, or else null.
    pub fetch_failure: Option<String>,
    /// The bindings that the caller may change.
    pub bindings: Vec<RoleBinding>,
}

/// An issuer to add.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "IssuerToAdd")]
pub struct NewIssuer {
    /// Name of the issuer.
    pub name: String,
    /// The claim `iss` of its tokens.
    pub url: String,
    /// The accepted values of the claim `aud`.
    pub audiences: Vec<String>,
    /// The client of `quorate login`. It must be among the audiences.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The scopes that `quorate login` requests besides `openid`.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Whether other machines may send tokens without TLS.
    #[serde(default)]
    pub allow_plaintext: bool,
    /// The authorities of its certificate as PEM; default: those of each node's system.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
    /// The text of a JSON Web Key Set; default: the nodes fetch the keys.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// Whether to replace the settings of an issuer with this name and URL. Its bindings stay.
    #[serde(default)]
    pub replace: bool,
    /// The address at which the nodes read its discovery document; default: `/.well-known/openid-configuration` below
    /// `url`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub discovery_url: Option<String>,
}

/// Gives a role to the tokens that have all these claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
#[serde(deny_unknown_fields)]
pub struct RoleBinding {
    /// Name of the role.
    pub role: String,
    /// The claims.
    #[serde(deserialize_with = "objects")]
    pub claims: Vec<TokenClaim>,
    /// Limits of each subject. Among several bindings, the highest limit applies.
    #[serde(default, deserialize_with = "object")]
    pub limits: UserLimits,
}

/// A claim that a token must have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
#[serde(deny_unknown_fields)]
pub struct TokenClaim {
    /// Name of the claim, or a JSON pointer that begins with a slash.
    pub name: String,
    /// Its value, or an element of its list.
    pub value: String,
}

/// Changes of an issuer's bindings, which are made together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
#[serde(deny_unknown_fields)]
pub struct BindingsUpdate {
    /// Bindings to remove first.
    #[serde(default, deserialize_with = "objects")]
    pub unbind: Vec<RoleBinding>,
    /// Bindings to add.
    #[serde(default, deserialize_with = "objects")]
    pub bind: Vec<RoleBinding>,
}

/// The issuers at which a person can log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LoginIssuers {
    /// The issuers, ordered by name.
    pub issuers: Vec<LoginIssuer>,
}

/// The settings for a person's login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LoginIssuer {
    /// Name of the issuer.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// The client at the issuer, which is also the token's audience.
    pub client_id: String,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// Whether other machines may send tokens without TLS.
    pub allow_plaintext: bool,
}

/// The result of checking an issuer's token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TokenChecked {
    /// The first check that has failed; null if the token logs in.
    pub failed: Option<FailedCheck>,
    /// The issuer's name, a colon and the claim `sub`; null after a failure.
    pub subject: Option<String>,
    /// The roles of the matching bindings.
    pub roles: Vec<String>,
    /// The expiry in milliseconds since 1970; null after a failure.
    pub expires_ms: Option<u64>,
}

/// A check that a token has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FailedCheck {
    /// Stable name of the check, such as `audience`.
    pub check: String,
    /// Description for people.
    pub detail: String,
    /// The next step.
    pub next_step: String,
}
