//! The join token: everything that a new node needs to find and trust its cluster.
//!
//! As text, a token is one line: `quorate-join-1.` and its fields as JSON, in URL-safe base64. A token with a key is a
//! secret. No error and no `Debug` output quotes a token.

use std::{collections::BTreeMap, fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use types::{ClusterId, NodeId, Timing};

use crate::access::ClusterSetup;

const PREFIX: &str = "quorate-join-1.";
/// Longest token, in bytes.
const TOKEN_BYTES_MAX: usize = 256 * 1024;
const CERTIFICATE_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";

/// Permission and directions for one empty disk to join a cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The cluster's ID.
    #[serde(with = "as_text")]
    pub cluster: ClusterId,
    /// The new node's number.
    pub node: NodeId,
    /// The invitation's random number.
    pub invitation: u64,
    /// A revision of the topology that has the invitation.
    pub revision: u64,
    /// The peer addresses of the members and of the new node.
    pub peers: BTreeMap<NodeId, String>,
    /// The cluster's timing.
    pub timing: Timing,
    /// The APIs of the members at the time of the invitation.
    #[serde(default)]
    pub setup: ClusterSetup,
    /// The end of the invitation, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub ends_ms: u64,
    /// The certificates of the cluster's authorities, as PEM.
    pub authority: String,
    /// The new node's certificate, as PEM.
    pub certificate: Option<String>,
    /// The key of that certificate, as PEM.
    pub key: Option<String>,
}

/// Reasons why a text is not a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    /// The text is something else.
    #[error("it is not a join token of this release; use the output of `quorate node add`")]
    NotToken,
    /// The text begins like a token.
    #[error("the join token is damaged or incomplete; copy it again, or repeat `quorate node add`")]
    Damaged,
}

impl JoinToken {
    /// The token as one line, without a line ending.
    pub fn to_text(&self) -> String {
        let fields = serde_json::to_vec(self).expect("a token is plain data");
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(fields))
    }
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    /// Reads a token. White space is ignored, since terminals and editors wrap long lines.
    fn from_str(text: &str) -> Result<JoinToken, JoinTokenError> {
        let encoded = text.trim_start().strip_prefix(PREFIX).filter(|_| text.len() <= TOKEN_BYTES_MAX);
        let encoded: String = encoded.ok_or(JoinTokenError::NotToken)?.split_whitespace().collect();
        let fields = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| JoinTokenError::Damaged)?;
        let token: JoinToken = serde_json::from_slice(&fields).map_err(|_| JoinTokenError::Damaged)?;
        if token.certificate.is_some() == token.key.is_some() {
            Ok(token)
        } else {
            Err(JoinTokenError::Damaged)
        }
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("cluster", &self.cluster)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// The certificates in a PEM file. A key in the same file must not reach a token.
pub(crate) fn certificates_in(pem: &str) -> String {
    let bodies =
        pem.split(CERTIFICATE_BEGIN).skip(1).filter_map(|rest| Some(rest.split_once(CERTIFICATE_END)?.0));
    bodies.flat_map(|body| [CERTIFICATE_BEGIN, body, CERTIFICATE_END, "\n"]).collect()
}

mod as_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use types::ClusterId;

    pub fn serialize<S: Serializer>(cluster: &ClusterId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(cluster)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ClusterId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            cluster: ClusterId([7; 16]),
            node: NodeId(3),
            invitation: 0x5ec2_e75e_c2e7,
            revision: 9,
            peers: [(NodeId(0), "a:7500".to_owned()), (NodeId(3), "[::1]:7503".to_owned())].into(),
            timing: Timing::default(),
            setup: ClusterSetup::default(),
            ends_ms: 1,
            authority: "authority".to_owned(),
            certificate: Some("certificate".to_owned()),
            key: Some("the private key".to_owned()),
        }
    }

    #[test]
    fn a_token_is_not_shown() {
        let shown = format!("{:?}", token());
        assert!(!shown.contains("private") && !shown.contains(&token().invitation.to_string()), "{shown}");
    }

    #[test]
    fn a_certificate_needs_its_key() {
        let text = JoinToken { key: None, ..token() }.to_text();
        assert_eq!(text.parse::<JoinToken>(), Err(JoinTokenError::Damaged));
    }

    #[test]
    fn only_certificates_are_taken_from_the_file_of_authorities() {
        let section =
            |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        let (old, new) = (section("CERTIFICATE", "b2xk"), section("CERTIFICATE", "bmV3"));
        let file = format!("# old\n{old}{}{new}", section("PRIVATE KEY", "a2V5"));
        assert_eq!(certificates_in(&file), old + &new);
    }

    proptest! {
        #[test]
        fn a_wrapped_token_is_read_and_a_part_is_not(at in any::<prop::sample::Index>(), invitation in any::<u64>()) {
            let token = JoinToken { invitation, ..token() };
            let text = token.to_text();
            let (head, tail) = text.split_at(PREFIX.len() + at.index(text.len() - PREFIX.len()));
            let wrapped = format!(" {head}\r\n{tail}\n");
            prop_assert_eq!(wrapped.parse::<JoinToken>(), Ok(token));
            prop_assert_eq!(head.parse::<JoinToken>(), Err(JoinTokenError::Damaged));
        }

        #[test]
        fn other_text_is_an_error(text in "\\PC{0,80}", bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            prop_assert_eq!(text.parse::<JoinToken>(), Err(JoinTokenError::NotToken));
            let encoded = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
            prop_assert_eq!(encoded.parse::<JoinToken>(), Err(JoinTokenError::Damaged));
        }
    }
}
