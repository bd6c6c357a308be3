//! SHA-256 digests, by which a record recognises a changed block or file.

use sha2::{Digest, Sha256};

/// The SHA-256 of these lines in hex. A newline is appended to each line before hashing.
pub(crate) fn digest(lines: &[String]) -> String {
    sum(lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect::<String>().as_bytes())
}

/// SHA-256 in hex, as `sha256sum` prints it.
pub(crate) fn sum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
