//! The digest that an archive must have. Its length tells its algorithm.

use std::fs::File;
use std::io::{self, BufReader, Seek};

use ring::digest::{SHA256, SHA512};

use super::item::{BUFFER_BYTES, hash};
use crate::kind::fields::text;
use crate::shared::http::download::parse_digest_of;
use quorate_base::spec::Fields;

const SHA512_DIGITS: usize = 128;

/// The fields for a digest, each with its number of digits.
pub(super) const DIGEST_FIELDS: [(&str, usize); 2] = [("sha256", 64), ("sha512", SHA512_DIGITS)];

pub(super) fn declared_digest(fields: &Fields) -> Option<String> {
    let parse = |(field, digits)| parse_digest_of(field, digits, text(fields, field)?);
    DIGEST_FIELDS.into_iter().find_map(parse)
}

/// The field that takes such a digest.
pub(super) fn field_of(digest: &str) -> &'static str {
    if digest.len() == SHA512_DIGITS { "sha512" } else { "sha256" }
}

/// The digest of a file, by the algorithm of the `wanted` one. The default is SHA-256.
pub(super) fn digest_of(mut file: &File, wanted: Option<&str>) -> io::Result<String> {
    let is_long = wanted.is_some_and(|digest| digest.len() == SHA512_DIGITS);
    let algorithm = if is_long { &SHA512 } else { &SHA256 };
    file.rewind()?;
    let mut content = BufReader::with_capacity(BUFFER_BYTES, file);
    Ok(hex::encode(hash(algorithm, &mut content, &mut |_| ())?))
}
