//! The server's side of one authentication.

use base64::{Engine, prelude::BASE64_STANDARD};

use super::{Scram, Users, verifier::Verifier};

const PLAIN: &str = "PLAIN";
/// The mechanisms that clients can choose.
pub const MECHANISMS: [&str; 3] = [PLAIN, Scram::Sha256.name(), Scram::Sha512.name()];

/// An authentication that waits for the client's next message.
pub struct Login(LoginStep);

enum LoginStep {
    Password,
    Name(Scram),
    Proof(Challenge),
}

struct Challenge {
    verifier: Verifier,
    /// The header of the client's first message, which its final message repeats in base64.
    binding: String,
    nonce: String,
    /// The first two messages, which both sides sign.
    exchange: String,
}

impl Login {
    /// Begins an authentication with one of [`MECHANISMS`].
    pub fn new(mechanism: &str) -> Option<Login> {
        let scram = Scram::ALL.into_iter().find(|scram| scram.name() == mechanism);
        scram.map(LoginStep::Name).or((mechanism == PLAIN).then_some(LoginStep::Password)).map(Login)
    }

    /// Returns the reply to a message, and the rest of the login unless the client is authenticated now. `None`
    /// refuses the client. An unknown user is refused at the same step as a wrong password.
    pub fn step(self, message: &[u8], users: &Users, entropy: &[u8]) -> Option<(String, Option<Login>)> {
        let message = str::from_utf8(message).ok()?;
        match self.0 {
            LoginStep::Password => {
                let (acts_as, rest) = message.split_once('\0')?;
                let (user, password) = rest.split_once('\0')?;
                let is_right = users.verifier(user, None).accepts_password(password);
                (is_right && ["", user].contains(&acts_as)).then(|| (String::new(), None))
            }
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
        let verifier = users.verifier(&user.replace("=2C", ",").replace("=3D", "="), Some(scram));
        // Hexadecimal, since some clients split fields at every equals sign.
        let nonce = entropy.iter().fold(nonce.to_owned(), |nonce, byte| format!("{nonce}{byte:02x}"));
        let reply =
            format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(verifier.salt()), verifier.iterations());
        let binding = BASE64_STANDARD.encode(message.strip_suffix(bare)?);
        let exchange = format!("{bare},{reply}");
        Some((reply, Challenge { verifier, binding, nonce, exchange }))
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
