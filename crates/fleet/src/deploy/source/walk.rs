//! Lists the entries of the directory to deploy. Reads no content, except that of graph files.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::git::{self, Tracked};
use super::ignores::Ignores;
use quorate_agent::graph_file::directory::{AskedPaths, SiteDirectory};
use quorate_agent::graph_file::read;
use quorate_base::ident::{HostName, shown_up_to};
use quorate_exchange::deploys::contents::{Decision, Gap, Unwanted, Uses, is_repository};
use quorate_exchange::deploys::{BYTES_MAX, FILES_MAX, PATH_BYTES_MAX, SITE_FILE};
use quorate_site::expand::{self, Files, Roles, is_site};
use quorate_site::yaml;

/// An entry that belongs to the deploy.
#[derive(Clone)]
pub(super) enum Entry {
    /// `real` is the relative path that has no links in it.
    File {
        real: String,
        size: u64,
        mode: u32,
    },
    /// A link, with the relative path of its final target.
    Link(String),
    Gap(Gap),
}

/// The result of the walk. All paths are relative to `root`.
#[derive(Default)]
pub(super) struct Listing {
    root: PathBuf,
    hosts: BTreeSet<String>,
    uses: OnceCell<Uses>,
    submodules: BTreeSet<PathBuf>,
    above: Ignores,
    /// The directories that other users cannot enter.
    pub(super) closed: BTreeSet<String>,
    /// The directories that have no entry at all.
    pub(super) empty: Vec<String>,
    pub(super) index: BTreeMap<String, Tracked>,
    /// After the walk, every link is replaced by the entries that it leads to.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The path of a directory ends with a slash.
    pub(super) left_out: BTreeMap<String, Unwanted>,
    /// The files that are kept although git ignores them.
    pub(super) ignored: BTreeSet<String>,
    /// The entries that prevent the deploy, each with the reason.
    pub(super) rejected: BTreeMap<String, String>,
}

impl Listing {
    /// Lists the directory `root`, which must be a canonical path.
    pub(super) fn of<'a>(root: PathBuf, hosts: impl Iterator<Item = &'a HostName>) -> Self {
        let index = git::index(&root);
        let mut listing = Listing {
            above: Ignores::above(&root, !index.is_empty()),
            hosts: hosts.map(HostName::to_string).collect(),
            submodules: root.ancestors().skip(1).flat_map(git::submodules).collect(),
            index,
            root,
            ..Listing::default()
        };
        let mut open = vec![(String::new(), listing.above.clone(), None)];
        while let Some((folder, ignores, inherited)) = open.pop() {
            match listing.list(&folder, &ignores, inherited) {
                Ok(below) => open.extend(below),
                Err(why) => listing.reject(&folder, format!("cannot read it: {why}")),
            }
        }
        listing.add_gaps_of_index();
        listing.follow_links();
        listing
    }

    pub(super) fn has_host(&self, name: &str) -> bool {
        self.hosts.contains(name)
    }

    /// The paths that the graph files need. They are parsed only if something depends on them.
    pub(super) fn uses(&self) -> &Uses {
        self.uses.get_or_init(|| {
            let (uses, root) = (Mutex::new(Uses::default()), &self.root);
            let add = |path: &str| {
                add_use(&mut uses.lock().unwrap_or_else(PoisonError::into_inner), root, path);
                Ok(format!("/{path}"))
            };
            let graphs = self.hosts.iter().map(|host| format!("{host}.yaml"));
            let is_skipped = |name: &String| self.index.get(name) == Some(&Tracked::Skipped);
            graphs.chain([SITE_FILE.to_owned()]).filter(is_skipped).for_each(|it| drop(add(&it)));
            for (name, place) in self.graph_files() {
                drop(add(&name));
                match read::read(&place) {
                    Ok(text) if is_site(&text) => {
                        let (paths, has_puppet) = paths_of_site(&place, text);
                        paths.iter().for_each(|path| drop(add(path)));
                        uses.lock().unwrap_or_else(PoisonError::into_inner).has_puppet |=
                            has_puppet;
                    }
                    Ok(text) => drop(read::locate(yaml::parse(&text), &add)),
                    Err(_) => {}
                }
            }
            uses.into_inner().unwrap_or_else(PoisonError::into_inner)
        })
    }

    /// The files that hosts may take as their graph. A file that git ignores counts only if a known
    /// host takes it: it may be generated, or hold secrets.
    fn graph_files(&self) -> Vec<(String, PathBuf)> {
        let (ignores, _) = self.above.enter(&self.root);
        let one = |entry: DirEntry| {
            let (name, place) = (entry.file_name().into_string().ok()?, entry.path());
            let is_taken = self.hosts.contains(name.strip_suffix(".yaml")?) || name == SITE_FILE;
            let counts = match ignores.reason(&place, false, None) {
                Some(Unwanted::Ignored) => is_taken || self.index.contains_key(&name),
                reason => reason.is_none(),
            };
            let about = place.metadata().ok()?;
            (counts && about.is_file() && about.len() <= BYTES_MAX as u64).then_some((name, place))
        };
        fs::read_dir(&self.root).into_iter().flatten().flatten().filter_map(one).collect()
    }

    fn reject(&mut self, path: &str, why: impl Into<String>) {
        let path = if path.is_empty() { "." } else { path };
        self.rejected.insert(path.to_owned(), why.into());
    }

    /// Lists one directory, and returns its subdirectories.
    fn list(
        &mut self,
        folder: &str,
        ignores: &Ignores,
        inherited: Option<Unwanted>,
    ) -> io::Result<Vec<(String, Ignores, Option<Unwanted>)>> {
        let place = self.root.join(folder);
        let entries = fs::read_dir(&place)?.collect::<io::Result<Vec<_>>>()?;
        let (ignores, error) = ignores.enter(&place);
        if let Some(error) = error {
            let why = shown_up_to(&error.to_string(), PATH_BYTES_MAX);
            self.reject(&below(folder, ".quorateignore"), format!("it is invalid: {why}"));
        }
        self.submodules.extend(git::submodules(&place));
        let is_submodule =
            self.submodules.contains(&place) || self.index.get(folder) == Some(&Tracked::Submodule);
        if is_submodule && entries.iter().all(|entry| entry.file_name() == ".git") {
            self.entries.insert(folder.to_owned(), Entry::Gap(Gap::Submodule));
        } else if entries.is_empty() && inherited.is_none() {
            self.empty.push(folder.to_owned());
        }
        let mut folders = Vec::new();
        for entry in entries {
            let (about, name) = (entry.metadata()?, entry.file_name());
            let path = below(folder, &name.to_string_lossy());
            let reason = ignores.reason(&entry.path(), about.is_dir(), inherited);
            let is_spec = name == "spec"
                && path.starts_with("puppet/")
                && ["manifests", "lib"].iter().any(|it| place.join(it).is_dir());
            let reason =
                if is_spec && self.uses().has_puppet { Some(Unwanted::Spec) } else { reason };
            let decision = reason.map(|why| (why, self.decide(&path, why, about.is_dir())));
            let inherited = match decision {
                Some((why, Decision::LeaveOut)) => {
                    self.left_out.insert(if about.is_dir() { path + "/" } else { path }, why);
                    continue;
                }
                Some((_, Decision::KeepWithWarning)) => {
                    self.ignored.insert(path.clone());
                    None
                }
                Some((why, Decision::Search)) => Some(why),
                Some((_, Decision::Keep)) | None => None,
            };
            if name.to_str().is_none() {
                self.reject(&path, "its name is not UTF-8 text; rename it");
            } else if about.is_dir() {
                self.closed.extend((about.permissions().mode() & 0o001 == 0).then(|| path.clone()));
                folders.push((path, ignores.clone(), inherited));
            } else if about.is_file() {
                let (size, mode) = (about.len(), about.permissions().mode());
                self.entries.insert(path.clone(), Entry::File { real: path, size, mode });
            } else if let Some(found) = annexed(&entry.path(), &path) {
                self.entries.insert(path, found);
            } else if about.is_symlink() {
                match self.target(&entry.path()) {
                    Ok(target) => drop(self.entries.insert(path, Entry::Link(target))),
                    Err(why) => self.reject(&path, format!("it is a symbolic link that {why}")),
                }
            } else {
                self.reject(&path, "it is not a regular file; remove it");
            }
        }
        Ok(folders)
    }

    fn decide(&self, path: &str, why: Unwanted, is_directory: bool) -> Decision {
        // Git does not ignore a file that it tracks.
        let start = format!("{path}/");
        match why {
            Unwanted::Ignored if self.index.contains_key(path) => Decision::Keep,
            Unwanted::Ignored if inside(&self.index, &start).next().is_some() => Decision::Search,
            _ => self.uses().decide(path, why, is_directory),
        }
    }

    fn target(&self, link: &Path) -> Result<String, String> {
        let real = link.canonicalize().map_err(|why| format!("leads nowhere: {why}; remove it"))?;
        let inside = real.strip_prefix(&self.root).map_err(|_| {
            "leads out of the directory; replace it by a copy of the file, or remove it".to_owned()
        })?;
        Ok(inside.to_string_lossy().into_owned())
    }

    fn add_gaps_of_index(&mut self) {
        let gap = |(path, tracked): (&String, &Tracked)| {
            let is_missing = |path: &str| self.root.join(path).symlink_metadata().is_err();
            match tracked {
                Tracked::Skipped if is_missing(path) => {
                    // Name the whole directory that is missing, and not each of its files.
                    let mut folders = path.match_indices('/').map(|(at, _)| &path[..at]);
                    let missing = folders.find(|folder| is_missing(folder)).unwrap_or(path);
                    Some((missing.to_owned(), Entry::Gap(Gap::Sparse)))
                }
                Tracked::Submodule if is_missing(path) => {
                    Some((path.clone(), Entry::Gap(Gap::Submodule)))
                }
                _ => None,
            }
        };
        let missing: Vec<(String, Entry)> = self.index.iter().filter_map(gap).collect();
        self.entries.extend(missing);
    }

    /// Replaces each link by the entries that it leads to.
    fn follow_links(&mut self) {
        let real = std::mem::take(&mut self.entries);
        // Each item has a path in the deploy, its entry, and the targets of the links on the way.
        let mut open: Vec<(String, &Entry, Vec<&str>)> =
            real.iter().map(|(path, entry)| (path.clone(), entry, Vec::new())).collect();
        let mut added = 0;
        while let Some((path, entry, mut way)) = open.pop() {
            let Entry::Link(target) = entry else {
                self.entries.insert(path, entry.clone());
                continue;
            };
            let start = below(target, "");
            let is_circle = path.starts_with(&start) || way.contains(&target.as_str());
            let why = if let Some(found) = real.get(target) {
                open.push((path, found, way));
                continue;
            } else if is_circle {
                "leads to a directory that contains the link; remove it".to_owned()
            } else if self.is_left_out(target) {
                let target = shown_up_to(target, PATH_BYTES_MAX);
                format!("leads to {target}, which is left out; name that path in the graph file")
            } else if added > FILES_MAX {
                // Links to directories with further links can multiply without end.
                self.reject(&path, format!("links add more than {FILES_MAX} files to the deploy"));
                return;
            } else {
                way.push(target);
                for (rest, found) in inside(&real, &start) {
                    open.push((below(&path, rest), found, way.clone()));
                    added += 1;
                }
                continue;
            };
            self.reject(&path, format!("it is a symbolic link that {why}"));
        }
    }

    fn is_left_out(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        let mut folders = folder.match_indices('/').map(|(at, _)| &folder[..=at]);
        self.left_out.contains_key(path) || folders.any(|above| self.left_out.contains_key(above))
    }
}

/// Notes which paths a site names. Only a path without a template is known before the expansion.
struct NamedPaths {
    files: SiteDirectory,
    named: Mutex<Vec<String>>,
}

impl NamedPaths {
    fn note(&self, path: &str) {
        self.named.lock().unwrap_or_else(PoisonError::into_inner).push(path.to_owned());
    }
}

impl Files for NamedPaths {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        self.note(path);
        self.files.read(path)
    }

    fn roles(&self) -> Vec<String> {
        self.files.roles()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        self.note(path);
        Ok(format!("/{path}"))
    }
}

/// Also returns whether the site uses Puppet.
fn paths_of_site(graph_file: &Path, text: String) -> (Vec<String>, bool) {
    let files = SiteDirectory::new(graph_file, AskedPaths::default());
    let paths = Arc::new(NamedPaths { files, named: Mutex::default() });
    let source = expand::Source::read(SITE_FILE, text, paths.clone(), Roles::Used).source;
    let named = std::mem::take(&mut *paths.named.lock().unwrap_or_else(PoisonError::into_inner));
    (named, source.is_some_and(|source| source.uses_puppet()))
}

/// Adds a path that a field names. If the way to it has a link to a directory, the real path counts
/// too.
fn add_use(uses: &mut Uses, root: &Path, path: &str) {
    uses.add(path);
    let real = |place: &Path| {
        let real = place.canonicalize().ok()?.strip_prefix(root).ok()?.to_str()?.to_owned();
        (!real.split('/').any(is_repository)).then_some(real)
    };
    let (place, name) = (root.join(path), path.rsplit('/').next().unwrap_or(path));
    if place.is_dir() {
        real(&place).inspect(|real| uses.add_linked(real));
    } else if let Some(folder) = place.parent().and_then(real) {
        uses.add(&below(&folder, name));
    }
}

/// The entry for a link with which git-annex stands in for a file.
fn annexed(place: &Path, path: &str) -> Option<Entry> {
    let is_object = |path: &Path| path.to_string_lossy().contains(".git/annex/objects/");
    place.read_link().ok().filter(|target| is_object(target))?;
    let Ok(real) = place.canonicalize() else { return Some(Entry::Gap(Gap::Annex)) };
    let about = real.metadata().ok().filter(|about| about.is_file() && is_object(&real))?;
    Some(Entry::File { real: path.to_owned(), size: about.len(), mode: about.permissions().mode() })
}

fn below(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// The entries whose paths begin with `start`, each with the rest of its path.
fn inside<'m, T>(
    map: &'m BTreeMap<String, T>,
    start: &str,
) -> impl Iterator<Item = (&'m str, &'m T)> {
    let from = map.range(start.to_owned()..);
    from.map_while(move |(path, value)| Some((path.strip_prefix(start)?, value)))
}
