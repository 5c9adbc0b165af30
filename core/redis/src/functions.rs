//! The cluster's libraries of functions, which the meta group stores as one value.
//!
//! Invariant: the libraries are ordered by name, and no two functions have the same name in any case.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use types::limits::VALUE_BYTES_MAX;

use crate::{
    Failure,
    dump::payload::{PayloadReader, PayloadWriter, require},
};

/// The first field of a payload of `FUNCTION DUMP`. No type of key has this letter.
const LETTER: u64 = b'f' as u64;

/// A function, as its library registers it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Function {
    /// The name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The description.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub description: Option<Bytes>,
    /// Flags such as `no-writes`.
    #[prost(string, repeated, tag = "3")]
    pub flags: Vec<String>,
}

/// A script that registers functions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Library {
    /// The name in its first line.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The source text.
    #[prost(bytes = "bytes", tag = "2")]
    pub text: Bytes,
    /// At least one function.
    #[prost(message, repeated, tag = "3")]
    pub functions: Vec<Function>,
}

/// The treatment of a new library whose name is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// The library is refused.
    Refuse,
    /// The library is refused unless the texts are equal.
    RefuseOther,
    /// The library replaces the old one.
    Replace,
}

/// All libraries.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Libraries {
    #[prost(message, repeated, tag = "1")]
    all: Vec<Library>,
}

impl Libraries {
    /// Reads the bytes of [`Libraries::to_bytes`]. No bytes are no libraries.
    pub fn from_bytes(bytes: &[u8]) -> Option<Libraries> {
        Libraries::decode(bytes).ok()
    }

    /// The stored form.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// The libraries.
    pub fn all(&self) -> &[Library] {
        &self.all
    }

    /// Number of functions.
    pub fn function_count(&self) -> usize {
        self.all.iter().map(|library| library.functions.len()).sum()
    }

    /// These libraries and new ones.
    ///
    /// # Errors
    /// If a name is taken, or the result is too large.
    pub fn with(mut self, new: &[Library], on_conflict: OnConflict) -> Result<Libraries, Failure> {
        for library in new {
            match self.all.binary_search_by(|own| own.name.cmp(&library.name)) {
                Err(at) => self.all.insert(at, library.clone()),
                Ok(at) if on_conflict != OnConflict::Refuse && self.all[at].text == library.text => {}
                Ok(at) if on_conflict == OnConflict::Replace => self.all[at] = library.clone(),
                Ok(_) => return Err(Failure::new(format!("ERR Library '{}' already exists", library.name))),
            }
        }
        let (mut names, mut functions) =
            (BTreeSet::new(), self.all.iter().flat_map(|library| &library.functions));
        if let Some(repeated) = functions.find(|function| !names.insert(function.name.to_ascii_lowercase())) {
            return Err(Failure::new(format!("ERR Function {} already exists", repeated.name)));
        }
        match self.encoded_len() {
            ..=VALUE_BYTES_MAX => Ok(self),
            bytes => Err(Failure::new(format!(
                "ERR quorate: not carried out: the libraries would have {bytes} bytes, and the limit is \
                 {VALUE_BYTES_MAX}; delete unused libraries"
            ))),
        }
    }

    /// Removes a library, and returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.all.extract_if(.., |library| library.name.as_bytes() == name).count() > 0
    }

    /// The payload of `FUNCTION DUMP`: the list of the texts.
    ///
    /// # Errors
    /// If no client could send it back.
    pub fn dump(&self) -> Result<Bytes, Failure> {
        let mut out = PayloadWriter::default();
        out.number(LETTER);
        out.number(self.all.len() as u64);
        self.all.iter().for_each(|library| out.text(&library.text));
        out.finish()
    }

    /// The texts in such a payload.
    ///
    /// # Errors
    /// If it is damaged, or has another format.
    pub fn texts_in(payload: &Bytes) -> Result<Vec<Bytes>, Failure> {
        let mut fields = PayloadReader::open(payload)?;
        require(payload.len() <= VALUE_BYTES_MAX + 64 && fields.number()? == LETTER)?;
        let texts = (0..fields.number()?).map(|_| fields.text()).collect::<Result<_, _>>()?;
        fields.finish().map(|()| texts)
    }
}
