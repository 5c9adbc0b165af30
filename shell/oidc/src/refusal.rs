//! The reasons for which a token does not log in.

use crate::verify::{JWT_BYTES_MAX, JWT_LIFETIME_MS_MAX};

/// The first check that a token has failed. Anybody may read the text, so it reveals no setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The token has this many bytes.
    #[error("the token has {0} bytes, and the limit is {JWT_BYTES_MAX}")]
    Size(usize),
    /// The token cannot be read.
    #[error("the token is no signed JSON Web Token, or has a header that is not supported")]
    Form,
    /// The issuer is unknown.
    #[error("the token's claim `iss` is not the URL of an issuer of this cluster")]
    Issuer,
    /// Others could have read the token.
    #[error("the token came from another machine without TLS")]
    Transport,
    /// This claim is missing or malformed.
    #[error("the token lacks a valid claim `{0}`")]
    Claim(&'static str),
    /// The token expired this many seconds ago.
    #[error("the token expired {0} s ago")]
    Expired(u64),
    /// The token begins in this many seconds.
    #[error("the token is valid only in {0} s")]
    Early(u64),
    /// The token is not short-lived.
    #[error("the token lasts longer than {} hours", JWT_LIFETIME_MS_MAX / 3_600_000)]
    Lifetime,
    /// The algorithm is not allowed.
    #[error("the token's algorithm is not supported, or is not that of its key")]
    Algorithm,
    /// The issuer of this name has no such key, as far as the cluster knows.
    #[error("the token's key is not among the keys of its issuer")]
    Key(String),
    /// The signature does not fit the key.
    #[error("the token's signature is wrong")]
    Signature,
    /// The token is meant for another service.
    #[error("the token's claim `aud` has no audience of this cluster")]
    Audience,
    /// The token is valid, and gives no role.
    #[error("no role is bound to the token's claims")]
    Binding,
}

impl Refusal {
    /// The stable name of the check.
    pub fn check(&self) -> &'static str {
        self.description().0
    }

    /// The next step for the token's holder.
    pub fn next_step(&self) -> &'static str {
        self.description().1
    }

    fn description(&self) -> (&'static str, &'static str) {
        match self {
            Refusal::Size(_) => ("size", "let the issuer include fewer claims or groups"),
            Refusal::Form => ("form", "send an ID token, or an access token in the format JWT"),
            Refusal::Issuer => ("issuer", "compare it with `quorate issuer list`, including a final slash"),
            Refusal::Transport => ("transport", "connect with TLS, or give the issuer --allow-plaintext"),
            Refusal::Claim(_) => ("claims", "let the issuer include the claim"),
            Refusal::Expired(_) => ("expiry", "send a new token; `quorate login` gets one for a person"),
            Refusal::Early(_) => ("start", "compare the clocks of the issuer and of the nodes"),
            Refusal::Lifetime => ("lifetime", "request a token with a shorter life"),
            Refusal::Algorithm => ("algorithm", "let the issuer sign with RSA, ES256, ES384 or EdDSA"),
            Refusal::Key(_) => ("key", "get a new token; an issuer with --keys-file needs its current keys"),
            Refusal::Signature => ("signature", "get a new token, and send it unchanged"),
            Refusal::Audience => {
                ("audience", "request the token with an audience that `quorate issuer list` shows")
            }
            Refusal::Binding => (
                "binding",
                "ask an administrator to run: quorate role bind ROLE --issuer NAME --claim NAME=VALUE; a binding on \
                 `email` also needs `email_verified`",
            ),
        }
    }
}
