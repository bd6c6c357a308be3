//! Checks paths and links in documents, and the minimum Rust version in the README.

use std::collections::BTreeSet;
use std::ops::Range;

use pulldown_cmark::{Event, Parser, Tag};

use super::finding::Finding;

/// The files and folders of the repository.
pub(super) struct Paths {
    /// All files and folders, relative to the root.
    all: BTreeSet<String>,
    /// The names of the files and folders at the top level of the repository.
    top: BTreeSet<String>,
}

impl Paths {
    /// Collects the paths of the tracked files.
    pub(super) fn of(files: &[String]) -> Paths {
        let mut all = BTreeSet::new();
        for file in files {
            let ends = file.match_indices('/').map(|(at, _)| at).chain([file.len()]);
            all.extend(ends.map(|end| file[..end].to_owned()));
        }
        let top = all.iter().filter(|path| !path.contains('/')).cloned().collect();
        Paths { all, top }
    }

    fn has(&self, path: &str) -> bool {
        self.all.contains(path.trim_end_matches('/'))
    }

    /// Whether a word in backticks looks like a path in the repository. A word with a slash counts
    /// as a path when it starts with a top-level name of the repository, such as `src/`. A word
    /// without a slash counts as a path when it ends in `.md` or `.toml`. Patterns such as
    /// `src/*.rs` or `examples/NAME` never count as paths.
    fn means_a_path(&self, word: &str) -> bool {
        let plain = |c: char| c.is_ascii_alphanumeric() || "._-/".contains(c);
        if word.is_empty() || !word.chars().all(plain) {
            return false;
        }
        match word.split_once('/') {
            // Skip placeholders such as `examples/NAME`. Also skip paths that start with an
            // untracked folder, such as `target/`.
            Some((first, rest)) => {
                let stands_for_many = rest
                    .split('/')
                    .any(|part| part.len() > 1 && part.chars().all(|c| c.is_ascii_uppercase()));
                self.top.contains(first) && !stands_for_many
            }
            None => word.ends_with(".md") || word.ends_with(".toml"),
        }
    }
}

/// The paths in the manual for authors, and in the stored samples, are those of another book.
const OTHER_BOOKS: [&str; 2] = ["book/authors/", "xtask/tests/books/stored/"];

/// Reports broken relative links, and backticked paths that do not exist.
pub(super) fn check_paths(path: &str, text: &str, paths: &Paths) -> Vec<Finding> {
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let mut found = Vec::new();
    let mut dead = |name: &str, place: Range<usize>| {
        let line = text[..place.start].lines().count().max(1);
        found.push(Finding::new(path, line, format!("`{name}` is not in the repository")));
    };
    for (event, place) in Parser::new(text).into_offset_iter() {
        match event {
            Event::Code(word)
                if !OTHER_BOOKS.iter().any(|book| path.starts_with(book))
                    && paths.means_a_path(&word) =>
            {
                let beside = resolve(folder, &word);
                if !paths.has(&word) && !beside.is_some_and(|beside| paths.has(&beside)) {
                    dead(&word, place);
                }
            }
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                let target = dest_url.split('#').next().unwrap_or("");
                if target.is_empty() || target.contains(':') {
                    continue;
                }
                if !resolve(folder, target).is_some_and(|target| paths.has(&target)) {
                    dead(target, place);
                }
            }
            _ => {}
        }
    }
    found
}

/// Resolves `relative` against `folder`. `None` if the result is outside the repository.
fn resolve(folder: &str, relative: &str) -> Option<String> {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// The README must state the manifest's `rust-version`.
pub(super) fn check_rust_version(manifest: &str, readme: &str) -> Vec<Finding> {
    let version = toml::from_str::<toml::Table>(manifest).ok().and_then(|manifest| {
        let package = manifest.get("workspace")?.get("package")?;
        Some(package.get("rust-version")?.as_str()?.to_owned())
    });
    let Some(version) = version else {
        return vec![Finding::new("Cargo.toml", 0, "states no `rust-version` for the workspace")];
    };
    if readme.contains(&format!("Rust {version}")) {
        return Vec::new();
    }
    vec![Finding::new(
        "README.md",
        0,
        format!("must mention `Rust {version}`, the `rust-version` in `Cargo.toml`"),
    )]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dead(path: &str, text: &str) -> Vec<String> {
        let files = ["README.md", "src/lib.rs", "docs/design.md", "examples/etcd1/README.md"];
        let paths = Paths::of(&files.map(Into::into));
        check_paths(path, text, &paths).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn missing_paths_in_backticks_are_reported() {
        for (text, expected) in [
            ("see `src/lib.rs` and `src/`", vec![]),
            ("one\n\nsee `src/gone.rs`", vec!["a.md:3: `src/gone.rs` is not in the repository"]),
            ("see `GONE.md`", vec!["a.md:1: `GONE.md` is not in the repository"]),
            ("`examples/NAME` `/tmp/x` `a/b` `src/*.rs` `cargo xtask`", vec![]),
            ("```\nsrc/gone.rs\n```", vec![]),
        ] {
            assert_eq!(dead("a.md", text), expected, "{text}");
        }
    }

    #[test]
    fn links_are_relative_to_the_document() {
        for (path, text, fine) in [
            ("README.md", "[x](docs/design.md#why)", true),
            ("docs/design.md", "[x](../src/lib.rs)", true),
            ("docs/design.md", "[x](src/lib.rs)", false),
            ("README.md", "[x](../outside.md)", false),
            ("README.md", "[x](https://example.org/x)", true),
            ("README.md", "[x](#here)", true),
        ] {
            assert_eq!(dead(path, text).is_empty(), fine, "{path}: {text}");
        }
    }

    #[test]
    fn readme_must_state_the_rust_version() {
        let manifest = "[workspace.package]\nrust-version = \"1.95\"";
        assert!(check_rust_version(manifest, "needs Rust 1.95 or later").is_empty());
        assert_eq!(check_rust_version(manifest, "needs Rust 1.90").len(), 1);
        assert_eq!(check_rust_version("[package]", "needs Rust 1.90").len(), 1);
    }
}
