//! Reads a file with its includes and drop-ins in the order of its program, to find the line that
//! counts.

use std::path::{Path, PathBuf};

use super::dialect::{Dialect, Patterns, Sections, Winner};
use super::document::Document;
use super::line::{Entry, Line, settings, unquote};
use super::quoting::Quoting;
use super::{ParseCache, Surroundings, Wanted};
use crate::shared::lines;

/// How many files one search reads.
const FILES_MAX: usize = 500;

/// The groups that the server of MySQL or MariaDB reads.
const SERVER_GROUPS: Patterns = Patterns("mysqld server mariadb mariadbd");

/// A line that sets the key.
pub(super) struct Occurrence {
    pub(super) path: PathBuf,
    pub(super) number: usize,
    has_value: bool,
    /// Whether the line beats the usual order: it is in `Match all`, or empties a list.
    is_strong: bool,
}

/// The file that includes the drop-in at `path`.
fn main_file(path: &Path, dialect: &Dialect) -> Option<PathBuf> {
    let directory = path.parent()?;
    let stem = directory.file_name()?.to_str()?.strip_suffix(".d")?;
    Some(directory.with_file_name(dialect.main_file.replace('@', stem)))
}

/// The patterns that this line includes.
pub(super) fn included(entry: &Entry<'_>, from: &Path, dialect: &Dialect) -> Vec<PathBuf> {
    let found = dialect.includes.iter().find(|(word, _)| entry.has_key(word, dialect));
    let Some((_, suffix)) = found else { return Vec::new() };
    let arguments = match unquote(entry.value) {
        Some((_, inner)) => vec![inner],
        None => entry.value.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty()).collect(),
    };
    let pattern = |it| from.with_file_name(format!("{}{suffix}", String::from_utf8_lossy(it)));
    arguments.into_iter().map(pattern).collect()
}

/// The patterns that the program reads after this main file.
fn drop_ins(path: &Path, file: &Document) -> Vec<PathBuf> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // PostgreSQL keeps the results of `ALTER SYSTEM` with its data.
    let data = settings(file.candidates_for(&["data_directory"]))
        .find(|(_, entry)| entry.key == b"data_directory");
    let data = data.and_then(|(_, entry)| str::from_utf8(unquote(entry.value)?.1).ok());
    let pattern = |it: &&str| Path::new(data.unwrap_or_default()).join(it.replace('@', &name));
    file.dialect.drop_ins.iter().map(|it| path.with_file_name(pattern(it))).collect()
}

/// The patterns of the files whose change can overrule a setting in this file.
pub(crate) fn neighbours(
    path: &Path,
    read: fn(&Path) -> Vec<u8>,
    dialect: &'static Dialect,
) -> Vec<PathBuf> {
    if dialect.includes.is_empty() {
        return Vec::new();
    }
    let content = read(path);
    // Each setting of the file asks this, so only the lines that may be includes are parsed. No
    // dialect with includes has values of several lines.
    let lower_case = content.to_ascii_lowercase();
    let places = lines::containing(&lower_case, b"include");
    let excerpt = Vec::from_iter(places.map(|line| &content[line])).concat();
    let file = ParseCache::default().document(path, &excerpt, dialect);
    let patterns = settings(&file.lines).flat_map(|(_, entry)| included(&entry, path, dialect));
    patterns.chain(main_file(path, dialect).map(|_| path.with_file_name("*"))).collect()
}

struct Search<'a> {
    wanted: &'a Wanted<'a>,
    /// The planned content of the resource's own file.
    own: &'a [u8],
    around: &'a dyn Surroundings,
    seen: Vec<PathBuf>,
    found: Vec<Occurrence>,
}

impl Search<'_> {
    fn read(&mut self, path: &Path) {
        let Wanted { dialect, key, .. } = *self.wanted;
        if self.seen.len() >= FILES_MAX || self.seen.iter().any(|seen| seen == path) {
            return;
        }
        let is_main = self.seen.is_empty();
        self.seen.push(path.to_owned());
        let other = (path != self.wanted.path).then(|| self.around.read(path));
        let file = self.wanted.parses.document(path, other.as_deref().unwrap_or(self.own), dialect);
        let keys = Vec::from_iter(dialect.includes.iter().map(|(word, _)| *word).chain([key]));
        for (line, entry) in settings(file.candidates_for(&keys)) {
            if entry.has_key(key, dialect) && self.applies(line) {
                let has_value = self.wanted.is_value_of((line, entry));
                let is_strong = line.is_in(Some("Match all")) || entry.value.is_empty();
                self.found.push(Occurrence {
                    path: path.into(),
                    number: line.number,
                    has_value,
                    is_strong,
                });
            }
            // An `Include` in a block of OpenSSH counts only for that block.
            if dialect.sections != Sections::Blocks || line.section().is_none() {
                self.read_all(included(&entry, path, dialect));
            }
        }
        if is_main {
            self.read_all(drop_ins(path, &file));
        }
    }

    fn read_all(&mut self, patterns: Vec<PathBuf>) {
        for pattern in patterns {
            self.around.find(&pattern).iter().for_each(|path| self.read(path));
        }
    }

    /// Whether the program takes a setting in this line for the wanted section.
    fn applies(&self, line: &Line) -> bool {
        let theirs = String::from_utf8_lossy(line.section().unwrap_or_default());
        let ours = self.wanted.section.unwrap_or_default();
        line.is_in(self.wanted.section)
            || match self.wanted.dialect.quoting {
                Quoting::MySql => SERVER_GROUPS.has(ours) && SERVER_GROUPS.has(&theirs),
                Quoting::Ssh => {
                    let covers = |host: &str| {
                        theirs.is_empty() || theirs.split(' ').any(|it| it == "*" || it == host)
                    };
                    ours.strip_prefix("Host ").is_some_and(covers)
                        || (ours.is_empty() && line.is_in(Some("Match all")))
                }
                Quoting::Php => {
                    self.wanted.path.extension() == Some("ini".as_ref())
                        && !ours.contains('=')
                        && !theirs.contains('=')
                }
                _ => false,
            }
    }
}

/// The line that gives the key another value, although the resource's file has the content `own`.
pub(super) fn rival(
    wanted: &Wanted<'_>,
    own: &[u8],
    around: &dyn Surroundings,
) -> Option<Occurrence> {
    wanted.dialect.winner?;
    let mut search = Search { wanted, own, around, seen: Vec::new(), found: Vec::new() };
    main_file(wanted.path, wanted.dialect).iter().for_each(|main| search.read(main));
    if !search.seen.iter().any(|seen| seen == wanted.path) {
        search.seen.clear();
        search.found.clear();
        search.read(wanted.path);
    }
    let mut found = search.found.into_iter();
    let counting = match (wanted.winner(), wanted.dialect.quoting) {
        (Some(Winner::First), _) => found.min_by_key(|line| !line.is_strong),
        (Some(Winner::Last), _) => found.next_back(),
        (None, Quoting::Systemd) => found.rfind(|line| line.is_strong || line.has_value),
        (None, _) if Patterns("allowusers allowgroups").has(wanted.key) => {
            found.find(|line| !line.has_value)
        }
        (None, _) => None,
    };
    counting.filter(|line| !line.has_value)
}
