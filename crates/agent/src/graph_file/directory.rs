//! Gives a site the files of its directory on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::read;
use quorate_exchange::deploys::contents::Gap;
use quorate_site::expand::{Files, Reading, Roles, Source};
use quorate_site::mcl::METADATA;

/// The paths that a site has asked for, including missing ones. A change of any of them can change
/// the site.
#[derive(Clone, Debug, Default)]
pub struct AskedPaths(Arc<Mutex<BTreeSet<PathBuf>>>);

impl AskedPaths {
    fn add(&self, path: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(path.into());
    }

    /// Returns the paths since the last call.
    pub(crate) fn take(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The directory that contains a graph file.
pub struct SiteDirectory {
    graph_file: PathBuf,
    asked: AskedPaths,
    /// A hash of the first answer to each question.
    answers: Mutex<BTreeMap<FileQuestion, u64>>,
    hash: RandomState,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FileQuestion {
    Content(String),
    Exists(String),
}

impl SiteDirectory {
    pub fn new(graph_file: &Path, asked: AskedPaths) -> Self {
        SiteDirectory {
            graph_file: graph_file.to_owned(),
            asked,
            answers: Mutex::default(),
            hash: RandomState::new(),
        }
    }

    fn note(&self, question: FileQuestion, answer: impl Hash) {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.entry(question).or_insert_with(|| self.hash.hash_one(answer));
    }
}

/// Compiles the site whose graph file at `path` has this text.
pub fn read_site(path: &Path, text: String, roles: Roles, asked: AskedPaths) -> Reading {
    let name = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy();
    Source::read(&name, text, Arc::new(SiteDirectory::new(path, asked)), roles)
}

/// Compiles a program in mcl. `path` is a file, a directory, or the `metadata.yaml` in one.
pub fn read_mcl(path: &Path, asked: AskedPaths) -> Result<Reading, String> {
    let file = if path.is_dir() { path.join(METADATA) } else { path.to_owned() };
    if read::has_no_directory(&file) {
        let why = "a program in mcl cannot come from standard input or a file descriptor";
        return Err(format!("{why}; save it as a file in another directory"));
    }
    let name_of = |path: &Path| Some(path.file_name()?.to_string_lossy().into_owned());
    let main = name_of(&file).filter(|name| name != METADATA);
    let name = main.clone().or_else(|| name_of(&file.with_file_name(".").canonicalize().ok()?));
    let files = Arc::new(SiteDirectory::new(&file, asked));
    Source::read_mcl(name.as_deref().unwrap_or("main"), main.as_deref(), files)
}

impl Files for SiteDirectory {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        self.asked.add(&read::beside(&self.graph_file, path)?);
        let place = self.shown(path);
        let content = read::read_file(Path::new(&place));
        self.note(FileQuestion::Content(place), &content);
        content
    }

    fn roles(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.graph_file.with_file_name("roles"));
        let folders = entries.into_iter().flatten().flatten().filter(|it| it.path().is_dir());
        let names: BTreeSet<String> = folders.flat_map(|it| it.file_name().into_string()).collect();
        names.into_iter().collect()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        let place = read::beside(&self.graph_file, path)?;
        let exists = Path::new(&place).exists();
        self.note(FileQuestion::Exists(place.clone()), exists);
        if !exists {
            self.asked.add(&place);
            return Err(format!("{} does not exist", self.shown(path)));
        }
        Ok(place)
    }

    fn flaw_of(&self, place: &str) -> Option<quorate_site::expand::SourceFlaw> {
        // No pointer file is this large.
        const BYTES_MAX: u64 = 4096;
        // Reading a pipe or a device could block.
        if !Path::new(place).is_file() {
            return None;
        }
        let mut start = Vec::new();
        std::fs::File::open(place).ok()?.take(BYTES_MAX).read_to_end(&mut start).ok()?;
        Gap::flaw_of(&start)
    }

    fn names_in(&self, directory: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.graph_file.with_file_name(".").join(directory));
        let entries = entries.into_iter().flatten().flatten();
        let names: BTreeSet<String> = entries.flat_map(|it| it.file_name().into_string()).collect();
        names.into_iter().collect()
    }

    fn are_unchanged(&self) -> bool {
        let answer = |question: &FileQuestion| match question {
            FileQuestion::Content(place) => self.hash.hash_one(read::read_file(Path::new(place))),
            FileQuestion::Exists(place) => self.hash.hash_one(Path::new(place).exists()),
        };
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.iter().all(|(question, first)| answer(question) == *first)
    }

    fn editable_directories(&self) -> Vec<String> {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let mut places = Vec::new();
        for question in answers.keys() {
            if let FileQuestion::Exists(place) = question
                && place.ends_with('/')
                && Path::new(place).is_dir()
            {
                places.push(place.clone());
            }
        }
        places
    }

    fn shown(&self, path: &str) -> String {
        self.graph_file.with_file_name(path).display().to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn site_is_current_until_a_file_that_it_has_asked_for_changes() {
        const SITE: &str = "language: 3\ngraph: g\nroles: [web]\n";
        const ROLE: &str = "resources: {file: [{name: /a, source: a}, {name: /b, template: b}]}";
        let edits: [fn(&Path) -> std::io::Result<()>; 4] = [
            |role| fs::write(role.join("role.yaml"), "resources: {}"),
            |role| fs::write(role.join("templates/b"), "2"),
            |role| fs::write(role.join("b"), "1"),
            |role| fs::remove_file(role.join("a")),
        ];
        for edit in edits {
            let folder = tempfile::tempdir().unwrap();
            let role = folder.path().join("roles/web");
            fs::create_dir_all(role.join("templates")).unwrap();
            for (name, text) in [("role.yaml", ROLE), ("a", "1"), ("templates/b", "1")] {
                fs::write(role.join(name), text).unwrap();
            }
            let path = folder.path().join("site.yaml");
            let reading = read_site(&path, SITE.to_owned(), Roles::Used, AskedPaths::default());
            let source = reading.source.unwrap();

            assert!(source.is_current(SITE) && !source.is_current("language: 3\ngraph: g\n"));
            edit(&role).unwrap();
            assert!(!source.is_current(SITE));
        }
    }
}
