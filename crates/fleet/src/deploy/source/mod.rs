//! Reads the directory to deploy. `walk` lists its entries, with the patterns from `ignores` and
//! the facts from `git`. This file then reads the contents.

mod git;
mod ignores;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use self::git::Tracked;
pub use self::git::checkout;
pub(crate) use self::git::{FileVersion, GitHistory, Since};
use self::walk::{Entry, Listing};
use super::{NOTHING_DEPLOYED, failed};
use crate::CommandError;
use crate::connection::portable;
use quorate_base::ident::{HostName, counted, shown_up_to};
use quorate_exchange::deploys::contents::{Gap, Unwanted};
use quorate_exchange::deploys::{
    BYTES_MAX, Checkout, Directory, DirectoryError, EMPTY_MARK, PATH_BYTES_MAX, SITE_FILE,
    SourceFile, check_limits,
};
use quorate_site::expand;

/// How many paths one message names. Nobody reads more.
const NAMED_MAX: usize = 200;

/// A word of this length counts as a line of a key. Most programs write 64 characters or more.
const KEY_LINE_MIN: usize = 40;
/// The lines that can stand between the first line of a key and its data.
const KEY_HEADERS: [&str; 4] = ["Proc-Type:", "DEK-Info:", "Version:", "Comment:"];

/// The files to deploy.
pub struct Source {
    pub directory: Directory,
    /// The files that other users cannot read on this machine.
    pub(crate) private: BTreeSet<String>,
    /// The logins and private keys that no resource names without a template.
    pub(crate) keys: BTreeSet<String>,
    /// The directory or the single file, as the user has named it.
    pub path: PathBuf,
    /// The result of [`checkout`]. Git is slow, so only the commands that need it fill it in.
    pub checkout: Option<Checkout>,
}

/// Why a private key is rejected.
const IS_KEY: &str = "it is a private key, and every host can read a deploy; move it out of the \
                      directory";

/// Whether a file has a private key of age.
fn has_age_key(bytes: &[u8]) -> bool {
    let is_key = |line: &[u8]| {
        let is_word = line.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
        is_word && (line.starts_with(b"AGE-SECRET-KEY-") || line.starts_with(b"AGE-PLUGIN-"))
    };
    bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).any(is_key)
}

/// Whether a file has a login, or a private key in PEM or in OpenPGP's armour.
fn has_login_or_key(bytes: &[u8]) -> bool {
    let is_key = |block: &str| {
        let (label, rest) = block.split_once("-----").unwrap_or_default();
        let is_private = label.ends_with("PRIVATE KEY") || label == "PGP PRIVATE KEY BLOCK";
        is_private && has_key_data(rest)
    };
    let text = quorate_base::text::decode(bytes).unwrap_or_default();
    portable::is_in(&text) || text.split("-----BEGIN ").skip(1).any(is_key)
}

/// Whether the text after a key's first line has its Base64. Documentation quotes only that line.
fn has_key_data(rest: &str) -> bool {
    let (body, after) = rest.split_once("-----").unwrap_or((rest, ""));
    // A string in JSON or in a program escapes its line ends.
    let body = body.replace("\\n", "\n").replace("\\r", "\n");
    let is_base64 = |letter: char| letter.is_ascii_alphanumeric() || "+/=".contains(letter);
    let is_data = |word: &str| word.len() >= KEY_LINE_MIN;
    if after.starts_with("END ") {
        // Headers may come first, and a script may wrap each line in a command.
        return body.split(|letter| !is_base64(letter)).any(is_data);
    }
    // A key that has lost its last line is still a secret.
    let is_header = |line: &&str| KEY_HEADERS.iter().any(|name| line.trim().starts_with(name));
    let lines = body.lines().filter(|line| !is_header(line));
    let mut words = lines.flat_map(|line| line.split(|letter| !is_base64(letter)));
    words.find(|word| !word.is_empty()).is_some_and(is_data)
}

impl Source {
    /// Fails if the deploy contains a login or a private key, other than those that are `used`.
    pub(crate) fn must_lack_keys(&self, used: &BTreeSet<&str>) -> Result<(), CommandError> {
        let why = "it is a login or a private key that no resource names, and every host can read \
                   a deploy; move it out of the directory, or list it in .quorateignore";
        let unused = self.keys.iter().filter(|path| !used.contains(path.as_str()));
        rejection(&unused.map(|path| (path.clone(), why.to_owned())).collect()).map_or(Ok(()), Err)
    }

    /// Fails if the deploy contains the file of `--age-identity`, or a copy of it.
    pub fn must_lack(&self, identity: &Path) -> Result<(), CommandError> {
        // A pipe can be read only once, and `age` needs it.
        let key = identity.is_file().then(|| content(identity).ok()).flatten().unwrap_or_default();
        let is_key = |path: &&str| !key.is_empty() && self.directory.read(path) == Some(&key[..]);
        let copies = self.directory.paths().filter(is_key);
        rejection(
            &copies.map(|path| (path.to_owned(), IS_KEY.to_owned())).collect::<BTreeMap<_, _>>(),
        )
        .map_or(Ok(()), Err)
    }

    /// The graph files that are sites without errors, by name. Their input files are not checked.
    pub fn sites(&self) -> BTreeMap<&str, expand::Source> {
        crate::select::sites(&self.directory)
    }
}

/// Rejects a mistyped path. Unlike [`read`], this needs no answer from the cluster.
pub fn must_exist(path: &Path) -> Result<(), CommandError> {
    fs::metadata(path).map_err(|why| unreadable(path, &why))?;
    crate::paths::must_be_in_a_site(path).map_err(failed)
}

/// Reads a directory, or a single graph file. `notes` gets the lines for the user about entries
/// that are left out or doubtful, also if the result is an error.
pub fn read<'a>(
    path: &Path,
    hosts: impl Iterator<Item = &'a HostName>,
    allow_incomplete: bool,
    notes: &mut String,
) -> Result<Source, CommandError> {
    must_exist(path)?;
    let about = fs::metadata(path).map_err(|why| unreadable(path, &why))?;
    if !about.is_dir() {
        check_limits([(SITE_FILE, about.len().max(1))].into_iter()).map_err(failed)?;
        let bytes = content(path).map_err(|why| unreadable(path, &why))?;
        let file = SourceFile { path: SITE_FILE.to_owned(), executable: false, bytes };
        let directory = Directory::new(vec![file]).map_err(failed)?;
        return Ok(Source {
            directory,
            private: BTreeSet::new(),
            keys: BTreeSet::new(),
            path: path.to_owned(),
            checkout: None,
        });
    }
    let root = path.canonicalize().map_err(|why| unreadable(path, &why))?;
    let listing = Listing::of(root.clone(), hosts);
    notes.push_str(&left_out(&listing));
    let mut rejected = listing.rejected.clone();
    // The files of an oversized directory are never loaded.
    if let Err(why) = check_size(&listing) {
        let others = rejection(&rejected).map(|it| format!("{}\nerror: ", it.sentence));
        return Err(failed(format!("{}{why}", others.unwrap_or_default())));
    }
    let (mut files, mut private) = (Vec::new(), BTreeSet::new());
    for (path, entry) in &listing.entries {
        let gap = match entry {
            Entry::File { real, mode, .. } => {
                let bytes = content(&root.join(real)).unwrap_or_else(|why| {
                    rejected.insert(path.clone(), format!("cannot read it: {why}"));
                    Vec::new()
                });
                let gap = match listing.index.get(real) {
                    Some(Tracked::Conflict) => Some(Gap::Conflict),
                    tracked => Gap::of_content(&bytes, tracked == Some(&Tracked::Link)),
                };
                let mut folders = real.match_indices('/').map(|(at, _)| &real[..at]);
                if mode & 0o004 == 0 || folders.any(|folder| listing.closed.contains(folder)) {
                    private.insert(path.clone());
                }
                files.push(SourceFile { path: path.clone(), executable: mode & 0o100 != 0, bytes });
                gap
            }
            Entry::Gap(gap) => Some(*gap),
            Entry::Link(_) => None,
        };
        match gap {
            // A host that runs Ansible may need a vault as it is.
            Some(gap) if !allow_incomplete && gap != Gap::Vault && listing.uses().needs(path) => {
                rejected.insert(path.clone(), format!("it {gap}, or pass --allow-incomplete"));
            }
            Some(gap) => notes.push_str(&format!("warning: {} {gap}\n", shown_path(path))),
            None => {}
        }
    }
    for folder in listing.empty.iter().filter(|folder| listing.uses().needs(folder)) {
        let path = format!("{folder}/{EMPTY_MARK}");
        files.push(SourceFile { path, executable: false, bytes: Vec::new() });
    }
    let is_site = |file: &SourceFile| {
        !file.path.contains('/')
            && quorate_base::text::decode(&file.bytes).is_ok_and(|text| expand::is_site(&text))
    };
    if files.iter().any(is_site) {
        let keys = files.iter().filter(|file| has_age_key(&file.bytes));
        rejected.extend(keys.map(|file| (file.path.clone(), IS_KEY.to_owned())));
    }
    rejection(&rejected).map_or(Ok(()), Err)?;

    let keys = files.iter().filter(|file| has_login_or_key(&file.bytes));
    let keys = keys.map(|file| file.path.clone()).filter(|path| !listing.uses().needs(path));
    let keys = keys.collect();
    // If a graph file is private too, the cause is the user's umask, which says nothing.
    let is_umask = private.iter().any(|path| {
        path == SITE_FILE || path.strip_suffix(".yaml").is_some_and(|name| listing.has_host(name))
    });
    let is_private = |path: &str| !is_umask && private.contains(path);
    Ok(Source {
        directory: Directory::with_private_files(files, &is_private).map_err(failed)?,
        private,
        keys,
        path: path.to_owned(),
        checkout: None,
    })
}

fn check_size(listing: &Listing) -> Result<(), DirectoryError> {
    check_limits(listing.entries.iter().filter_map(|(path, entry)| match entry {
        Entry::File { size, .. } => Some((path.as_str(), *size)),
        _ => None,
    }))
}

/// Says why a directory has too many files or bytes for [`read`]. Loads none of them.
pub fn excess<'a>(
    directory: &Path,
    hosts: impl Iterator<Item = &'a HostName>,
) -> Option<DirectoryError> {
    let listing = Listing::of(directory.canonicalize().ok()?, hosts);
    check_size(&listing).err().filter(|why| *why != DirectoryError::Empty)
}

/// Reads at most one byte more than a deploy may have. A pipe has no size to check beforehand.
fn content(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let size = file.metadata()?.len().min(BYTES_MAX as u64);
    let mut bytes = Vec::with_capacity(usize::try_from(size).unwrap_or_default());
    file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn left_out(listing: &Listing) -> String {
    let mut groups: BTreeMap<Unwanted, Vec<&String>> = BTreeMap::new();
    listing.left_out.iter().for_each(|(path, why)| groups.entry(*why).or_default().push(path));
    let line = |(why, all): (Unwanted, Vec<&String>)| format!("left out  {} ({why})\n", paths(all));
    let mut lines: String = groups.into_iter().map(line).collect();
    if !listing.ignored.is_empty() {
        lines.push_str(&format!(
            "warning: deploying {} that git ignores, as part of a directory that a resource uses: \
             {}; to leave a file out, list it in .quorateignore\n",
            counted(listing.ignored.len(), "file"),
            paths(&listing.ignored)
        ));
    }
    lines
}

fn rejection(rejected: &BTreeMap<String, String>) -> Option<CommandError> {
    let line = |(path, why): (&String, &String)| format!("{}: {why}", shown_path(path));
    match &rejected.iter().map(line).collect::<Vec<_>>()[..] {
        [] => None,
        [one] => Some(failed(format!("cannot deploy {one}"))),
        all => Some(failed(format!(
            "cannot deploy {} entries{NOTHING_DEPLOYED}\n  {}",
            all.len(),
            all.join("\n  ")
        ))),
    }
}

/// Prepares a path of a deploy for a terminal.
pub fn shown_path(path: &str) -> String {
    shown_up_to(path, PATH_BYTES_MAX)
}

/// Lists paths of a deploy for a terminal.
pub(crate) fn paths<T: AsRef<str>>(all: impl IntoIterator<Item = T>) -> String {
    let mut all = all.into_iter();
    let named = all.by_ref().take(NAMED_MAX).map(|path| shown_path(path.as_ref()));
    let named = named.collect::<Vec<_>>().join(", ");
    match all.count() {
        0 => named,
        more => format!("{named}, and {more} more"),
    }
}

fn unreadable(path: &Path, why: &io::Error) -> CommandError {
    failed(format!("cannot read {}: {why}", shown_path(&path.display().to_string())))
}

#[cfg(test)]
mod tests;
