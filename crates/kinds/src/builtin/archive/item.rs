//! What an archive has at one path, and how the agent recognises that on the disk.

use std::fmt;
use std::io::{self, BufRead};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use ring::digest::{Algorithm, Context, Digest, SHA256};
use serde::{Deserialize, Serialize};

use crate::ledger::snapshot::{DIRECTORY, LINK};

/// How many bytes are read or written at a time.
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// What belongs at one path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Item {
    /// `entry` is the number of the entry with the content. A hard link becomes a copy.
    File {
        #[serde(rename = "sha256")]
        token: Token,
        bytes: u64,
        mode: u32,
        entry: usize,
        /// How many of the bytes take no space on the disk.
        #[serde(default, skip_serializing_if = "is_zero")]
        holes: u64,
    },
    Directory {
        mode: u32,
    },
    Link {
        #[serde(with = "super::stored::any_path")]
        target: PathBuf,
    },
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Item {
    /// A directory for which the archive has no entry.
    pub(super) const IMPLIED_DIRECTORY: Item = Item::Directory { mode: 0o755 };

    pub(super) fn token(&self) -> Token {
        match self {
            Item::File { token, .. } => *token,
            Item::Directory { .. } => Token::Directory,
            Item::Link { target } => Token::of_link(target),
        }
    }

    pub(super) fn has_holes(&self) -> bool {
        matches!(self, Item::File { holes: 1.., .. })
    }

    pub(super) fn is_directory(&self) -> bool {
        matches!(self, Item::Directory { .. })
    }
}

/// Identifies the type and the content of a path. As text, it equals the token of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) enum Token {
    File([u8; 32]),
    Directory,
    Link([u8; 32]),
}

impl Token {
    pub(super) fn of_link(target: &Path) -> Token {
        Token::Link(sha256_bytes(ring::digest::digest(&SHA256, target.as_os_str().as_bytes())))
    }

    /// Reads a content to its end, and shows each chunk to `inspect`.
    pub(super) fn of_content(
        content: &mut dyn BufRead,
        inspect: &mut dyn FnMut(&[u8]),
    ) -> io::Result<Token> {
        Ok(Token::File(sha256_bytes(hash(&SHA256, content, inspect)?)))
    }
}

fn sha256_bytes(digest: Digest) -> [u8; 32] {
    digest.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Uses ring, whose assembly is also fast on processors without instructions for SHA.
pub(super) fn hash(
    algorithm: &'static Algorithm,
    content: &mut dyn BufRead,
    inspect: &mut dyn FnMut(&[u8]),
) -> io::Result<Digest> {
    let mut context = Context::new(algorithm);
    while let chunk @ [_, ..] = content.fill_buf()? {
        context.update(chunk);
        inspect(chunk);
        let count = chunk.len();
        content.consume(count);
    }
    Ok(context.finish())
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (prefix, digest) = match self {
            Token::Directory => return f.write_str(DIRECTORY),
            Token::File(digest) => ("", digest),
            Token::Link(digest) => (LINK, digest),
        };
        let mut digits = [0; 64];
        hex::encode_to_slice(digest, &mut digits).map_err(|_| fmt::Error)?;
        write!(f, "{prefix}{}", str::from_utf8(&digits).map_err(|_| fmt::Error)?)
    }
}

impl From<Token> for String {
    fn from(token: Token) -> String {
        token.to_string()
    }
}

impl TryFrom<String> for Token {
    type Error = hex::FromHexError;

    fn try_from(text: String) -> Result<Token, Self::Error> {
        if text == DIRECTORY {
            return Ok(Token::Directory);
        }
        match text.strip_prefix(LINK) {
            Some(digits) => hex::FromHex::from_hex(digits).map(Token::Link),
            None => hex::FromHex::from_hex(text).map(Token::File),
        }
    }
}

/// Each entry takes memory in every run, and each directory takes a watch.
pub(super) const ENTRIES_MAX: usize = 200_000;
