//! Keeps content that the agent has replaced although it had not written it, such as a hand edit.
//!
//! Each copy is the file `copies/N` in the state directory. Its first line is JSON with the path of
//! the original, and the content follows.
//!
//! A file that may hold a secret gets no copy. An empty file in `secret-files/` marks its path, so
//! that the agent still knows this after a restart with another graph.
//!
//! The agent keeps the edited file open while it replaces it, so the repair does not wait for the
//! copy. After a restart, it cannot know who wrote a file, and keeps a copy to be safe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use quorate_base::disk::RECORDS;
use quorate_base::ident::HostName;
use quorate_base::state_file::{self, Survives};
use quorate_exchange::questions::CopyText;
use quorate_machine::replaced::{COPIES_BYTES_MAX, COPY_BYTES_MAX, Replaced};

const FOLDER: &str = "copies";
const MARKS: &str = "secret-files";
/// A file takes at least one block of the disk. This also limits the number of copies.
const BLOCK: u64 = 4 << 10;

#[derive(Serialize, Deserialize)]
struct Header {
    v: u32,
    path: String,
}

/// The copies in a state directory.
pub(super) struct Copies {
    folder: PathBuf,
    /// The size of each copy. The directory is read when the first copy is made.
    sizes: Option<BTreeMap<u64, u64>>,
    total: u64,
    /// A hash of the newest copy. A program that writes the same again and again gets one copy.
    newest: u64,
    /// The hosts that have a sealed export, and the number of the graph for which that was found.
    pub(super) sealing: (u64, BTreeSet<HostName>),
}

impl Copies {
    pub(super) fn new(state_dir: &Path) -> Copies {
        Copies {
            folder: state_dir.join(FOLDER),
            sizes: None,
            total: 0,
            newest: 0,
            sealing: Default::default(),
        }
    }

    /// Saves the old content of a file, and returns the number of the copy.
    pub(super) fn keep(&mut self, file: &Replaced) -> Option<u64> {
        if file.content.is_empty() {
            return None;
        }
        let warn = |error: &io::Error| {
            tracing::warn!(path = %file.path.display(), %error, "cannot keep the old content");
        };
        self.write(file).inspect_err(warn).ok()
    }

    /// Saves the original of an entry that leaves the ledger, and returns the number of the copy.
    /// It is on the disk after the next flush of [`RECORDS`].
    pub(super) fn keep_original(&mut self, path: &Path, content: Vec<u8>) -> io::Result<u64> {
        let n = self.write(&Replaced::new(path.to_owned(), content))?;
        RECORDS.places().add_entry(&self.folder.join(n.to_string()));
        Ok(n)
    }

    fn write(&mut self, file: &Replaced) -> io::Result<u64> {
        let sizes = match &mut self.sizes {
            Some(sizes) => sizes,
            None => {
                let sizes = self.sizes.insert(list(&self.folder)?);
                self.total = sizes.values().sum();
                sizes
            }
        };
        let last = sizes.keys().next_back().copied().unwrap_or_default();
        let mut hasher = DefaultHasher::new();
        (&file.path, &file.content).hash(&mut hasher);
        if self.newest == hasher.finish() {
            return Ok(last);
        }
        let header = Header { v: 1, path: file.path.to_string_lossy().into_owned() };
        let bytes = [&serde_json::to_vec(&header)?[..], b"\n", &file.content].concat();
        let size = (bytes.len() as u64).next_multiple_of(BLOCK);
        while self.total + size > COPIES_BYTES_MAX
            && let Some((oldest, freed)) = sizes.pop_first()
        {
            drop(fs::remove_file(self.folder.join(oldest.to_string())));
            self.total -= freed;
        }
        state_file::write(&self.folder.join((last + 1).to_string()), &bytes, Survives::Restart)?;
        sizes.insert(last + 1, size);
        (self.total, self.newest) = (self.total + size, hasher.finish());
        Ok(last + 1)
    }
}

/// Creates the directory, and returns the size of each copy in it.
fn list(folder: &Path) -> io::Result<BTreeMap<u64, u64>> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let copy = |entry: fs::DirEntry| {
        let size = entry.metadata().ok()?.len().next_multiple_of(BLOCK);
        Some((entry.file_name().to_str()?.parse().ok()?, size))
    };
    Ok(fs::read_dir(folder)?.flatten().filter_map(copy).collect::<BTreeMap<_, _>>())
}

/// Returns a copy, or the changes that would turn today's file into it.
pub(super) fn read(state_dir: &Path, n: u64, diff: bool) -> Result<CopyText, String> {
    let bytes = fs::read(state_dir.join(FOLDER).join(n.to_string())).unwrap_or_default();
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let header = parts.next().and_then(|line| serde_json::from_slice::<Header>(line).ok());
    let (Some(Header { v: 1, path }), Some(content)) = (header, parts.next()) else {
        return Err(format!("there is no copy {n}; `quorate events` names the copies"));
    };
    if !diff {
        return Ok(CopyText { path, base64: BASE64.encode(content) });
    }
    if mark_of(state_dir, Path::new(&path)).exists() {
        return Err(format!("{path} now holds a secret; print the copy without --diff"));
    }
    let now = current(&path).map_err(|why| format!("cannot compare with {path}: {why}"))?;
    let (Ok(now), Ok(copy)) = (str::from_utf8(&now), str::from_utf8(content)) else {
        return Err(format!("{path} or its copy is not text; print the copy without --diff"));
    };
    let mut config = similar::TextDiff::configure();
    let lines = config.timeout(std::time::Duration::from_secs(1)).diff_lines(now, copy);
    let text = lines.unified_diff().header(&path, &format!("copy {n}")).to_string();
    Ok(CopyText { path, base64: BASE64.encode(text) })
}

/// Reads today's file. Another user may have put a link or a pipe in its place.
fn current(path: &str) -> io::Result<Vec<u8>> {
    let flags = (OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits();
    let mut bytes = Vec::new();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    if file.take(COPY_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > COPY_BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(bytes)
}

/// The file that marks `path` as holding a secret.
pub(super) fn mark_of(state_dir: &Path, path: &Path) -> PathBuf {
    let path: PathBuf = path.components().collect();
    state_dir.join(MARKS).join(hex::encode(Sha256::digest(path.as_os_str().as_encoded_bytes())))
}

/// Notes whether `path` holds a secret, and returns whether it held one before.
pub(super) fn set_mark(state_dir: &Path, path: &Path, is_secret: bool) -> bool {
    let mark = mark_of(state_dir, path);
    if !is_secret {
        return fs::remove_file(mark).is_ok();
    }
    let was_secret = mark.exists();
    if !was_secret {
        drop(fs::DirBuilder::new().mode(0o700).create(state_dir.join(MARKS)));
        drop(fs::write(mark, ""));
    }
    was_secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_copies_make_room_and_numbers_go_on() {
        let folder = tempfile::tempdir().unwrap();
        let file = |byte| Replaced {
            path: "/a".into(),
            content: vec![byte; 1 << 20],
            is_outdated: false,
            sources: Vec::new(),
        };
        let mut copies = Copies::new(folder.path());
        for n in 1..=65 {
            assert_eq!(copies.keep(&file(n)), Some(u64::from(n)));
        }
        assert_eq!(copies.keep(&file(65)), Some(65), "the same content gets no second copy");
        assert_eq!(Copies::new(folder.path()).keep(&file(0)), Some(66));
        let sizes = list(&folder.path().join(FOLDER)).unwrap();
        assert!(sizes.values().sum::<u64>() <= COPIES_BYTES_MAX);
        assert_eq!(sizes.keys().next(), Some(&4));
    }

    #[test]
    fn diff_is_refused_once_the_file_holds_a_secret() {
        let state = tempfile::tempdir().unwrap();
        let path = state.path().join("conf");
        fs::write(&path, "password = sesame\n").unwrap();
        let header = serde_json::json!({"v": 1, "path": path});
        fs::create_dir(state.path().join(FOLDER)).unwrap();
        fs::write(state.path().join(FOLDER).join("1"), format!("{header}\nby hand\n")).unwrap();
        assert!(read(state.path(), 1, true).is_ok());

        set_mark(state.path(), &path, true);
        let expected =
            format!("{} now holds a secret; print the copy without --diff", path.display());
        assert_eq!(read(state.path(), 1, true).err(), Some(expected));
        assert!(read(state.path(), 1, false).is_ok());
    }
}
