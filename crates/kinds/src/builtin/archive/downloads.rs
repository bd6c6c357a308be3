//! Keeps downloads in the state directory, so that repairs and rollbacks need no server.
//!
//! A new release often has another name and another directory than the old one. So the history is
//! that of the whole host: each generation is the set of downloads that one graph has declared.
//!
//! Downloads are kept rather than unpacked directories, because they are smaller and can be
//! verified.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use ureq::http::Uri;

use super::digest::{declared_digest, digest_of};
use super::error::ArchiveError;
use super::stored;
use crate::kind::Context;
use crate::names::ARCHIVE;
use crate::shared::http::download::{Capped, receive, server_of};
use quorate_base::disk::{CHANGES, Temporary, remove_leftovers};
use quorate_machine::free_space::DiskFull;
use quorate_machine::resource_state::write_state;

const VERSION: u32 = 1;
/// The present generation and two earlier ones, because the fix of a bad release may be bad too.
///
/// A download therefore stays for a while after its resource has been removed.
const GENERATIONS_KEPT: usize = 3;

fn folder(state_dir: &Path) -> PathBuf {
    stored::folder(state_dir).join("downloads")
}

/// Opens the kept download with this digest. If that is missing or damaged, it is fetched first.
pub(super) fn open(
    url: &Uri,
    digest: &str,
    bytes_max: u64,
    cx: &Context,
) -> Result<File, ArchiveError> {
    let folder = folder(&cx.state_dir);
    let path = folder.join(digest);
    if let Ok(file) = File::open(&path)
        && digest_of(&file, Some(digest)).is_ok_and(|found| found == digest)
    {
        return Ok(file);
    }
    if !cx.apply {
        return Err(ArchiveError::NotDownloaded);
    }

    let in_folder = ArchiveError::at(&folder);
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(&in_folder)?;
    let directory = File::open(&folder).map_err(&in_folder)?;
    remove_leftovers(directory.as_fd(), &folder);
    let (temporary, to) =
        Temporary::file(directory.as_fd(), Mode::S_IRUSR | Mode::S_IWUSR).map_err(&in_folder)?;

    let refusal = "the download is larger than `max_mb`; check `url`";
    let mut download = Capped { to, room: bytes_max, refusal };
    let mut found = receive(url, &mut download, &cx.cancel)
        .map_err(|error| DiskFull::measured(&download.to, error))
        .inspect_err(|error| cx.in_graph.note_failed_write(&path, error))?;
    let file = File::open(folder.join(&temporary.name)).map_err(&in_folder)?;
    if found.len() != digest.len() {
        found = digest_of(&file, Some(digest))?;
    }
    if found != digest {
        return Err(ArchiveError::DownloadDigest { server: server_of(url), found });
    }

    temporary.put(Path::new(digest)).map_err(&in_folder)?;
    CHANGES.places().add_entry(&path);
    Ok(file)
}

#[derive(Debug, Serialize, Deserialize)]
struct History {
    v: u32,
    /// Sets of digests, the newest first.
    generations: Vec<BTreeSet<String>>,
}

impl History {
    fn decode(bytes: &[u8]) -> History {
        let stored = serde_json::from_slice(bytes).ok().filter(|it: &History| it.v == VERSION);
        stored.unwrap_or(History { v: VERSION, generations: Vec::new() })
    }

    /// A graph that only adds downloads, or that returns to earlier ones, displaces none.
    fn add(&mut self, declared: BTreeSet<String>) {
        self.generations.retain(|earlier| !earlier.is_subset(&declared));
        self.generations.insert(0, declared);
        self.generations.truncate(GENERATIONS_KEPT);
    }

    fn has(&self, digest: &str) -> bool {
        self.generations.iter().any(|generation| generation.contains(digest))
    }
}

/// Notes that a download is unpacked, and deletes those that are too old. Only a success counts,
/// so that failed deploys cannot displace the last good release.
pub(super) fn note_unpacked(digest: &str, cx: &Context) -> io::Result<()> {
    static HISTORY_LOCK: Mutex<()> = Mutex::new(());
    let _alone = HISTORY_LOCK.lock().unwrap_or_else(PoisonError::into_inner);

    let folder = folder(&cx.state_dir);
    let file = folder.join("history.json");
    let mut history = History::decode(&fs::read(&file).unwrap_or_default());
    if history.generations.first().is_some_and(|newest| newest.contains(digest)) {
        return Ok(());
    }

    let mut declared = BTreeSet::from([digest.to_owned()]);
    cx.in_graph.graph.each_path(&mut |path, id, fields| {
        if id.kind() == ARCHIVE && !fields.contains_key("source") {
            // The graph lacks a digest that the resource receives from another one.
            let unpacked = || stored::read_header(&stored::file(&cx.state_dir, id, path));
            declared.extend(declared_digest(fields).or_else(|| Some(unpacked()?.digest)));
        }
    });
    history.add(declared);
    write_state(&file, &serde_json::to_vec(&history)?).map_err(io::Error::other)?;

    for entry in fs::read_dir(&folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.bytes().all(|byte| byte.is_ascii_hexdigit()) && !history.has(&name) {
            fs::remove_file(folder.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keeps_the_downloads_of_three_graphs() {
        for (graphs, kept) in [
            (&["c"][..], "abc"),
            (&["c", "d"], "bcd"),
            (&["a", "c"], "abc"),
            (&["bc", "bcd", "bcde"], "abcde"),
            (&["bc", "bd", "be"], "bcde"),
        ] {
            let mut history = History::decode(br#"{"v":1,"generations":[["b"],["a"]]}"#);
            for graph in graphs {
                history.add(graph.chars().map(String::from).collect());
            }
            let found = String::from_iter(('a'..='e').filter(|it| history.has(&it.to_string())));
            assert_eq!(found, kept, "{graphs:?}");
        }
    }
}
