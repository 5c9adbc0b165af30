//! The values from which a password can be checked, but not recovered.

use std::num::NonZeroU32;

use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};

/// Iterations for passwords that the server hashes: Kafka's default and minimum.
pub(super) const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// A variant of SCRAM. Its discriminant is Kafka's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scram {
    /// With SHA-256.
    Sha256 = 1,
    /// With SHA-512.
    Sha512 = 2,
}

impl Scram {
    pub(super) const ALL: [Scram; 2] = [Scram::Sha256, Scram::Sha512];

    /// The name of the SASL mechanism.
    pub const fn name(self) -> &'static str {
        match self {
            Scram::Sha256 => "SCRAM-SHA-256",
            Scram::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Scram::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Scram::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    pub(super) fn key_bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), bytes).as_ref().to_vec()
    }

    pub(super) fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), message).as_ref().to_vec()
    }

    pub(super) fn salted(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let mut salted = vec![0; self.key_bytes()];
        pbkdf2::derive(self.algorithms().1, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Verifier {
    scram: Scram,
    iterations: NonZeroU32,
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl Verifier {
    pub(super) fn new(scram: Scram, salt: &[u8], iterations: NonZeroU32, salted: &[u8]) -> Verifier {
        let stored_key = scram.hash(&scram.sign(salted, b"Client Key"));
        Verifier {
            scram,
            iterations,
            salt: salt.to_vec(),
            stored_key,
            server_key: scram.sign(salted, b"Server Key"),
        }
    }

    /// A verifier that accepts nothing, since no hash is empty.
    pub(super) fn decoy(scram: Scram, salt: Vec<u8>) -> Verifier {
        Verifier { scram, iterations: ITERATIONS, salt, stored_key: Vec::new(), server_key: Vec::new() }
    }

    pub(super) fn renewed(&self, password: &str, salt: &[u8]) -> Verifier {
        Verifier::new(self.scram, salt, self.iterations, &self.scram.salted(password, salt, self.iterations))
    }

    pub(super) fn scram(&self) -> Scram {
        self.scram
    }

    pub(super) fn iterations(&self) -> u32 {
        self.iterations.get()
    }

    pub(super) fn salt(&self) -> &[u8] {
        &self.salt
    }

    pub(super) fn accepts_password(&self, password: &str) -> bool {
        let salted = self.scram.salted(password, &self.salt, self.iterations);
        self.accepts_key(&self.scram.sign(&salted, b"Client Key"))
    }

    /// The server's signature of an exchange, if the client's proof is right.
    pub(super) fn countersign(&self, exchange: &[u8], proof: &[u8]) -> Option<Vec<u8>> {
        let signature = self.scram.sign(&self.stored_key, exchange);
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(proof, mask)| proof ^ mask).collect();
        (proof.len() == signature.len() && self.accepts_key(&client_key))
            .then(|| self.scram.sign(&self.server_key, exchange))
    }

    /// Compares through a MAC, which `ring` verifies in constant time.
    fn accepts_key(&self, client_key: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.server_key);
        hmac::verify(&key, &self.scram.hash(client_key), hmac::sign(&key, &self.stored_key).as_ref()).is_ok()
    }
}
