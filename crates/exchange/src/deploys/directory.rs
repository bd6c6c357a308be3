//! The files of a deployed directory, and their encoding in the store. The encoding is one line of
//! JSON that lists the files, followed by their contents in the same order.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use quorate_base::ident::{HostName, counted, shown};

/// The maximum number of files in a deploy.
pub const FILES_MAX: usize = 10_000;
/// The maximum total size of the files, in bytes. The limit is low to save memory on the voters.
/// etcd keeps at least its last 5,000 writes in memory, so even old deploys take up space there
/// (etcd-io/etcd#12548, #17098).
pub const BYTES_MAX: usize = 16 << 20;
/// The maximum length of a file's path within a deployed directory, in bytes.
pub const PATH_BYTES_MAX: usize = 1_024;
/// The maximum size of the JSON file list, in bytes.
const INDEX_BYTES_MAX: usize = FILES_MAX * (PATH_BYTES_MAX + 160);
/// The format version of the file list.
const VERSION: u32 = 1;
/// How many of the largest files are listed in the error for an oversized directory.
const NAMED: usize = 3;

/// A deploy lists only files. An empty directory has one with this name, which nobody writes out.
pub const EMPTY_MARK: &str = ".quorate-empty";

/// Whether the file at this path only stands for its directory.
pub fn marks_directory(path: &str) -> bool {
    path.rsplit('/').next() == Some(EMPTY_MARK)
}

/// A file to deploy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The file's path in the directory, with slashes.
    pub path: String,
    /// Whether the file's owner may execute it.
    pub executable: bool,
    /// The file's content.
    pub bytes: Vec<u8>,
}

/// The files of a directory. Cloning does not copy the file contents.
#[derive(Clone, PartialEq, Eq)]
pub struct Directory {
    data: Arc<[u8]>,
    pub(super) files: BTreeMap<String, File>,
    sha256: String,
}

/// A file of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct File {
    range: Range<usize>,
    pub(super) executable: bool,
    /// Whether other users could not read the original.
    pub(super) private: bool,
    pub(super) sha256: String,
}

impl File {
    pub(super) fn mode(&self) -> u32 {
        let mode = if self.executable { 0o755 } else { 0o644 };
        if self.private { mode & 0o700 } else { mode }
    }
}

#[derive(Serialize, Deserialize)]
struct Index {
    v: u32,
    files: Vec<Listed>,
}

#[derive(Serialize, Deserialize)]
struct Listed {
    path: String,
    size: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    executable: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    private: bool,
    sha256: String,
}

/// Why a directory cannot be deployed, or why its stored form cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DirectoryError {
    /// The directory contains no files.
    #[error("the directory contains no files")]
    Empty,
    /// The directory contains too many files.
    #[error(
        "the directory contains {0} files, but the limit for a deploy is {FILES_MAX}; include \
         only the files that the hosts need"
    )]
    TooMany(usize),
    /// The directory's files are too large.
    #[error(
        "the files total {} MiB, but the limit for a deploy is {} MiB; the largest files are \
         {largest}; give a `file` a `url`, so that the hosts download it",
        bytes.div_ceil(1 << 20),
        BYTES_MAX >> 20
    )]
    TooLarge {
        /// The total size of the files, in bytes.
        bytes: u64,
        /// The largest files with their sizes.
        largest: String,
    },
    /// A path is not valid.
    #[error("cannot deploy the path `{}`: {why}", shown(path))]
    Path {
        /// The path.
        path: String,
        /// The reason.
        why: &'static str,
    },
    /// The encoded directory cannot be read. It is damaged, or a newer version of quorate wrote it.
    #[error("cannot read the deploy: {0}")]
    Damaged(&'static str),
}

impl Directory {
    /// Creates a directory from these files.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn new(files: Vec<SourceFile>) -> Result<Self, DirectoryError> {
        Directory::with_private_files(files, &|_| false)
    }

    /// Like [`Directory::new`]. Only their owner can read the copies of the private files.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn with_private_files(
        mut files: Vec<SourceFile>,
        is_private: &dyn Fn(&str) -> bool,
    ) -> Result<Self, DirectoryError> {
        let sizes = files.iter().map(|file| (file.path.as_str(), file.bytes.len() as u64));
        check_limits(sizes)?;
        files.sort_by(|a, b| a.path.cmp(&b.path));
        let listed = files.iter().map(|file| Listed {
            path: file.path.clone(),
            size: file.bytes.len(),
            executable: file.executable,
            private: is_private(&file.path),
            sha256: digest(&file.bytes),
        });
        let index = Index { v: VERSION, files: listed.collect() };
        let mut data = serde_json::to_vec(&index)
            .map_err(|_| DirectoryError::Damaged("the file list is invalid"))?;
        data.push(b'\n');
        files.iter().for_each(|file| data.extend(&file.bytes));
        Directory::decode(data)
    }

    /// Reads the stored form, and checks every part of it.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn decode(data: Vec<u8>) -> Result<Self, DirectoryError> {
        let damaged = DirectoryError::Damaged;
        let end = data.iter().take(INDEX_BYTES_MAX).position(|byte| *byte == b'\n');
        let end = end.ok_or(damaged("the file list is missing"))?;
        let index: Index = serde_json::from_slice(&data[..end])
            .map_err(|_| damaged("the list of files is not valid"))?;
        if index.v != VERSION {
            return Err(damaged("the format is too new; update quorate on this host"));
        }
        check_limits(index.files.iter().map(|file| (file.path.as_str(), file.size as u64)))?;
        let (mut files, mut at) = (BTreeMap::new(), end + 1);
        for Listed { path, size, executable, private, sha256 } in index.files {
            check_path(&path)?;
            let range = at..at + size;
            let bytes = data.get(range.clone()).ok_or(damaged("a file is truncated"))?;
            if digest(bytes) != sha256 {
                return Err(damaged("a file does not match its SHA-256"));
            }
            at = range.end;
            let twice =
                files.insert(path.clone(), File { range, executable, private, sha256 }).is_some();
            if twice {
                return Err(DirectoryError::Path { path, why: "it is listed twice" });
            }
        }
        if at != data.len() {
            return Err(damaged("extra bytes follow the last file"));
        }
        let is_file = |path: &str| files.contains_key(path);
        let clash = files.keys().find(|path| parents(path).any(is_file));
        if let Some(path) = clash.cloned() {
            return Err(DirectoryError::Path {
                path,
                why: "one of its parent directories is also listed as a file",
            });
        }
        Ok(Directory { sha256: digest(&data), data: data.into(), files })
    }

    /// The directory as it is encoded in the store.
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// The SHA-256 of the encoded directory ([`Self::data`]), as hex digits.
    pub fn sha256(&self) -> &str {
        &self.sha256
    }

    /// The paths of all files, sorted.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    /// The number of bytes in all files.
    pub fn size(&self) -> usize {
        self.files.values().map(|file| file.range.len()).sum()
    }

    /// The content of a file.
    pub fn read(&self, path: &str) -> Option<&[u8]> {
        self.files.get(path).map(|file| self.bytes(file))
    }

    /// Whether the file is executable by its owner.
    pub fn is_executable(&self, path: &str) -> bool {
        self.files.get(path).is_some_and(|file| file.executable)
    }

    /// The permissions that a copy of the file gets.
    pub fn mode(&self, path: &str) -> u32 {
        self.files.get(path).map_or(0o644, File::mode)
    }

    pub(super) fn bytes(&self, file: &File) -> &[u8] {
        &self.data[file.range.clone()]
    }

    /// The graph file of a host: `HOST.yaml`, or else `site.yaml`.
    pub fn graph_file(&self, host: &HostName) -> Option<&str> {
        let own = format!("{host}.yaml");
        [own.as_str(), SITE_FILE]
            .into_iter()
            .find_map(|name| self.files.get_key_value(name).map(|(path, _)| path.as_str()))
    }
}

/// The default graph file. A host runs this file if the deploy has no `HOST.yaml` for that host.
pub const SITE_FILE: &str = "site.yaml";

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Directory").field(&self.files.keys().collect::<Vec<_>>()).finish()
    }
}

/// Checks the number and the size of files.
///
/// # Errors
/// There are no files or too many files, or their total size is too large.
pub fn check_limits<'a>(
    files: impl Iterator<Item = (&'a str, u64)> + Clone,
) -> Result<(), DirectoryError> {
    let count = files.clone().count();
    if count == 0 {
        return Err(DirectoryError::Empty);
    }
    if count > FILES_MAX {
        return Err(DirectoryError::TooMany(count));
    }
    let bytes = files.clone().fold(0, |all: u64, (_, size)| all.saturating_add(size));
    if bytes <= BYTES_MAX as u64 {
        return Ok(());
    }
    let mut largest: Vec<(&str, u64)> = files.collect();
    largest.sort_by_key(|(path, size)| (std::cmp::Reverse(*size), *path));
    let named = largest.iter().take(NAMED);
    let named =
        named.map(|(path, size)| format!("{} ({} MiB)", shown(path), size.div_ceil(1 << 20)));
    let largest = named.collect::<Vec<_>>().join(", ");
    Err(DirectoryError::TooLarge { bytes, largest })
}

/// Checks that a path is relative and normalised, so that it stays inside the directory.
fn check_path(path: &str) -> Result<(), DirectoryError> {
    let why = match path {
        _ if path.len() > PATH_BYTES_MAX => "it is longer than 1024 bytes",
        _ if path.contains('\0') => "it contains a NUL byte",
        _ if path.split('/').any(|part| matches!(part, "" | "." | "..")) => {
            "it is absolute, or has an empty, `.` or `..` component"
        }
        _ => return Ok(()),
    };
    Err(DirectoryError::Path { path: path.to_owned(), why })
}

/// The parent directories of a relative path. For `a/b/c`, these are `a` and `a/b`.
pub(super) fn parents(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at])
}

pub fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Displays the number of files and their total size.
impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = quorate_base::text::size(self.size() as u64);
        write!(f, "{}, {size}", counted(self.files.len(), "file"))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(in crate::deploys) fn directory(files: &[(&str, &str)]) -> Directory {
        let file = |(path, text): &(&str, &str)| SourceFile {
            path: (*path).to_owned(),
            executable: path.ends_with(".sh"),
            bytes: text.as_bytes().to_vec(),
        };
        Directory::new(files.iter().map(file).collect()).unwrap()
    }

    #[test]
    fn content_decides_the_digest_and_the_order_of_files_does_not() {
        let first = directory(&[("a", "1"), ("b/c.sh", "2")]);
        assert_eq!(first.sha256(), directory(&[("b/c.sh", "2"), ("a", "1")]).sha256());
        assert_ne!(first.sha256(), directory(&[("b/c.sh", "2"), ("a", "3")]).sha256());
        assert_eq!(first.read("b/c.sh"), Some(&b"2"[..]));
        assert!(first.is_executable("b/c.sh") && !first.is_executable("a"));
        assert_eq!(first.to_string(), "2 files, 2 bytes");
        assert_eq!(Directory::decode(first.data().to_vec()).unwrap(), first);
    }

    #[test]
    fn host_reads_its_own_graph_file_or_that_of_the_site() {
        let both = directory(&[("h1.yaml", ""), ("site.yaml", ""), ("files/h2.yaml", "")]);
        let [h1, h2] = ["h1", "h2"].map(|name| HostName::parse(name).unwrap());
        assert_eq!(both.graph_file(&h1), Some("h1.yaml"));
        assert_eq!(both.graph_file(&h2), Some("site.yaml"));
        assert_eq!(directory(&[("h1.yaml", "")]).graph_file(&h2), None);
    }

    #[test]
    fn large_directory_is_rejected_with_its_largest_files() {
        let file = |path: &str, mib: usize| SourceFile {
            path: path.to_owned(),
            executable: false,
            bytes: vec![0; mib << 20],
        };
        let files = vec![file("a", 1), file("b", 9), file("c", 5), file("d", 2)];
        let error = Directory::new(files).unwrap_err().to_string();
        assert!(error.contains("17 MiB") && error.contains("is 16 MiB"), "{error}");
        assert!(error.contains("b (9 MiB), c (5 MiB), d (2 MiB)"), "{error}");
        assert!(Directory::new(vec![file("a", 16)]).is_ok());
        assert_eq!(Directory::new(Vec::new()), Err(DirectoryError::Empty));
    }

    #[test]
    fn path_outside_of_the_directory_is_rejected() {
        for path in ["/etc/passwd", "../a", "a/../../b", "a//b", "./a", "", "a/", "a\0b"] {
            let file = SourceFile { path: path.into(), executable: false, bytes: Vec::new() };
            let refused = Directory::new(vec![file]);
            assert!(matches!(refused, Err(DirectoryError::Path { .. })), "{path}: {refused:?}");
        }
        let file = |path: &str| SourceFile { path: path.into(), executable: false, bytes: vec![] };
        let clash = Directory::new(vec![file("a"), file("a/b")]);
        assert!(matches!(clash, Err(DirectoryError::Path { .. })), "{clash:?}");
    }

    proptest! {
        #[test]
        fn changed_byte_is_noticed(at in 0_usize..400, to in any::<u8>()) {
            let whole = directory(&[("site.yaml", "graph: g\n"), ("files/a", "some text\n")]);
            let mut data = whole.data().to_vec();
            let at = at % data.len();
            prop_assume!(data[at] != to);
            data[at] = to;
            // Only the digest of the whole deploy covers the list of files.
            let is_in_list = !whole.data()[..=at].contains(&b'\n');
            if let Ok(other) = Directory::decode(data) {
                prop_assert!(is_in_list, "a file with other content was accepted");
                prop_assert_ne!(other.sha256(), whole.sha256());
            }
        }
    }
}
