//! Entry points to the decoders of the data directory's small files, for the fuzzer.

use std::path::Path;

use super::identity::Identity;
use super::record;

/// Parses `node.toml` and writes it again. `None`: the text was refused.
pub fn identity_again(text: &str) -> Option<String> {
    Identity::parse(text, Path::new("node.toml")).ok().map(|identity| identity.to_text())
}

/// Decodes the forming record's file and encodes it again. `None`: the bytes were refused.
pub fn record_again(bytes: &[u8]) -> Option<Vec<u8>> {
    let (cluster, record) = record::decode_record(bytes, Path::new("cluster")).ok()?;
    Some(record::encode_record(cluster, &record))
}

/// Decodes the boot number's file and encodes it again. `None`: the bytes were refused.
pub fn boot_again(bytes: &[u8]) -> Option<String> {
    record::decode_boot(bytes, Path::new("boot")).ok().map(record::encode_boot)
}
