//! Remembers which chapters passed verification. A chapter that passed is skipped until one of its
//! inputs changes. The inputs are the chapter's text and files, the redaction rules, the programs
//! that the chapter runs, and the runner. Without the cache file, all chapters run.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::FileRecord;
use crate::chapter::block::{Chapter, Place};
use crate::chapter::digest;
use lab::Debian;

/// The runner's version, which is part of every cache key. Increase it when you change how chapters
/// are run or compared.
const RUNNER: &str = concat!("5 ", env!("CARGO_PKG_VERSION"));
/// The name of the cache file, in the folder for the book's generated files.
const FILE: &str = "cache.json";

/// The results of chapters, by name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cache {
    chapters: BTreeMap<String, Known>,
}

/// A chapter that passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The digest of everything that the chapter's result depends on.
    key: String,
    /// The names of the redaction rules that matched the chapter's output.
    pub(crate) fired: Vec<String>,
}

/// The shared inputs that can affect the result of any chapter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Around {
    /// The text of the redaction rules.
    pub rules: String,
    /// The ID of the nodes' image, or a digest of the inputs that it was built from.
    pub image: String,
    /// The digest of the xtask binary. A chapter depends on this binary if it has a `host` block,
    /// because such a block calls `cargo xtask`.
    pub toolkit: String,
}

/// The digest of everything that a chapter depends on. The chapter's `cargo xtask` commands may use
/// local files. The parameter `inputs` maps the path of each such file to its digest.
pub(crate) fn key(
    chapter: &Chapter,
    files: &BTreeMap<String, FileRecord>,
    inputs: &BTreeMap<String, String>,
    around: &Around,
) -> String {
    let rules = digest(std::slice::from_ref(&around.rules));
    let mut parts = vec![RUNNER.to_owned(), around.image.clone(), rules];
    if chapter.blocks.iter().any(|block| block.place == Place::Host) {
        parts.push(around.toolkit.clone());
    }
    parts.extend(chapter.header.debian.as_ref().map(Debian::recipe));
    // The header includes the defaults from `book.toml`.
    parts.push(format!("{:?}", chapter.header));
    parts.push(digest(&chapter.source.lines));
    parts.extend(files.iter().map(|(path, file)| format!("{path} {}", file.digest)));
    parts.extend(inputs.iter().map(|(path, digest)| format!("host {path} {digest}")));
    digest(&parts)
}

impl Cache {
    /// Reads the cache file, or returns an empty cache if that fails. CI must not rely on results
    /// from earlier runs, so it always gets an empty cache.
    pub(crate) fn load(folder: &Path) -> Cache {
        if std::env::var_os("CI").is_some() {
            return Cache::default();
        }
        let text = fs::read_to_string(folder.join(FILE)).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns the chapter's cached result, but only if that result was stored with the same `key`.
    pub(crate) fn of(&self, chapter: &str, key: &str) -> Option<&Known> {
        self.chapters.get(chapter).filter(|known| known.key == key)
    }

    /// Adds a chapter that passed.
    pub(crate) fn keep(&mut self, chapter: &str, key: String, fired: Vec<String>) {
        self.chapters.insert(chapter.to_owned(), Known { key, fired });
    }

    /// Removes a chapter that failed.
    pub(crate) fn forget(&mut self, chapter: &str) {
        self.chapters.remove(chapter);
    }

    /// Writes the cache. Ignores errors, because a missing cache only makes later runs slower.
    pub(crate) fn save(&self, folder: &Path) {
        let text = serde_json::to_string_pretty(self).unwrap_or_default();
        let written = fs::create_dir_all(folder).and_then(|()| fs::write(folder.join(FILE), text));
        drop(written);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chapter::tests::chapter;

    #[test]
    fn chapter_runs_again_after_a_dependency_changes() {
        let text = "```console {node=h1 id=a}\n$ true\n```\n";
        let one = chapter(text).expect("a chapter");
        let files = BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("a: 1\n"))]);
        let around = |rules: &str, image: &str, toolkit: &str| Around {
            rules: rules.to_owned(),
            image: image.to_owned(),
            toolkit: toolkit.to_owned(),
        };
        let usual = around("rules", "image", "toolkit");
        let inputs = |sum: &str| BTreeMap::from([("app".to_owned(), sum.to_owned())]);
        let key = |chapter: &Chapter, files: &_, around: &_| {
            super::key(chapter, files, &inputs("1"), around)
        };
        let base = key(&one, &files, &usual);
        let mut cache = Cache::default();
        cache.keep("c", base.clone(), vec!["id".to_owned()]);
        assert_eq!(cache.of("c", &base).map(|known| known.fired.len()), Some(1));
        let other = chapter(&text.replace("true", "false")).expect("a chapter");
        let more = BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("a: 2\n"))]);
        for changed in [
            key(&other, &files, &usual),
            key(&one, &more, &usual),
            key(&one, &files, &around("others", "image", "toolkit")),
            key(&one, &files, &around("rules", "another", "toolkit")),
            super::key(&one, &files, &inputs("2"), &usual),
        ] {
            assert_eq!(cache.of("c", &changed), None);
        }
        let newer = around("rules", "image", "newer");
        assert_eq!(key(&one, &files, &newer), base, "none of its blocks runs the toolkit");
        let host = chapter("```console {host id=a}\n$ cargo xtask doctor\n```\n").expect("one");
        assert_ne!(key(&host, &files, &newer), key(&host, &files, &usual));
        cache.forget("c");
        assert_eq!(cache.of("c", &base), None);
    }
}
