//! Mapping between paths of a directory tree and keys. The layout is documented in
//! `docs/reference/files-as-keys.md`.
//!
//! Paths never contain a NUL byte, so a key without one is a path. In other keys, the part after the NUL says what
//! the key adds to the path before it. NUL sorts first, so all keys about a path directly follow it.

/// Number of digits in a part's number.
const PART_DIGITS: usize = 8;
/// Largest number of parts beyond the first, as the digits allow.
pub const PARTS_MAX: u64 = 99_999_999;

/// The part of a path that one key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Piece {
    /// The bytes of a file, or the first part of a split one. The key is the path itself.
    File,
    /// An empty directory.
    Dir,
    /// The target of a symbolic link.
    Link,
    /// The permissions of a file, in octal, when they are not 644.
    Mode,
    /// A further part of a split file, numbered from 1.
    Part(u64),
    /// Size and checksum of a split file.
    Split,
}

/// Directory of substitute names for paths that a file system cannot have. A path that leads into this directory
/// gets a substitute name too.
const ELSEWHERE: &[u8] = b".quorate-keys";
/// Longest name in that directory, in bytes. File systems allow 255.
const NAME_BYTES_MAX: usize = 200;
/// Last byte of a name that continues in the directory of that name.
const GOES_ON: u8 = b'+';

/// Returns the key of a piece of `path` below `prefix`.
pub fn key(prefix: &[u8], path: &[u8], piece: Piece) -> Vec<u8> {
    let mut key = [prefix, path].concat();
    match piece {
        Piece::File => {}
        Piece::Dir => key.extend_from_slice(b"\0dir"),
        Piece::Link => key.extend_from_slice(b"\0link"),
        Piece::Mode => key.extend_from_slice(b"\0mode"),
        Piece::Split => key.extend_from_slice(b"\0split"),
        Piece::Part(number) => key.extend_from_slice(format!("\0part{number:0PART_DIGITS$}").as_bytes()),
    }
    key
}

/// Splits a key without its prefix into path and piece. If the text after a NUL byte names no piece, the whole key
/// is the path.
pub fn split(key: &[u8]) -> (&[u8], Piece) {
    let nul = key.iter().position(|&byte| byte == 0);
    let piece = nul.and_then(|at| Some((&key[..at], parse_suffix(&key[at + 1..])?)));
    piece.unwrap_or((key, Piece::File))
}

/// Whether a file system can have the path below a directory: the path must be relative, contain no NUL byte, no
/// `.`, `..` or empty component, and not lead into [`ELSEWHERE`].
pub fn is_path(path: &[u8]) -> bool {
    let mut components = path.split(|&byte| byte == b'/');
    let begins = components.next().unwrap_or_default();
    let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
    begins != ELSEWHERE && is_name(begins) && components.all(is_name)
}

/// Returns the place of a path below the directory: the path itself if a file system can have it, otherwise its
/// substitute name.
pub fn location(path: &[u8]) -> Vec<u8> {
    if is_path(path) { path.to_vec() } else { elsewhere(path) }
}

/// Returns the substitute name of a path that a file system cannot have, or whose place is taken. The name encodes
/// the whole path.
pub fn elsewhere(path: &[u8]) -> Vec<u8> {
    let mut location = [ELSEWHERE, b"/"].concat();
    if path.is_empty() {
        location.push(b'%');
    }
    let mut begins = location.len();
    for &byte in path {
        if location.len() - begins >= NAME_BYTES_MAX {
            location.extend_from_slice(&[GOES_ON, b'/']);
            begins = location.len();
        }
        match byte {
            0 | b'%' | b'/' | GOES_ON => location.extend_from_slice(format!("%{byte:02X}").as_bytes()),
            b'.' if location.len() == begins => location.extend_from_slice(b"%2E"),
            byte => location.push(byte),
        }
    }
    location
}

/// Returns the path at a place, the reverse of [`location`] and [`elsewhere`]. `None` for a name that neither
/// function returns.
pub fn path_at(location: &[u8]) -> Option<Vec<u8>> {
    let Some(names) = location.strip_prefix(ELSEWHERE).and_then(|rest| rest.strip_prefix(b"/")) else {
        return is_path(location).then(|| location.to_vec());
    };
    let name = names.split(|&byte| byte == b'/').map(|name| name.strip_suffix(&[GOES_ON]).unwrap_or(name));
    let name = name.collect::<Vec<_>>().concat();
    let path = if name == b"%" { Vec::new() } else { percent_encoding::percent_decode(&name).collect() };
    (elsewhere(&path) == location).then_some(path)
}

fn parse_suffix(suffix: &[u8]) -> Option<Piece> {
    match suffix {
        b"dir" => Some(Piece::Dir),
        b"link" => Some(Piece::Link),
        b"mode" => Some(Piece::Mode),
        b"split" => Some(Piece::Split),
        _ => {
            let digits = suffix.strip_prefix(b"part")?;
            if digits.len() != PART_DIGITS || !digits.iter().all(u8::is_ascii_digit) {
                return None;
            }
            let number = digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
            (number > 0).then_some(Piece::Part(number))
        }
    }
}

/// Iterates over the directories above `path`, the outermost first.
pub fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = path.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    slashes.map(|(at, _)| &path[..at])
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn component() -> impl Strategy<Value = Vec<u8>> {
        let byte = any::<u8>().prop_filter("a file name has no NUL and no slash", |b| ![0, b'/'].contains(b));
        vec(byte, 1..12).prop_filter("not . or ..", |c| c != b"." && c != b"..")
    }

    fn path() -> impl Strategy<Value = Vec<u8>> {
        vec(component(), 1..5).prop_map(|components| components.join(&b'/'))
    }

    fn piece() -> impl Strategy<Value = Piece> {
        let fixed = [Piece::File, Piece::Dir, Piece::Link, Piece::Mode, Piece::Split];
        prop_oneof![proptest::sample::select(fixed.to_vec()), (1..=PARTS_MAX).prop_map(Piece::Part)]
    }

    proptest! {
        #[test]
        fn every_path_comes_back(prefix in vec(any::<u8>(), 0..8), path in path(), piece in piece()) {
            let key = key(&prefix, &path, piece);
            let rest = key.strip_prefix(&prefix[..]).expect("begins with the prefix");
            prop_assert_eq!(split(rest), (&path[..], piece));
            prop_assert_eq!(location(&path), &path[..]);
            prop_assert_eq!(path_at(&path), Some(path));
        }

        #[test]
        fn every_key_has_a_place_inside_and_comes_back(
            bytes in vec(prop_oneof![Just(b'/'), Just(b'.'), Just(b'%'), Just(b'+'), Just(0), any::<u8>()], 0..600),
        ) {
            let (path, piece) = split(&bytes);
            prop_assert_eq!(key(b"", path, piece), &bytes[..]);
            for location in [location(path), elsewhere(path)] {
                let names = location.split(|b| *b == b'/');
                for name in names {
                    prop_assert!(!name.is_empty() && name != b"." && name != b".." && !name.contains(&0));
                }
                prop_assert_eq!(path_at(&location), Some(path.to_vec()));
            }
        }

        #[test]
        fn whatever_is_about_a_path_follows_it_directly(path in path(), other in path(), piece in piece()) {
            prop_assume!(path != other);
            let (file, about, other) = (key(b"", &path, Piece::File), key(b"", &path, piece), key(b"", &other, Piece::File));
            prop_assert!(!(file < other && other < about));
        }
    }

    #[test]
    fn a_key_that_is_no_valid_path_gets_an_escaped_name() {
        for (path, expected) in [
            ("", ".quorate-keys/%"),
            ("/registry/x", ".quorate-keys/%2Fregistry%2Fx"),
            ("a//b", ".quorate-keys/a%2F%2Fb"),
            ("a/", ".quorate-keys/a%2F"),
            ("../x", ".quorate-keys/%2E.%2Fx"),
            (".", ".quorate-keys/%2E"),
            ("a\0other", ".quorate-keys/a%00other"),
            (".quorate-keys/x", ".quorate-keys/%2Equorate-keys%2Fx"),
            ("ordinary/path.txt", "ordinary/path.txt"),
        ] {
            let found = location(path.as_bytes());
            assert_eq!(String::from_utf8_lossy(&found), expected, "{path:?}");
        }
        for bad in [".quorate-keys/a/b", ".quorate-keys/%zz", ".quorate-keys/%61", ".quorate-keys", "a//b"] {
            assert_eq!(path_at(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn ancestors_are_outermost_first() {
        let all: Vec<_> = ancestors(b"a/b/c").collect();
        assert_eq!(all, [&b"a"[..], b"a/b"]);
        assert_eq!(ancestors(b"a").count(), 0);
    }
}
