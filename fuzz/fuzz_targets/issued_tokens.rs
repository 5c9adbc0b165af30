//! An issuer's tokens and keys. The input is tried as a token and as a set of keys. It also replaces one field of a
//! valid token or key, so that the checks behind the signature are reached.
#![no_main]

use std::{collections::BTreeMap, sync::LazyLock};

use access::{Binding, Issuer, IssuerSettings};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use libfuzzer_sys::fuzz_target;
use oidc::{read_keys, verify};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;

const NOW_MS: u64 = 5_000;
/// The fields of the header, of the claims and of the key.
const FIELDS: [&[&str]; 3] = [
    &["alg", "kid", "crit", "jwk", "typ", "other"],
    &["iss", "aud", "sub", "exp", "nbf", "iat", "groups"],
    &["kty", "crv", "x", "alg", "kid", "use"],
];

static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());

fuzz_target!(|data: &[u8]| {
    let [part, field, text @ ..] = data else { return };
    let valid = [
        json!({"alg": "EdDSA", "kid": "k"}),
        json!({"iss": "u", "aud": "a", "sub": "s", "exp": 9}),
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": BASE64.encode(KEY.public_key())}),
    ];
    let (mut parts, part) = (valid.clone(), usize::from(*part) % FIELDS.len());
    parts[part][FIELDS[part][usize::from(*field) % FIELDS[part].len()]] =
        serde_json::from_slice(text).unwrap_or_else(|_| json!(String::from_utf8_lossy(text)));
    let [header, claims, key] = &parts;
    let keys = [read_keys(json!({"keys": [key]}).to_string().as_bytes()), read_keys(text)];
    let issuer = Issuer {
        settings: IssuerSettings { url: "u".into(), audiences: ["a".into()].into(), ..Default::default() },
        keys: (1..).zip(keys.into_iter().flatten().flatten()).collect(),
        bindings: [(0, Binding { claims: [("/groups".into(), "1".into())].into(), ..Default::default() })]
            .into(),
    };
    let issuers = BTreeMap::from([("i".to_owned(), issuer)]);
    assert!(verify(text, &issuers, NOW_MS).is_err());

    let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let with = |signature: &[u8]| {
        verify(format!("{signed}.{}", BASE64.encode(signature)).as_bytes(), &issuers, NOW_MS)
    };
    assert!(with(KEY.sign(b"another token").as_ref()).is_err());
    let Ok(verified) = with(KEY.sign(signed.as_bytes()).as_ref()) else { return assert_ne!(parts, valid) };
    assert!(header["alg"] == "EdDSA" && claims["iss"] == "u");
    assert!(claims["aud"] == "a" || claims["aud"].as_array().is_some_and(|all| all.contains(&json!("a"))));
    assert!((NOW_MS + 1..=NOW_MS + 25 * 3_600_000).contains(&verified.expires_ms));
});
