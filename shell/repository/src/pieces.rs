//! Storing and loading single pieces, and the list of the pieces that a repository has.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
};

use bytes::Bytes;

use crate::{
    Error, Identities, Recipients, Repository,
    error::blocking,
    manifest::Piece,
    names::{PieceName, sha256},
    store::Folder,
};

/// The state of the pieces, as far as listings show it.
pub(crate) struct Inventory {
    sizes: BTreeMap<String, u64>,
    /// The pieces that a check found damaged.
    pub damaged: BTreeSet<String>,
}

impl Inventory {
    /// The reason why a piece is unusable, if a reason is known.
    pub fn fault(&self, piece: &Piece) -> Option<String> {
        let name = piece.name.as_str();
        size_fault(piece, self.sizes.get(name).copied()).or_else(|| {
            self.damaged.contains(name).then(|| format!("an earlier check found pieces/{name} damaged"))
        })
    }
}

fn size_fault(piece: &Piece, size: Option<u64>) -> Option<String> {
    let (name, expected) = (piece.name.as_str(), piece.bytes);
    match size {
        None => Some(format!("pieces/{name} is missing")),
        Some(size) if size < expected => {
            Some(format!("pieces/{name} is truncated to {size} of {expected} bytes"))
        }
        Some(size) if size > expected => {
            Some(format!("pieces/{name} has {size} bytes instead of {expected}"))
        }
        Some(_) => None,
    }
}

impl Repository {
    pub(crate) async fn inventory(&self) -> Result<Inventory, Error> {
        let pieces = self.store.list(Folder::Pieces).await?;
        let damaged = self.store.list(Folder::Damaged).await?;
        Ok(Inventory {
            sizes: pieces.into_iter().map(|object| (object.name, object.bytes)).collect(),
            damaged: damaged.into_iter().map(|object| object.name).collect(),
        })
    }

    /// Stores sections as a piece, which is encrypted if there are recipients.
    pub(crate) async fn store_piece(
        &self,
        name: PieceName,
        plain: Vec<u8>,
        sections: u32,
        recipients: Recipients,
    ) -> Result<Piece, Error> {
        let (bytes, sha256) = blocking(move || {
            let bytes = if recipients.is_empty() { plain } else { encrypt(&plain, &recipients) };
            let sum = sha256(&bytes);
            Ok((Bytes::from(bytes), sum))
        })
        .await?;
        let piece = Piece { name, bytes: bytes.len() as u64, sha256, sections };
        self.store.put(Folder::Pieces, piece.name.as_str(), bytes).await?;
        Ok(piece)
    }

    /// Loads and verifies a piece. With identities, it is also decrypted.
    pub(crate) async fn load_piece(
        &self,
        piece: Piece,
        identities: Option<Identities>,
    ) -> Result<Bytes, Error> {
        let stored = self.store.get(Folder::Pieces, piece.name.as_str(), piece.bytes).await?;
        if let Some(fault) = size_fault(&piece, stored.as_ref().map(|bytes| bytes.len() as u64)) {
            return Err(Error::damaged(fault));
        }
        let stored = stored.unwrap_or_default();
        blocking(move || {
            let name = piece.name.as_str();
            if sha256(&stored) != piece.sha256 {
                return Err(Error::damaged(format!("pieces/{name} is damaged: its checksum does not match")));
            }
            let Some(identities) = identities else { return Ok(stored) };
            let mut plain = Vec::with_capacity(stored.len());
            let read = identities.decrypt(&stored[..])?.read_to_end(&mut plain);
            read.map_err(|error| Error::damaged(format!("pieces/{name} cannot be decrypted: {error}")))?;
            Ok(Bytes::from(plain))
        })
        .await
    }
}

fn encrypt(plain: &[u8], recipients: &Recipients) -> Vec<u8> {
    let output = Vec::with_capacity(plain.len() + (64 << 10));
    let encrypted = recipients.encrypt(output).and_then(|mut writer| {
        writer.write_all(plain)?;
        writer.finish()
    });
    encrypted.expect("the recipients were checked, and a Vec takes all")
}
