//! Asks dnf about a source, in a scratch directory. The host's sources and cache stay as they are.

use std::{fs, io};

use tokio_util::sync::CancellationToken;

use crate::builtin::pkg::command::{query_until, scratch_directory};

/// Downloads the lists of a `.repo` file with this text. Returns dnf's complaint if that fails.
pub(in crate::builtin::pkg) fn fetch(
    text: &str,
    cancel: &CancellationToken,
) -> io::Result<Option<String>> {
    if is_disabled(text) {
        return Ok(None);
    }

    let scratch = scratch_directory()?;
    fs::write(scratch.path().join("trial.repo"), text)?;
    let words = ["--assumeyes", "makecache", "--setopt=*.skip_if_unavailable=0"];
    let mut args = Vec::from(words.map(str::to_owned));
    for directory in ["reposdir", "cachedir", "system_cachedir", "persistdir"] {
        args.push(format!("--setopt={directory}={}", scratch.path().display()));
    }

    let finished = query_until("dnf", &args, cancel)?;
    Ok((!finished.success).then(|| super::complaint(&finished.output)))
}

/// A repository that both files define. dnf 4 ignores one definition, and dnf 5 fails.
pub(in crate::builtin::pkg) fn shared_section<'a>(text: &'a str, other: &str) -> Option<&'a str> {
    sections(text).find(|section| sections(other).any(|it| it == *section))
}

fn sections(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.trim().strip_circumfix('[', ']'))
}

/// dnf fails if it has no enabled repository.
fn is_disabled(text: &str) -> bool {
    let settings = text.lines().filter_map(|line| line.split_once('='));
    let disabled = settings.filter(|(key, value)| {
        key.trim() == "enabled"
            && matches!(value.trim().to_lowercase().as_str(), "0" | "no" | "false" | "off")
    });
    disabled.count() >= sections(text).count()
}
