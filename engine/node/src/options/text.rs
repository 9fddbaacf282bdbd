//! Text files as editors save them: UTF-8 with or without a byte order mark, and UTF-16 with one.

use std::path::Path;

/// The byte order mark.
pub(super) const MARK: char = '\u{feff}';

/// The text of a file, without its byte order mark.
///
/// # Errors
/// The reason, without the file's name or content.
pub fn read_text(path: &Path) -> Result<String, String> {
    let text = read_marked(path)?;
    Ok(text.strip_prefix(MARK).unwrap_or(&text).to_owned())
}

/// The text of a file, with the byte order mark of UTF-8 if it has one.
pub(super) fn read_marked(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    decode(&bytes).ok_or_else(|| NOT_TEXT.to_owned())
}

/// Decodes the bytes of a file. A UTF-8 byte order mark is kept.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let wide = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks::<2>() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok()
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, |pair| u16::from_le_bytes(pair).swap_bytes()),
        _ => str::from_utf8(bytes).ok().map(str::to_owned),
    }
}

/// The error for a file that is not text.
pub(super) const NOT_TEXT: &str = "it is not text in UTF-8 or UTF-16";
