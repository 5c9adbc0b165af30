//! Commands and outcomes inside steps and their records. Each keeps its usual encoding, as a string of bytes.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use crate::{
    Command, Outcome,
    codec::{decode_command, decode_outcome, encode_command, encode_outcome, kind},
};

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_command(self))
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Command, D::Error> {
        let data = Bytes::deserialize(deserializer)?;
        // These kinds contain commands, so deep nesting could exhaust the stack.
        if matches!(data.get(1), Some(&(kind::STEP | kind::PROVISIONAL))) {
            return Err(D::Error::custom("the command cannot be a part"));
        }
        decode_command(&data).map_err(D::Error::custom)
    }
}

impl Serialize for Outcome {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_outcome(self))
    }
}

impl<'de> Deserialize<'de> for Outcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Outcome, D::Error> {
        let data = Bytes::deserialize(deserializer)?;
        if data.get(1) == Some(&kind::OUTCOME_STEP) {
            return Err(D::Error::custom("no part has the outcome of a step"));
        }
        decode_outcome(&data).map_err(D::Error::custom)
    }
}

/// An age as a number. The usual form of a timestamp is text.
pub(super) mod age {
    use serde::{Deserialize, Deserializer, Serializer};
    use types::Hlc;

    pub fn serialize<S: Serializer>(age: &Hlc, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(age.0)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Hlc, D::Error> {
        u64::deserialize(deserializer).map(Hlc)
    }
}
