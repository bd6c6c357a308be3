//! What a draft knows of the whole site: its generator, its own programs, and its shared settings.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

use super::own_programs::{OwnPrograms, belongs_to};
use super::{Draft, key_lines, programs, scan};
use crate::document::directives::relative;
use crate::document::directives::shared::{self, Shared};
use crate::document::source::beside;
use crate::document::syntax::{self, Command};
use crate::document::{Source, markup};
use crate::project::Project;

/// These files name a project.
const MANIFESTS: [&str; 5] =
    ["mkdocs.yml", "mkdocs.yaml", "book.toml", "Cargo.toml", "pyproject.toml"];
/// A project keeps its programs in these directories.
const BUILDS: [&str; 5] = ["target/debug/", "target/release/", "bin/", "build/", ""];
/// The project is at most so many directories above its pages.
const DEPTH_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Site {
    pub(super) programs: OwnPrograms,
    /// Whether a fence stays in the paragraph that it touches, as with MkDocs' `superfences`.
    pub(super) has_inline_fences: bool,
    /// Where new shared settings go. `None` if they could change a page that runs already.
    pub(super) settings: Option<String>,
    /// The words in the name of the project.
    pub(super) names: BTreeSet<String>,
    /// The packages that any page installs.
    packages: BTreeSet<String>,
    /// The path of each executable file of the project, by its name.
    files: BTreeMap<String, String>,
}

impl Site {
    /// Looks at the files around the pages.
    pub(super) fn find(project: &Project, paths: &[PathBuf]) -> Site {
        static NAME: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"(?m)^(?:site_name:|title *=|name *=)(.*)").expect("a constant")
        });
        let mut site = Site::default();
        let Some(first) = paths.iter().find(|path| path.is_dir()).or(paths.first()) else {
            return site;
        };
        let start = if first.is_dir() { first.join(shared::FILE) } else { first.clone() };
        let start = start.trim_prefix(".").to_string_lossy();
        site.settings = first.is_dir().then(|| start.to_string());

        for depth in 0..=DEPTH_MAX {
            let path = |name: &str| beside(&start, &format!("{}{name}", "../".repeat(depth)));
            for manifest in MANIFESTS {
                let Ok(text) = project.read(&path(manifest)) else { continue };
                site.has_inline_fences |= text.contains("pymdownx.superfences");
                let name = NAME.captures(&text).map(|it| it[1].to_lowercase()).unwrap_or_default();
                let words = name.split([' ', '"', '\'', ':', ',', '\r']);
                site.names.extend(words.filter_map(|word| lab::package_name(word).ok()));

                if manifest == "book.toml" && depth > 0 {
                    // mdBook would publish a file among its sources.
                    site.settings = first.join("SUMMARY.md").is_file().then(|| path(shared::FILE));
                }
            }
            for directory in BUILDS {
                let full = project.limit().resolve(&project.root().join(path(directory)));
                for name in full.iter().flat_map(|full| executables(full)) {
                    let file = path(&format!("{directory}{name}"));
                    site.files.entry(name).or_insert(file);
                }
            }
        }

        site.names.retain(|name| {
            !["the", "and", "for", "of", "to", "book", "docs", "test"].contains(&name.as_str())
        });
        for name in site.names.iter().chain(site.files.keys()) {
            site.programs.add_package(name);
        }
        site
    }

    /// Notes the programs that a page installs or starts.
    pub(super) fn learn(&mut self, source: &Source, shared: &Shared) {
        let page = scan::page(source, &OwnPrograms::default(), &shared.keys);
        if shared.has_file || page.header.is_some() {
            self.settings = None;
        }
        self.programs.add_header(page.header.as_ref().unwrap_or(&page.defaults));

        for (code, step) in page
            .codes
            .iter()
            .flat_map(|code| code.steps().into_iter().map(move |step| (code, step)))
        {
            // Without these signs, the first word of a setting could pass for a program.
            if code.has_prompts || markup::looks_like_command(&step.command) {
                self.programs.add_command(&step.command);
            }
            for package in Command::of(&step.command).calls().flat_map(programs::packages) {
                self.programs.add_package(package);
                self.packages.insert(package.to_owned());
            }
        }
    }

    /// Adds the project's own programs that a page starts to its keys. A program that is named
    /// like the project, and is not built, comes from Debian's package of that name.
    pub(super) fn add_own_programs(
        &self,
        page: &scan::Page<'_>,
        directives: &[super::directives::Proposal],
        path: &str,
        keys: &mut toml::Table,
    ) {
        for command in super::directives::commands(page, directives) {
            for words in Command::of(&command).calls() {
                let name = syntax::program(words).0;
                let mut packages = self.packages.iter().chain(&self.names);
                if let Some(file) = self.files.get(name) {
                    add(keys, "programs", relative(path, file));
                } else if !programs::is_known(words)
                    && !words[0].starts_with("./")
                    && let Some(package) = packages.find(|package| belongs_to(name, package))
                {
                    add(keys, "packages", package.clone());
                }
            }
        }
    }

    /// Moves the keys that all new headers have into one file. Returns its path and its text.
    pub(super) fn share(&self, drafts: &mut [Draft<'_>]) -> Option<(String, String)> {
        let file = self.settings.as_ref()?;
        let directory = file.strip_suffix(shared::FILE)?;
        let is_below = |path: &str| {
            path.strip_prefix(directory).is_some_and(|rest| !rest.starts_with(['.', '/']))
        };
        let below = drafts.iter_mut().filter(|draft| is_below(draft.path));
        let mut headers = Vec::from_iter(below.filter_map(|it| Some((it.path, it.keys.as_mut()?))));
        if headers.len() < 2 {
            return None;
        }

        let mut common = moved(headers[0].1, headers[0].0, file);
        // Each page keeps its nodes, because its directives name them.
        common.retain(|key, _| key != "nodes" && key != "hosts");
        for (path, keys) in &headers {
            let mut lacking = common.clone();
            remove_shared(&mut lacking, &moved(keys, path, file));
            remove_shared(&mut common, &lacking);
        }

        // With the packages that most pages need, those pages also share one image.
        let lists = headers.iter().filter_map(|(_, keys)| keys.get("packages")?.as_array());
        let packages = Vec::from_iter(lists.flatten().filter_map(toml::Value::as_str));
        for package in &packages {
            if packages.iter().filter(|other| *other == package).count() * 2 > headers.len() {
                add(&mut common, "packages", (*package).to_owned());
            }
        }

        for (path, keys) in &mut headers {
            remove_shared(keys, &moved(&common, file, path));
        }
        let lines = key_lines(&common).join("\n");
        let text = format!("# quorate-book adds these keys to the header of each page.\n{lines}\n");
        (!common.is_empty()).then(|| (file.clone(), text))
    }
}

fn executables(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let is_executable =
        |file: std::fs::Metadata| file.is_file() && file.permissions().mode() & 0o100 != 0;
    let files = entries.filter(|entry| entry.metadata().is_ok_and(is_executable));
    files.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn add(keys: &mut toml::Table, key: &str, item: String) {
    let item = toml::Value::from(item);
    let list = keys.entry(key).or_insert(toml::Value::Array(Vec::new())).as_array_mut();
    if let Some(list) = list.filter(|list| !list.contains(&item)) {
        list.push(item);
    }
}

/// The keys of the file `from`, with paths that start at the file `to`.
fn moved(keys: &toml::Table, from: &str, to: &str) -> toml::Table {
    let mut keys = keys.clone();
    for path in keys.get_mut("programs").and_then(toml::Value::as_array_mut).into_iter().flatten() {
        *path = relative(to, &beside(from, path.as_str().unwrap_or_default())).into();
    }
    keys
}

/// Removes the keys, and the items of lists, that `shared` has too.
pub(super) fn remove_shared(keys: &mut toml::Table, shared: &toml::Table) {
    keys.retain(|key, value| match (value, shared.get(key)) {
        _ if key == "nodes" => true,
        _ if key == "packages" && shared.contains_key("image") => false,
        (toml::Value::Array(own), Some(toml::Value::Array(all))) => {
            own.retain(|item| !all.contains(item));
            !own.is_empty()
        }
        (own, all) => Some(&*own) != all,
    });
}
