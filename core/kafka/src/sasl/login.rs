//! The server's side of one authentication.

use base64::{Engine, prelude::BASE64_STANDARD};

use super::{Scram, Users, verifier::Verifier};

/// The mechanism that sends the password itself.
pub const PLAIN: &str = "PLAIN";
/// The mechanism that sends a token.
pub const OAUTHBEARER: &str = "OAUTHBEARER";
/// The mechanisms that clients can choose.
pub const MECHANISMS: [&str; 4] = [PLAIN, Scram::Sha256.name(), Scram::Sha512.name(), OAUTHBEARER];

/// The user and the password in a message of PLAIN. `None` if it is malformed, or asks to act as another user.
pub fn plain(message: &[u8]) -> Option<(&str, &str)> {
    let (acts_as, rest) = str::from_utf8(message).ok()?.split_once('\0')?;
    rest.split_once('\0').filter(|(user, _)| acts_as.is_empty() || acts_as == *user)
}

/// The token in a message of OAUTHBEARER, after the name that the client asks to act as, if any. `None` if the message
/// is malformed. Extensions are ignored.
pub fn bearer(message: &[u8]) -> Option<(Option<String>, &str)> {
    let (acts_as, pairs) = str::from_utf8(message).ok()?.strip_prefix("n,")?.split_once(",\x01")?;
    let acts_as = match acts_as {
        "" => None,
        named => Some(named.strip_prefix("a=")?.replace("=2C", ",").replace("=3D", "=")),
    };
    let mut pairs = pairs.strip_suffix("\x01\x01")?.split('\x01');
    let (scheme, token) = pairs.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some((acts_as, token.trim_ascii()))
}

/// A SCRAM exchange that waits for the client's next message.
pub struct Login(LoginStep);

enum LoginStep {
    Name(Scram),
    Proof(Challenge),
}

struct Challenge {
    user: String,
    verifier: Verifier,
    /// The header of the client's first message, which its final message repeats in base64.
    binding: String,
    nonce: String,
    /// The first two messages, which both sides sign.
    exchange: String,
}

impl Login {
    /// Begins an authentication with one of the SCRAM [`MECHANISMS`].
    pub fn new(mechanism: &str) -> Option<Login> {
        Scram::ALL.into_iter().find(|scram| scram.name() == mechanism).map(LoginStep::Name).map(Login)
    }

    /// The name that the client has claimed in its first message.
    pub fn user(&self) -> Option<&str> {
        match &self.0 {
            LoginStep::Name(_) => None,
            LoginStep::Proof(challenge) => Some(&challenge.user),
        }
    }

    /// Returns the reply to a message, and the rest of the login unless the client is authenticated now. `None`
    /// refuses the client. An unknown user is refused at the same step as a wrong password.
    pub fn step(self, message: &[u8], users: &Users, entropy: &[u8]) -> Option<(String, Option<Login>)> {
        let message = str::from_utf8(message).ok()?;
        match self.0 {
            LoginStep::Name(scram) => {
                let (reply, challenge) = Challenge::new(scram, message, users, entropy)?;
                Some((reply, Some(Login(LoginStep::Proof(challenge)))))
            }
            LoginStep::Proof(challenge) => Some((challenge.check(message)?, None)),
        }
    }
}

impl Challenge {
    fn new(scram: Scram, message: &str, users: &Users, entropy: &[u8]) -> Option<(String, Challenge)> {
        let (acts_as, bare) = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
        let mut fields = bare.split(',');
        let (user, nonce) = (fields.next()?.strip_prefix("n=")?, fields.next()?.strip_prefix("r=")?);
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(user) {
            return None;
        }
        let user = user.replace("=2C", ",").replace("=3D", "=");
        let verifier = users.verifier(&user, Some(scram));
        // Hexadecimal, since some clients split fields at every equals sign.
        let nonce = entropy.iter().fold(nonce.to_owned(), |nonce, byte| format!("{nonce}{byte:02x}"));
        let reply =
            format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(verifier.salt()), verifier.iterations());
        let binding = BASE64_STANDARD.encode(message.strip_suffix(bare)?);
        let exchange = format!("{bare},{reply}");
        Some((reply, Challenge { user, verifier, binding, nonce, exchange }))
    }

    fn check(self, message: &str) -> Option<String> {
        let (signed, proof) = message.rsplit_once(",p=")?;
        let mut fields = signed.split(',');
        let (binding, nonce) = (fields.next()?.strip_prefix("c=")?, fields.next()?.strip_prefix("r=")?);
        // Older releases of librdkafka repeat their own part in front of the nonce.
        if binding != self.binding || !nonce.ends_with(&self.nonce) {
            return None;
        }
        let exchange = format!("{},{signed}", self.exchange);
        let signature =
            self.verifier.countersign(exchange.as_bytes(), &BASE64_STANDARD.decode(proof).ok()?)?;
        Some(format!("v={}", BASE64_STANDARD.encode(signature)))
    }
}
