//! Decides which files of a directory go into a deploy.
//!
//! Every host can read a stored deploy, and nobody can delete it. So these decisions are made
//! before anything is stored.
//!
//! `puppet/modules/` is deployed even if git ignores it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use quorate_site::expand::SourceFlaw;

use super::directory::parents;

/// The names under which version control systems keep their data. Such a directory holds the whole
/// history, and settings that can run commands.
const REPOSITORIES: [&str; 5] = [".git", ".hg", ".svn", ".bzr", ".jj"];
/// Git LFS never writes a larger pointer file (`docs/spec.md` of Git LFS).
const POINTER_BYTES_MAX: usize = 1_024;

/// A reason to leave an entry out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unwanted {
    /// The data of a version control system.
    Repository,
    /// A lock, swap or backup file of an editor.
    Editor,
    /// A `.quorateignore` lists the entry.
    Excluded,
    /// The repository's git ignores the entry.
    Ignored,
    /// The directory `spec/` of a module of Puppet.
    Spec,
}

impl Unwanted {
    /// The reason that follows from the entry's name alone.
    pub fn by_name(name: &str, is_directory: bool) -> Option<Self> {
        if is_repository(name) {
            return Some(Unwanted::Repository);
        }
        let around = |start, end| name.starts_with(start) && name[1..].ends_with(end);
        // Vim counts down from `.swp`. Other programs use `.swf` and the like, but not with a dot
        // in front of the name.
        let is_swap = name.rsplit_once(".sw").is_some_and(|(_, end)| match end.as_bytes() {
            [b'o' | b'p'] => true,
            [b'a'..=b'n' | b'x'] => name.starts_with('.'),
            _ => false,
        });
        let endings = ["~", ".kate-swp", "___jb_tmp___", "___jb_old___"];
        let is_leftover = is_swap
            || [".#", ".goutputstream-"].iter().any(|start| name.starts_with(start))
            || around("#", "#")
            || around(".~lock.", "#")
            || endings.iter().any(|end| name.ends_with(end))
            || name == ".DS_Store";
        (is_leftover && !is_directory).then_some(Unwanted::Editor)
    }
}

impl fmt::Display for Unwanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unwanted::Repository => "version control data",
            Unwanted::Editor => "left by an editor",
            Unwanted::Spec => "tests of Puppet's modules",
            Unwanted::Excluded => "listed in .quorateignore",
            Unwanted::Ignored => "ignored by git, and not used",
        })
    }
}

/// Whether a version control system keeps its data under this name. Some file systems ignore case.
pub fn is_repository(name: &str) -> bool {
    REPOSITORIES.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// The paths that the fields of the graph files name, and the graph files themselves.
#[derive(Clone, Debug, Default)]
pub struct Uses {
    named: BTreeSet<String>,
    /// The directories to which a named link leads.
    linked: BTreeSet<String>,
    /// Whether `puppet/` is an environment.
    pub has_puppet: bool,
}

impl Uses {
    /// Adds a normalised relative path. `.` stands for the whole directory.
    pub fn add(&mut self, path: &str) {
        self.named.insert(path.trim_end_matches('/').to_owned());
    }

    /// Adds the directory to which a named link leads. Only the entries below it count as used: a
    /// link does not bring back a directory that is left out.
    pub fn add_linked(&mut self, directory: &str) {
        self.linked.insert(directory.to_owned());
    }

    /// Whether a field names exactly this path.
    pub fn names(&self, path: &str) -> bool {
        self.named.contains(path)
    }

    /// Whether a field names a directory that contains this path.
    fn covers(&self, path: &str) -> bool {
        self.names(".") || parents(path).any(|it| self.names(it) || self.linked.contains(it))
    }

    /// Whether a resource needs this path, or something below it.
    pub fn needs(&self, path: &str) -> bool {
        self.names(path) || self.covers(path) || self.reaches_into(path)
    }

    fn reaches_into(&self, directory: &str) -> bool {
        let start = format!("{directory}/");
        self.named.range(start.clone()..).next().is_some_and(|path| path.starts_with(&start))
    }

    /// Decides about an entry for which there is a reason to leave it out.
    pub fn decide(&self, path: &str, why: Unwanted, is_directory: bool) -> Decision {
        let is_copied = self.covers(path) || (is_directory && self.names(path));
        match why {
            // Tools such as r10k fill this directory, so most sites ignore it.
            Unwanted::Ignored
                if self.has_puppet
                    && is_directory
                    && Path::new(path)
                        .ancestors()
                        .take(2)
                        .any(|it| it == Path::new("puppet/modules")) =>
            {
                Decision::Keep
            }
            Unwanted::Ignored if is_copied && is_directory => Decision::Search,
            _ if self.names(path) => Decision::Keep,
            Unwanted::Ignored if is_copied => Decision::KeepWithWarning,
            _ if is_directory && self.reaches_into(path) => Decision::Search,
            _ => Decision::LeaveOut,
        }
    }
}

/// What happens to an unwanted entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A field names the entry.
    Keep,
    /// The file is below a `source` directory. Without it, `purge` would delete it on the hosts.
    KeepWithWarning,
    /// The directory's entries are decided one by one, each with the directory's reason.
    Search,
    /// The entry is not stored.
    LeaveOut,
}

/// Why a checkout lacks the real content of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The directory of a submodule is empty.
    Submodule,
    /// A sparse checkout omits the path.
    Sparse,
    /// The file has a merge conflict.
    Conflict,
    /// Git wrote a symbolic link as a text file.
    LinkAsFile,
    /// A pointer file of Git LFS.
    Lfs,
    /// A pointer file of git-annex.
    Annex,
    /// A file that git-crypt has not decrypted.
    Encrypted,
    /// A file that is encrypted with Ansible's vault.
    Vault,
}

impl Gap {
    /// What a site must know about a file that starts with these bytes.
    pub fn flaw_of(start: &[u8]) -> Option<SourceFlaw> {
        match Gap::of_content(start, false)? {
            gap @ Gap::Vault => Some(SourceFlaw::Encrypted(gap.to_string())),
            gap @ Gap::Lfs => Some(SourceFlaw::Incomplete(gap.to_string())),
            _ => None,
        }
    }

    /// Recognises a file that only stands for the real one. `was_link` says that git has recorded a
    /// symbolic link at this path.
    pub fn of_content(bytes: &[u8], was_link: bool) -> Option<Self> {
        let is_small = bytes.len() <= POINTER_BYTES_MAX;
        let has = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        match bytes {
            _ if bytes.starts_with(b"\0GITCRYPT\0") => Some(Gap::Encrypted),
            _ if bytes.starts_with(b"$ANSIBLE_VAULT;") => Some(Gap::Vault),
            _ if !is_small => None,
            _ if bytes.starts_with(b"version https://") && has(b"\noid sha256:") => Some(Gap::Lfs),
            _ if bytes.starts_with(b"/annex/objects/") => Some(Gap::Annex),
            _ => (was_link && !bytes.contains(&b'\n')).then_some(Gap::LinkAsFile),
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Gap::Submodule => {
                "is a submodule that is not checked out; run `git submodule update --init \
                 --recursive`"
            }
            Gap::Sparse => {
                "is missing from this sparse checkout; run `git sparse-checkout disable`"
            }
            Gap::Conflict => "has a merge conflict; resolve it, and run `git add`",
            Gap::LinkAsFile => {
                "is a link that git wrote as a text file; clone again with `-c core.symlinks=true`"
            }
            Gap::Lfs => "is a pointer file of Git LFS; run `git lfs pull`",
            Gap::Annex => "is a pointer file of git-annex; run `git annex get`",
            Gap::Encrypted => "is still encrypted; run `git-crypt unlock`",
            Gap::Vault => {
                "is encrypted with Ansible's vault, and hosts get it encrypted; encrypt it with \
                 age instead, and name it under `secrets`"
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftovers_of_editors_are_told_from_similar_names() {
        for name in [".#site.yaml", "#a#", "a~", ".a.swp", ".a.swm", "a.swo", ".~lock.a.ods#"] {
            assert_eq!(Unwanted::by_name(name, false), Some(Unwanted::Editor), "{name}");
        }
        for name in ["#", "#general", "~a", "movie.swf", "a.swift", ".gitignore", "é.sw", ""] {
            assert_eq!(Unwanted::by_name(name, false), None, "{name}");
        }
        assert_eq!(Unwanted::by_name("old~", true), None);
        assert_eq!(Unwanted::by_name(".GIT", false), Some(Unwanted::Repository));
    }

    #[test]
    fn use_of_a_path_decides_whether_it_stays() {
        use Decision::{Keep, KeepWithWarning, LeaveOut, Search};
        use Unwanted::{Editor, Excluded, Ignored, Repository};
        let mut uses = Uses::default();
        ["www/", "build/out/app", "key~"].into_iter().for_each(|path| uses.add(path));
        for (path, why, is_directory, wanted) in [
            ("key~", Editor, false, Keep),
            ("build/out/app", Excluded, false, Keep),
            ("build", Ignored, true, Search),
            ("build/log", Ignored, false, LeaveOut),
            ("buil", Ignored, true, LeaveOut),
            ("www", Ignored, true, Search),
            ("www/app.js", Ignored, false, KeepWithWarning),
            ("www/app.js", Excluded, false, LeaveOut),
            ("www/theme/.git", Repository, true, LeaveOut),
            ("www2/app.js", Ignored, false, LeaveOut),
        ] {
            assert_eq!(uses.decide(path, why, is_directory), wanted, "{path} {why:?}");
        }
    }

    #[test]
    fn text_about_a_pointer_file_is_no_pointer_file() {
        let pointer = b"version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12\n";
        assert_eq!(Gap::of_content(pointer, false), Some(Gap::Lfs));
        assert_eq!(Gap::of_content(&[b"Example:\n", &pointer[..]].concat(), false), None);
        assert_eq!(Gap::of_content(b"../common/a", true), Some(Gap::LinkAsFile));
        assert_eq!(Gap::of_content(b"../common/a", false), None);
    }
}
