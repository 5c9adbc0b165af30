//! Sets of JSON Web Keys (RFC 7517). The record stores only the public fields of the keys that can verify a token.

use std::collections::BTreeSet;

use jsonwebtoken::{Algorithm, DecodingKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Most bytes of the stored keys of one issuer. An RSA key of 2,048 bits takes about 450.
const ISSUER_KEYS_BYTES_MAX: usize = 64 * 1024;
/// Length of 2,048 bits in base64.
const MODULUS_CHARS_MIN: usize = 342;

#[derive(Serialize, Deserialize)]
pub(crate) struct PublicKey {
    pub(crate) kid: Option<String>,
    alg: Option<Algorithm>,
    #[serde(flatten)]
    numbers: Numbers,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kty", rename_all = "UPPERCASE")]
enum Numbers {
    Rsa { n: String, e: String },
    Ec { crv: String, x: String, y: String },
    Okp { crv: String, x: String },
}

impl PublicKey {
    /// The algorithms that fit the key's type and size.
    fn algorithms(&self) -> &'static [Algorithm] {
        use Algorithm::*;
        match &self.numbers {
            Numbers::Rsa { n, .. } if n.len() >= MODULUS_CHARS_MIN => {
                &[RS256, RS384, RS512, PS256, PS384, PS512]
            }
            Numbers::Ec { crv, .. } if crv == "P-256" => &[ES256],
            Numbers::Ec { crv, .. } if crv == "P-384" => &[ES384],
            Numbers::Okp { crv, .. } if crv == "Ed25519" => &[EdDSA],
            _ => &[],
        }
    }

    /// The key for a signature with this algorithm; `None` if the key does not allow it.
    pub(crate) fn with(&self, algorithm: Algorithm) -> Option<DecodingKey> {
        let is_own = self.alg.is_none_or(|own| own == algorithm) || access::has_bug!(AlgorithmFromToken);
        // Some issuers pad their base64.
        let bare = |text| str::trim_end_matches(text, '=');
        match &self.numbers {
            _ if !is_own || !self.algorithms().contains(&algorithm) => None,
            Numbers::Rsa { n, e } => DecodingKey::from_rsa_components(bare(n), bare(e)).ok(),
            Numbers::Ec { x, y, .. } => DecodingKey::from_ec_components(bare(x), bare(y)).ok(),
            Numbers::Okp { x, .. } => DecodingKey::from_ed_components(bare(x)).ok(),
        }
    }
}

/// The stored form of the usable keys in a set. As RFC 7517 asks, other keys are ignored.
///
/// # Errors
/// If the document is no set of keys, or the keys are too large.
pub fn read_keys(document: &[u8]) -> Result<BTreeSet<String>, String> {
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let listed = document["keys"].as_array().ok_or("the keys are no JSON Web Key Set")?;
    let keys: BTreeSet<String> = listed
        .iter()
        .filter(|key| key.get("use").is_none_or(|purpose| purpose == "sig"))
        .filter_map(|key| PublicKey::deserialize(key).ok())
        .filter(|key| key.algorithms().iter().any(|algorithm| key.with(*algorithm).is_some()))
        .map(|key| serde_json::to_string(&key).expect("a key is plain data"))
        .collect();
    match keys.iter().map(String::len).sum::<usize>() {
        ..=ISSUER_KEYS_BYTES_MAX => Ok(keys),
        bytes => Err(format!("the keys have {bytes} bytes, and the limit is {ISSUER_KEYS_BYTES_MAX}")),
    }
}
