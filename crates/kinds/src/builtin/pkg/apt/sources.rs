//! Asks apt about a source, in a scratch directory. The host's sources and lists stay as they are.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::output::{complaint, skipped_index};
use crate::builtin::pkg::command::{Finished, query, query_until, scratch_directory};
use crate::builtin::pkg::database::entries;

pub(in crate::builtin::pkg) const MAIN_LIST: &str = "/etc/apt/sources.list";

/// The hooks of an update and the binary caches belong to the host's real lists.
const TRIAL_SETTINGS: &str = r#"#clear APT::Update;
APT::Update::Error-Mode "any";
Acquire::Languages "none";
Acquire::GzipIndexes "true";
Dir::Cache::pkgcache "";
Dir::Cache::srcpkgcache "";
"#;

/// The only sources that apt sees.
pub(in crate::builtin::pkg) struct Sources(TempDir);

impl Sources {
    /// One source with this text, in the format of a file at `path`, and these files of the host.
    pub(in crate::builtin::pkg) fn new(
        path: &Path,
        text: &str,
        others: &[PathBuf],
    ) -> io::Result<Self> {
        let scratch = scratch_directory()?;
        let parts = scratch.path().join("sources");
        // The files keep their names, because some settings conflict only in one order.
        let stand_in = |file: &Path| {
            let directory = if file == Path::new(MAIN_LIST) { scratch.path() } else { &parts };
            directory.join(file.file_name().unwrap_or_default())
        };

        fs::create_dir(&parts)?;
        fs::write(stand_in(path), text)?;
        for other in others {
            symlink(other, stand_in(other))?;
        }
        fs::write(scratch.path().join("apt.conf"), TRIAL_SETTINGS)?;
        Ok(Sources(scratch))
    }

    fn options(&self) -> [String; 3] {
        let scratch = self.0.path().display();
        [
            format!("--config-file={scratch}/apt.conf"),
            format!("-oDir::Etc::SourceList={scratch}/sources.list"),
            format!("-oDir::Etc::SourceParts={scratch}/sources"),
        ]
    }

    fn ask(&self, words: &[&str]) -> io::Result<Finished> {
        let options = self.options();
        let args = [words, &options.each_ref().map(String::as_str)].concat();
        query("apt-get", &args).map_err(io::Error::other)
    }

    /// Why apt cannot read these sources. It takes no lock for this, and downloads nothing.
    pub(in crate::builtin::pkg) fn objection(&self) -> io::Result<Option<String>> {
        let finished = self.ask(&["update", "--print-uris"])?;
        Ok((!finished.success).then(|| complaint(&finished.output)))
    }

    /// Whether an earlier update of the host has fetched a list from these sources.
    pub(in crate::builtin::pkg) fn have_lists(&self) -> io::Result<bool> {
        let finished = self.ask(&["indextargets", "--format", "$(FILENAME)"])?;
        Ok(finished.success && finished.output.lines().any(|line| line.starts_with('/')))
    }

    /// Downloads and verifies the lists. Returns apt's complaint if that fails.
    pub(in crate::builtin::pkg) fn fetch(
        &self,
        cancel: &CancellationToken,
    ) -> io::Result<Option<String>> {
        let lists = scratch_directory()?;
        let mut args = vec!["update".to_owned(), "--quiet=0".to_owned()];
        args.extend(self.options());
        args.push(format!("-oDir::State::Lists={}", lists.path().display()));

        let finished = query_until("apt-get", &args, cancel)?;
        if !finished.success {
            return Ok(Some(complaint(&finished.output)));
        }
        let is_index = |list: &PathBuf| list.to_string_lossy().contains("_Packages");
        Ok(skipped_index(&finished.output, entries(lists.path()).iter().any(is_index)))
    }
}
