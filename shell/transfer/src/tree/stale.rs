//! Finds keys of an older import that conflict with the new tree. A pure function: one key against the walked tree.
//!
//! An import adds and replaces; it does not mirror. A file that no longer exists in the tree stays in the store.
//! It removes only the keys of the paths that it writes.

use std::collections::BTreeMap;

use super::{
    keys::{Piece, ancestors, is_path, split},
    walk::Kind,
};

/// Decision about a key that exists before the import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The key is right, not from an import, or about a path that the tree does not have.
    Keep,
    /// The key describes an earlier form of a path that the import writes.
    Remove,
    /// The key lies below a file of the tree, or has a value where the tree has a directory. No export could have both.
    Conflict,
    /// The key belongs to a split file. It is removed after the import has written the file, unless the import
    /// wrote the key anew.
    RemoveUnlessWritten,
}

/// Permissions that need no `mode` key.
pub const MODE_DEFAULT: u32 = 0o644;

/// Decides about a key, given without its prefix.
pub fn check(tree: &BTreeMap<Vec<u8>, Kind>, key: &[u8]) -> Verdict {
    let (path, piece) = split(key);
    let may_be_in_the_way = !tree.contains_key(path) && is_path(path);
    if may_be_in_the_way
        && ancestors(path).any(|above| matches!(tree.get(above), Some(Kind::File { .. } | Kind::Link)))
    {
        return Verdict::Conflict;
    }
    let right = match (tree.get(path), piece) {
        (None, _) => true,
        (Some(Kind::File { .. }), Piece::Part(_) | Piece::Split) => return Verdict::RemoveUnlessWritten,
        (Some(Kind::File { mode, .. }), Piece::Mode) => *mode != MODE_DEFAULT,
        (Some(Kind::File { .. }), piece) => piece == Piece::File,
        (Some(Kind::Link), piece) => piece == Piece::Link,
        (Some(Kind::EmptyDir | Kind::Dir), Piece::Dir) => true,
        (Some(Kind::EmptyDir | Kind::Dir), _) => return Verdict::Conflict,
    };
    if right { Verdict::Keep } else { Verdict::Remove }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table() {
        let file = |mode| Kind::File { bytes: 1, mode };
        let tree = BTreeMap::from([
            (b"dir".to_vec(), Kind::Dir),
            (b"dir/file".to_vec(), file(0o644)),
            (b"empty".to_vec(), Kind::EmptyDir),
            (b"link".to_vec(), Kind::Link),
            (b"run".to_vec(), file(0o755)),
        ]);
        let table = [
            ("gone", Verdict::Keep),
            ("gone\0dir", Verdict::Keep),
            ("../foreign", Verdict::Keep),
            ("dir/file//below", Verdict::Keep),
            ("dir/file", Verdict::Keep),
            ("dir/file\0part00000001", Verdict::RemoveUnlessWritten),
            ("dir/file\0split", Verdict::RemoveUnlessWritten),
            ("dir/file\0mode", Verdict::Remove),
            ("dir/file\0link", Verdict::Remove),
            ("dir/file/below", Verdict::Conflict),
            ("dir/file/deep/below\0dir", Verdict::Conflict),
            ("dir", Verdict::Conflict),
            ("dir\0dir", Verdict::Keep),
            ("dir\0part00000001", Verdict::Conflict),
            ("empty", Verdict::Conflict),
            ("empty\0dir", Verdict::Keep),
            ("empty/below", Verdict::Keep),
            ("link", Verdict::Remove),
            ("link\0link", Verdict::Keep),
            ("link/below", Verdict::Conflict),
            ("run\0mode", Verdict::Keep),
        ];
        for (key, verdict) in table {
            assert_eq!(check(&tree, key.as_bytes()), verdict, "{key:?}");
        }
    }
}
