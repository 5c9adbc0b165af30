//! The manifest: the list of a backup's pieces, as JSON with a checksum. It is never encrypted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    BackupId, Error, ErrorKind,
    names::{PieceName, sha256},
};

/// The format of repositories that this release writes and reads.
pub(crate) const FORMAT: u32 = 1;
/// Maximum size of a manifest, which suffices for several terabytes of pieces.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 256 << 20;
/// Maximum size of a piece. A piece exceeds the size at which it is complete by one section at most.
pub(crate) const PIECE_BYTES_MAX: u64 = 32 << 20;

/// The text around the checksum and the manifest. It is fixed, so that the checksum covers exact bytes.
const FRAME: [&str; 3] = ["{\"sha256\":\"", "\",\"backup\":", "}\n"];

/// Facts about a backup that anyone who can list the repository may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The cluster's ID. Release 0.3.0 does not record it.
    pub cluster: Option<String>,
    /// The data in the backup. Release 0.3.0 does not record it.
    pub scope: Option<Scope>,
    /// The only keyspace, unless the backup is of the whole cluster.
    pub keyspace: Option<String>,
    /// Whether the backup was taken without a majority of some shard.
    pub may_lack_writes: bool,
    /// The stopped shards that the backup omits, by keyspace. Such a backup also sets `may_lack_writes` and
    /// [`Scope::is_partial`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_shards: BTreeMap<String, BTreeSet<u32>>,
    /// Number of keyspaces.
    pub keyspaces: u64,
    /// Number of keys.
    pub keys: u64,
    /// Number of streams.
    pub streams: u64,
}

/// The data in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// Each keyspace, and whether it is complete: read with a majority, and without an omission.
    pub keyspaces: BTreeMap<String, bool>,
    /// Whether the backup has the cluster's users.
    pub has_users: bool,
    /// Whether the backup has less than it was meant for: only the keyspaces that its user may see, or only some shards.
    pub is_partial: bool,
}

impl Summary {
    /// Whether the backup omits stopped shards of this keyspace, or of any keyspace.
    pub fn lacks_shards(&self, keyspace: Option<&str>) -> bool {
        self.missing_shards.keys().any(|name| keyspace.is_none_or(|only| only == name))
    }

    /// See [`Scope::is_partial`].
    pub fn is_partial(&self) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.is_partial)
    }
}

/// A stored run of sections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub name: PieceName,
    /// Size as stored, that is, after encryption.
    pub bytes: u64,
    /// Checksum of the stored bytes.
    pub sha256: String,
    pub sections: u32,
}

/// A piece that only one backup uses, and the segments that are inserted into it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub piece: Piece,
    pub segments: Vec<Segment>,
}

/// The batches of a closed segment, which backups share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// Position in the decrypted piece of the part at which the batches belong.
    pub at: usize,
    /// The node's digest of the segment, in hexadecimal.
    pub digest: String,
    pub pieces: Vec<Piece>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub format: u32,
    pub id: BackupId,
    pub wall_ms: u64,
    /// The backups that existed at its start although their IDs are higher. Release 0.3.0 does not record them.
    pub follows: Option<BTreeSet<BackupId>>,
    pub summary: Summary,
    /// The public keys for which all pieces are encrypted, sorted.
    pub recipients: Vec<String>,
    pub parts: Vec<Part>,
}

/// The only field that every format has.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

impl Segment {
    pub fn digest(&self) -> Option<[u8; 16]> {
        u128::from_str_radix(&self.digest, 16).ok().map(u128::to_be_bytes)
    }
}

impl Manifest {
    pub fn object_name(id: &BackupId) -> String {
        format!("{id}.json")
    }

    /// All pieces, in the order in which a reader needs them. A piece of a segment comes with the segment's position.
    pub fn placed_pieces(&self) -> impl Iterator<Item = (&Piece, Option<usize>)> {
        self.parts.iter().flat_map(|part| {
            let inserted = part
                .segments
                .iter()
                .flat_map(|segment| segment.pieces.iter().map(move |piece| (piece, Some(segment.at))));
            std::iter::once((&part.piece, None)).chain(inserted)
        })
    }

    pub fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.placed_pieces().map(|(piece, _)| piece)
    }

    pub fn encode(&self) -> Result<Bytes, Error> {
        let body = serde_json::to_string(self).expect("a manifest has only strings as keys");
        let text = [FRAME[0], &sha256(body.as_bytes()), FRAME[1], &body, FRAME[2]].concat();
        if text.len() as u64 > MANIFEST_BYTES_MAX {
            let message =
                format!("the manifest has {} bytes, and the limit is {MANIFEST_BYTES_MAX}", text.len());
            return Err(Error::new(ErrorKind::Usage, message, "back up each keyspace with --keyspace"));
        }
        Ok(text.into())
    }

    /// Decodes the manifest that is stored under this ID. The error is the reason why it is unreadable.
    pub fn decode(id: &BackupId, bytes: &[u8]) -> Result<Manifest, String> {
        let framed = std::str::from_utf8(bytes)
            .ok()
            .and_then(|text| text.strip_prefix(FRAME[0])?.strip_suffix(FRAME[2])?.split_once(FRAME[1]));
        let Some((_, body)) = framed.filter(|(sum, body)| *sum == sha256(body.as_bytes())) else {
            return Err("its checksum does not match, so it is truncated or changed".to_owned());
        };
        let invalid = |error: serde_json::Error| format!("it is invalid: {error}");
        let Format { format } = serde_json::from_str(body).map_err(invalid)?;
        if format != FORMAT {
            return Err(format!("it has format {format}, and this release reads format {FORMAT}"));
        }
        let manifest: Manifest = serde_json::from_str(body).map_err(invalid)?;
        if manifest.id != *id {
            return Err(format!("it belongs to backup {}", manifest.id));
        }
        if manifest.pieces().any(|piece| piece.bytes > PIECE_BYTES_MAX) {
            return Err(format!("it lists a piece of more than {PIECE_BYTES_MAX} bytes"));
        }
        Ok(manifest)
    }
}
