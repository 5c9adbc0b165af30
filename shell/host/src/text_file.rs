//! Reads a file of secrets or certificates that an operator wrote.

use std::{fs, io, path::Path};

use spelling::TextError;

/// The content of a file that should be text. Other bytes are no error, since a password may be any bytes, and a
/// comment beside a certificate may have any encoding.
pub struct TextFile {
    /// The [decoded](spelling::decode) text. With an `error`: the file's bytes, without UTF-8's byte order mark.
    pub bytes: Vec<u8>,
    /// The reason why the file is not text.
    pub error: Option<TextError>,
}

/// Reads a file.
pub fn read(path: &Path) -> io::Result<TextFile> {
    let bytes = fs::read(path)?;
    Ok(match spelling::decode(&bytes) {
        Ok(text) => TextFile { bytes: text.into_bytes(), error: None },
        Err(error) => {
            let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec();
            TextFile { bytes, error: Some(error) }
        }
    })
}
