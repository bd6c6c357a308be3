//! Shows the lines that a file would lose and gain, if every user of the host could read them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::OFlag;

use crate::copies::mark_of;
use quorate_base::ident::{counted, shown_up_to};
use quorate_base::secrets;
use quorate_engine::graph::Graph;
use quorate_kinds::kind::{Preview, str_field};
use quorate_kinds::shared::paths::mode::lets_all_read;
use quorate_machine::replaced::COPY_BYTES_MAX;

/// The limits for one line in characters, for one file in lines, and for one host in bytes.
const LINE_MAX: usize = 300;
const FILE_MAX: usize = 200;
const HOST_MAX: usize = 256 << 10;
/// After this time, a comparison gives a coarser result.
const PATIENCE: Duration = Duration::from_millis(500);

/// The bits that let the group and all others read a file, or pass a directory.
const READ: u32 = 0o044;
const PASS: u32 = 0o011;

/// Why the lines of a file are not shown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Withheld {
    #[error("it has or had a secret")]
    Secret,
    #[error("not all users can read it, or its source")]
    Private,
    #[error("it is a download, or larger than 1 MiB")]
    Large,
    #[error("it is not UTF-8 text")]
    Binary,
    #[error("this host has shown too much already")]
    Enough,
}

/// Compares the files of one dry run.
pub(super) struct Comparer {
    state_dir: PathBuf,
    /// The directory with the files of the site, which the asker has anyway.
    site: Option<PathBuf>,
    with_secret: BTreeSet<PathBuf>,
    /// The files and directories to which the graph gives a private mode.
    private: BTreeSet<PathBuf>,
    /// How many more bytes this host shows.
    room: usize,
}

impl Comparer {
    pub(super) fn new(
        graph: &Graph,
        with_secret: BTreeSet<PathBuf>,
        state_dir: &Path,
        site: Option<PathBuf>,
    ) -> Self {
        let mut private = BTreeSet::new();
        for vertex in graph.vertices.values() {
            if str_field(&vertex.fields, "mode").is_some_and(|mode| !lets_all_read(mode)) {
                private.extend(vertex.resource.hints().path);
            }
        }
        let real: Vec<PathBuf> = with_secret.iter().flat_map(fs::canonicalize).collect();
        let with_secret = with_secret.into_iter().chain(real).collect();
        Comparer { state_dir: state_dir.to_owned(), site, with_secret, private, room: HOST_MAX }
    }

    /// Returns a unified diff, or one line with the reason why there is none. This blocks.
    pub(super) fn lines(&mut self, preview: &Preview) -> Vec<String> {
        let path = preview.path.display();
        let lines = match self.compare(preview) {
            Ok(lines) => [vec![format!("--- {path}")], lines].concat(),
            Err(Withheld::Enough) if self.room == 0 => return Vec::new(),
            Err(why) => vec![format!("{path} is not shown: {why}")],
        };
        self.room = self.room.saturating_sub(lines.iter().map(String::len).sum());
        lines
    }

    fn compare(&mut self, preview: &Preview) -> Result<Vec<String>, Withheld> {
        if self.room < FILE_MAX * LINE_MAX / 4 {
            return Err(Withheld::Enough);
        }
        let old = self.open(&preview.path)?;
        if preview.mode.is_some_and(|mode| mode & READ != READ) {
            return Err(Withheld::Private);
        }
        for source in &preview.sources {
            let real = fs::canonicalize(source).map_err(|_| Withheld::Private)?;
            let site = self.site.as_ref().and_then(|site| fs::canonicalize(site).ok());
            if !site.is_some_and(|site| real.starts_with(site)) {
                self.check_names(source)?;
                self.open(&real)?;
            }
        }

        let mut before = Vec::new();
        if let Some(old) = old {
            old.take(COPY_BYTES_MAX + 1).read_to_end(&mut before).map_err(|_| Withheld::Private)?;
        }
        let after = preview.content.as_ref().filter(|_| before.len() as u64 <= COPY_BYTES_MAX);
        let [before, after] = [&before, after.ok_or(Withheld::Large)?].map(|bytes| {
            str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or(Withheld::Binary)
        });
        let (before, after) = (before?, after?);
        if secrets::hide(before) != before || secrets::hide(after) != after {
            return Err(Withheld::Secret);
        }
        Ok(unified(before, after))
    }

    /// Opens a file if all users may read it. Returns `None` if it is missing.
    fn open(&self, path: &Path) -> Result<Option<File>, Withheld> {
        self.check_names(path)?;
        let flags = (OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits();
        let file = match File::options().read(true).custom_flags(flags).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let parent = path.ancestors().find_map(|above| fs::canonicalize(above).ok());
                let name = path.file_name().unwrap_or_default();
                return self.check_names(&parent.unwrap_or_default().join(name)).map(|()| None);
            }
            Err(_) => return Err(Withheld::Private),
        };
        // This is the file that is open, even if somebody changes a link meanwhile.
        let real = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()));
        self.check_names(&real.map_err(|_| Withheld::Private)?)?;
        match file.metadata() {
            Ok(found) if found.is_file() && found.mode() & READ == READ => Ok(Some(file)),
            _ => Err(Withheld::Private),
        }
    }

    /// Checks a path and the directories above it.
    fn check_names(&self, path: &Path) -> Result<(), Withheld> {
        if self.with_secret.contains(path) || mark_of(&self.state_dir, path).exists() {
            return Err(Withheld::Secret);
        }
        let is_closed = |above: &Path| above.metadata().is_ok_and(|it| it.mode() & PASS != PASS);
        if path.ancestors().any(|it| self.private.contains(it))
            || path.ancestors().skip(1).any(is_closed)
        {
            return Err(Withheld::Private);
        }
        Ok(())
    }
}

fn unified(before: &str, after: &str) -> Vec<String> {
    let mut config = similar::TextDiff::configure();
    let diff = config.timeout(PATIENCE).diff_lines(before, after);
    let text = diff.unified_diff().context_radius(2).to_string();
    let mut all = text.split_terminator('\n');
    let shown = |line: &str| shown_up_to(&line.replace('\t', "    "), LINE_MAX);
    let mut lines: Vec<String> = all.by_ref().take(FILE_MAX).map(shown).collect();
    match all.count() {
        0 => {}
        more => lines.push(format!("and {}", counted(more, "more line"))),
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;
    use crate::copies::set_mark;

    fn put(path: &Path, mode: u32) {
        match path.extension() {
            Some(_) => fs::write(path, "old\n").unwrap(),
            None => fs::create_dir_all(path).unwrap(),
        }
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn only_public_files_without_secrets_are_shown() {
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        let at = |name: &str| folder.path().join(name);
        put(&at("x").with_file_name(""), 0o755);
        put(&at("closed"), 0o750);
        put(&at("closed/open"), 0o755);
        for name in ["a.txt", "closed/a.txt", "closed/open/a.txt", "marked.txt", "held.txt"] {
            put(&at(name), 0o644);
        }
        put(&at("own.txt"), 0o640);
        symlink(at("closed/open"), at("through")).unwrap();
        symlink(at("closed/a.txt"), at("link.txt")).unwrap();
        symlink(folder.path(), at("alias")).unwrap();
        set_mark(folder.path(), &at("marked.txt"), true);

        let with_secret = BTreeSet::from([at("held.txt")]);
        let mut comparer = Comparer::new(&Graph::default(), with_secret, folder.path(), None);
        let mut compare = |name: &str, mode, source: Option<&str>| {
            let (content, sources) = (Some(b"new\n".to_vec()), Vec::from_iter(source.map(at)));
            comparer.compare(&Preview { path: at(name), content, mode, sources })
        };
        assert_eq!(compare("a.txt", None, None).unwrap(), ["@@ -1 +1 @@", "-old", "+new"]);
        assert_eq!(compare("b.txt", Some(0o644), Some("a.txt")).unwrap()[1], "+new");
        for name in ["own.txt", "closed/a.txt", "through/a.txt", "link.txt"] {
            assert_eq!(compare(name, None, None), Err(Withheld::Private), "{name}");
            assert_eq!(compare("a.txt", None, Some(name)), Err(Withheld::Private), "{name}");
        }
        assert_eq!(compare("through/new.txt", None, None), Err(Withheld::Private));
        assert_eq!(compare("a.txt", Some(0o600), None), Err(Withheld::Private));
        for name in ["marked.txt", "held.txt", "alias/marked.txt", "alias/held.txt"] {
            assert_eq!(compare(name, None, None), Err(Withheld::Secret), "{name}");
            assert_eq!(compare("a.txt", None, Some(name)), Err(Withheld::Secret), "{name}");
        }
    }

    #[test]
    fn long_difference_is_cut() {
        let lines = unified("", &format!("{}\n", "x".repeat(1_000)).repeat(1_000));
        assert_eq!((lines.len(), &*lines[FILE_MAX]), (FILE_MAX + 1, "and 801 more lines"));
        assert!(lines.iter().all(|line| line.len() < LINE_MAX + 10));
    }
}
