//! The node's name in its certificate.

use std::{fmt, str::FromStr};

use rustls_pki_types::{CertificateDer, ServerName};
use types::{ClusterId, NodeId};
use x509_parser::extensions::GeneralName;

const SUFFIX: &str = ".quorate.internal";

/// Identity of a node in a cluster. As text, and as a DNS name in the certificate, it is `node-<id>.<cluster
/// id>.quorate.internal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
}

/// Error for a certificate that does not identify one node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The certificate is not in X.509 format.
    #[error("a certificate that cannot be parsed")]
    Malformed,
    /// The certificate has no alternative name in the right format, or several.
    #[error("{count} nodes by name, expected exactly one `node-<id>.<cluster id>{SUFFIX}`")]
    NotOneNode {
        /// Number of names in the right format.
        count: usize,
    },
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node-{}.{}{SUFFIX}", self.node, self.cluster)
    }
}

impl FromStr for NodeIdentity {
    type Err = IdentityError;

    fn from_str(name: &str) -> Result<NodeIdentity, IdentityError> {
        let parse = || {
            let (node, cluster) = name.strip_suffix(SUFFIX)?.strip_prefix("node-")?.split_once('.')?;
            let identity = NodeIdentity { cluster: cluster.parse().ok()?, node: NodeId(node.parse().ok()?) };
            // Only one spelling is valid: no leading zeros, signs or upper case.
            (identity.to_string() == name).then_some(identity)
        };
        parse().ok_or(IdentityError::NotOneNode { count: 0 })
    }
}

impl NodeIdentity {
    /// The node that a certificate is for, from its subject alternative names. It does not check whether the
    /// certificate can be trusted.
    ///
    /// # Errors
    /// [`IdentityError`] unless the certificate names exactly one node.
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Result<NodeIdentity, IdentityError> {
        let (_, certificate) =
            x509_parser::parse_x509_certificate(certificate).map_err(|_| IdentityError::Malformed)?;
        let names = certificate.subject_alternative_name().map_err(|_| IdentityError::Malformed)?;
        let identities: Vec<NodeIdentity> = names
            .iter()
            .flat_map(|names| &names.value.general_names)
            .filter_map(|name| match name {
                GeneralName::DNSName(name) => name.parse().ok(),
                _ => None,
            })
            .collect();
        match identities[..] {
            [identity] => Ok(identity),
            _ => Err(IdentityError::NotOneNode { count: identities.len() }),
        }
    }

    /// The name that the server's certificate must have.
    pub fn server_name(self) -> ServerName<'static> {
        ServerName::try_from(self.to_string()).expect("digits, letters, hyphens and dots make a DNS name")
    }
}
