//! The kind `tar`: an archive of files and directories.
//!
//! Equal inputs always give equal bytes: entries are sorted, and have a fixed owner and timestamp.
//! So a resource can compare the new archive with the existing file, and write only if the two
//! differ. The resource watches the archive and everything in its inputs. Links are stored as
//! links.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use nix::errno::Errno;
use tar::{Builder, EntryType, Header};

use crate::kind::fields::Reader;
use crate::kind::{self, Context, FieldDef, FieldError, Hints, Kind, Outcome, Resource, Watch};
use crate::shared::paths::entry::EntryKind;
use crate::shared::paths::generated::{self, converge};
use crate::shared::paths::root::Root;
use quorate_base::disk::TEMPORARY;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::blocking::blocking;
use quorate_machine::directory::OpenDirectory;
use quorate_machine::os_error::reason;

/// The timestamp of every entry in the archive, in seconds since the Unix epoch. It is 1 because
/// some programs warn about a timestamp of 0.
const TIME: u64 = 1;

/// The error for a device, socket or pipe among the inputs.
const NO_ENTRY: &str = "not a regular file, directory or link; move it out of `inputs`";

const FIELDS: &[FieldDef] = &[
    FieldDef::text("path", "absolute path of the archive; default: the resource's name")
        .also_called("dest destination"),
    FieldDef::list(
        "inputs",
        "the files and directories to pack; each is stored under its base name and with its mode, \
         but with the owner root and the date 1970",
    ),
    FieldDef::choice(
        "format",
        &["gnu", "ustar"],
        "`gnu` (the default) or `ustar`, which limits names to 255 bytes",
    ),
];

/// The kind `tar`.
pub(super) static KIND: Kind = Kind {
    inputs: |_| &["inputs"],
    aspects: |_, fields| generated::aspects("tar", fields),
    ..generated::kind("tar", FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let path = reader.path_or_name("path", id.name());
    let choices = [("gnu", Format::Gnu), ("ustar", Format::Ustar)];
    let format = reader.choice("format", &choices, Format::Gnu);
    let inputs = inputs_by_name(reader.absolutes("inputs"), &path, &mut reader);
    reader.done(Arc::new(Tar { path, inputs, format }) as Arc<dyn Resource>)
}

/// Returns a map from each input's name in the archive to the input's path.
fn inputs_by_name(
    paths: Vec<PathBuf>,
    archive: &Path,
    reader: &mut Reader,
) -> BTreeMap<OsString, PathBuf> {
    let mut inputs = BTreeMap::new();
    if paths.is_empty() && !reader.has("inputs") {
        let message = "an archive needs `inputs`".to_owned();
        reader.refuse("inputs", message, "list the files and directories to store");
    }
    for path in paths {
        let shown = path.display().to_string();
        let Some(name) = path.file_name().map(OsString::from) else {
            let message = format!("the path `{shown}` in `inputs` does not end in a file name");
            reader.refuse("inputs", message, "list the entries of that directory instead");
            continue;
        };
        if path == archive {
            let message = format!("`inputs` lists `{shown}`, which is the archive itself");
            reader.refuse("inputs", message, "remove it from the list");
        } else if inputs.contains_key(&name) {
            let message =
                format!("two paths in `inputs` have the same base name `{}`", name.display());
            reader.refuse(
                "inputs",
                message,
                "move them into directories with different names, and list those directories",
            );
        }
        inputs.insert(name, path);
    }
    inputs
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Gnu,
    Ustar,
}

impl Format {
    fn header(self) -> Header {
        match self {
            Format::Gnu => Header::new_gnu(),
            Format::Ustar => Header::new_ustar(),
        }
    }
}

#[derive(Clone, Debug)]
struct Tar {
    path: PathBuf,
    inputs: BTreeMap<OsString, PathBuf>,
    format: Format,
}

impl Tar {
    fn fill(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut builder = Builder::new(to);
        for (name, path) in &self.inputs {
            let way = OpenDirectory::to(path).map_err(|error| in_words(path, &error))?;
            let dir = way.dir().try_clone_to_owned();
            let root = dir.and_then(Root::of);
            let mut root = root.map_err(|error| in_words(path, &error))?;
            // Use an explicit stack, because recursion could overflow the call stack in a deep
            // directory tree. Names are pushed in reverse, so that they reach the archive in sorted
            // order.
            let mut waiting = vec![PathBuf::from(name)];
            while let Some(entry) = waiting.pop() {
                let below = self.append(&mut builder, &mut root, &entry);
                let shown = path.with_file_name(&entry);
                let below = below.map_err(|error| in_words(&shown, &error))?;
                let keep = |name: &OsString| !self.is_own(&shown, name);
                waiting.extend(below.into_iter().filter(keep).rev().map(|name| entry.join(name)));
            }
        }
        builder.finish()
    }

    /// Whether the file `name` in `directory` must be left out of the archive. The archive must not
    /// contain itself, or the temporary file that will replace it.
    fn is_own(&self, directory: &Path, name: &OsString) -> bool {
        self.path.parent() == Some(directory)
            && (self.path.file_name() == Some(name)
                || name.as_encoded_bytes().starts_with(TEMPORARY.as_bytes()))
    }

    /// Adds one entry to the archive. For a directory, returns the sorted names of its entries.
    fn append(
        &self,
        builder: &mut Builder<&mut dyn Write>,
        root: &mut Root,
        name: &Path,
    ) -> io::Result<Vec<OsString>> {
        let place = root.at(name)?;
        let seen = place.look()?.ok_or_else(|| io::Error::from(Errno::ENOENT))?;
        let mut header = self.format.header();
        header.set_mtime(TIME);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mode(seen.attributes.mode);
        header.set_size(0);
        match seen.sort {
            EntryKind::Directory => {
                header.set_entry_type(EntryType::Directory);
                builder.append_data(&mut header, name, io::empty())?;
                let mut names = root.all_names(name)?;
                names.sort();
                return Ok(names);
            }
            EntryKind::Link => {
                header.set_entry_type(EntryType::Symlink);
                builder.append_link(&mut header, name, place.target()?)?;
            }
            EntryKind::File => {
                let file = place.open()?;
                let found = file.metadata()?;
                // The file may have been replaced since it was checked.
                if !found.is_file() {
                    return Err(io::Error::other(NO_ENTRY));
                }
                header.set_entry_type(EntryType::Regular);
                header.set_mode(found.permissions().mode() & 0o7777);
                header.set_size(found.len());
                let mut exact = Exact { file: file.take(found.len()), left: found.len() };
                builder.append_data(&mut header, name, &mut exact)?;
            }
            EntryKind::Special => return Err(io::Error::other(NO_ENTRY)),
        }
        Ok(Vec::new())
    }
}

/// Adds the path of the input to an error.
fn in_words(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("the archive cannot include {} ({})", path.display(), reason(error)))
}

/// Reads an input file up to the size in its tar header. Fails if the file has become shorter.
struct Exact {
    file: io::Take<File>,
    left: u64,
}

impl Read for Exact {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.left -= read as u64;
        if read == 0 && self.left > 0 && !buffer.is_empty() {
            return Err(io::Error::other("the file shrank during the read"));
        }
        Ok(read)
    }
}

#[async_trait]
impl Resource for Tar {
    fn watches(&self) -> Vec<Watch> {
        let archive = Watch::Path { path: self.path.as_path().into(), children: false };
        let inputs = self.inputs.values().map(|path| Watch::Tree(path.as_path().into()));
        [archive].into_iter().chain(inputs).collect()
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.path.clone()), directory: false }
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        kind::record_lasting(cx).await?;
        let (tar, cx) = (self.clone(), cx.clone());
        blocking(move || {
            // A dry run accepts a missing input. In a real run, another resource might create that
            // input first.
            let missing = |path: &&PathBuf| fs::symlink_metadata(path).is_err();
            if let (false, Some(path)) = (cx.apply, tar.inputs.values().find(missing)) {
                let path = path.display();
                let words =
                    format!("content set to an archive of {path} (which does not exist yet)");
                return Ok(Outcome::WouldChange(words));
            }
            converge(&tar.path, &cx, |to| tar.fill(to))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;
    use crate::kind::test_run::{
        Given, build, build_values, changed, context, mistakes, would_change,
    };
    use quorate_base::spec::Value;

    fn list(paths: &[&Path]) -> (&'static str, Value) {
        let text = |path: &&Path| Value::Str(path.display().to_string());
        ("inputs", Value::List(paths.iter().map(text).collect()))
    }

    /// Lists the name, type and size of each entry in the archive at `path`.
    fn entries(path: &Path) -> Vec<String> {
        let mut archive = ::tar::Archive::new(File::open(path).unwrap());
        let shown = |entry: io::Result<::tar::Entry<File>>| {
            let entry = entry.unwrap();
            let (header, name) = (entry.header(), entry.path().unwrap().display().to_string());
            let times = (header.mtime().unwrap(), header.uid().unwrap());
            assert_eq!(times, (TIME, 0), "neither time nor owner");
            format!("{name} {:?} {}", header.entry_type(), entry.size())
        };
        archive.entries().unwrap().map(shown).collect()
    }

    #[tokio::test]
    async fn archive_is_sorted_and_written_only_after_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, archive) = (dir.path().join("tree"), dir.path().join("tree/a.tar"));
        fs::create_dir_all(tree.join("sub")).unwrap();
        let long = "n".repeat(200);
        for (name, size) in [("z", 3), ("b", 0), ("sub/x", 20_000), (long.as_str(), 1)] {
            fs::write(tree.join(name), vec![7; size]).unwrap();
        }
        symlink("z", tree.join("link")).unwrap();
        let tar = build_values("tar", archive.to_str().unwrap(), &[list(&[&tree])]).unwrap();
        let cx = context();
        assert_eq!(changed(tar.run(&cx).await), "created");
        let long_entry = format!("tree/{long} Regular 1");
        let expected = [
            "tree Directory 0",
            "tree/b Regular 0",
            "tree/link Symlink 0",
            &long_entry,
            "tree/sub Directory 0",
            "tree/sub/x Regular 20000",
            "tree/z Regular 3",
        ];
        let found = entries(&archive);
        assert_eq!(found.iter().map(|one| one.replace("/ ", " ")).collect::<Vec<_>>(), expected);
        let inode = fs::metadata(&archive).unwrap().ino();
        File::open(tree.join("z")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(tar.run(&cx).await, Ok(Outcome::Unchanged));
        assert_eq!(fs::metadata(&archive).unwrap().ino(), inode, "a correct file is not rewritten");
        fs::write(tree.join("z"), "new").unwrap();
        assert_eq!(would_change(tar.run(&Context { apply: false, ..cx.clone() }).await), "written");
        assert_eq!(changed(tar.run(&cx).await), "written");
        assert_eq!(tar.run(&cx).await, Ok(Outcome::Unchanged));
    }

    #[tokio::test]
    async fn old_archive_stays_if_an_input_cannot_be_stored() {
        let dir = tempfile::tempdir().unwrap();
        let (input, archive) = (dir.path().join("in"), dir.path().join("a.tar"));
        let tar = build_values("tar", archive.to_str().unwrap(), &[list(&[&input])]).unwrap();
        let cx = context();
        let error = tar.run(&cx).await.unwrap_err();
        let wanted = format!("the archive cannot include {} (no such file", input.display());
        assert!(error.contains(&wanted), "{error}");
        would_change(tar.run(&Context { apply: false, ..cx.clone() }).await);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left over");
        fs::write(&input, "x").unwrap();
        changed(tar.run(&cx).await);
        let old = fs::read(&archive).unwrap();
        fs::remove_file(&input).unwrap();
        nix::unistd::mkfifo(&input, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let error = tar.run(&cx).await.unwrap_err();
        assert!(error.contains("not a regular file, directory or link"), "{error}");
        assert_eq!(fs::read(&archive).unwrap(), old);
    }

    #[tokio::test]
    async fn pipes_are_rejected_and_new_archives_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, archive) = (dir.path().join("tree"), dir.path().join("a.tar"));
        fs::create_dir(&tree).unwrap();
        nix::unistd::mkfifo(&tree.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let tar = build_values("tar", archive.to_str().unwrap(), &[list(&[&tree])]).unwrap();
        let error = tar.run(&context()).await.unwrap_err();
        assert!(error.ends_with(&format!("({NO_ENTRY})")), "{error}");
        fs::remove_file(tree.join("pipe")).unwrap();
        fs::write(tree.join("secret"), "").unwrap();
        changed(tar.run(&context()).await);
        assert_eq!(fs::metadata(&archive).unwrap().mode() & 0o7777, 0o600);
    }

    /// This test needs the permission to change the owner of a link.
    #[tokio::test]
    #[ignore = "needs root"]
    async fn input_behind_a_link_of_another_user_is_rejected() {
        if !nix::unistd::geteuid().is_root() {
            return harness::skip("some tests need root");
        }
        let dir = tempfile::tempdir().unwrap();
        let (ann, archive) = (dir.path().join("ann"), dir.path().join("a.tar"));
        fs::create_dir(&ann).unwrap();
        symlink("/etc", ann.join("link")).unwrap();
        for path in [&ann, &ann.join("link")] {
            std::os::unix::fs::lchown(path, Some(1000), Some(1000)).unwrap();
        }
        let input = ann.join("link/passwd");
        let tar = build_values("tar", archive.to_str().unwrap(), &[list(&[&input])]).unwrap();
        let error = tar.run(&context()).await.unwrap_err();
        assert!(error.contains("belongs to user 1000"), "{error}");
        let tar = build_values("tar", archive.to_str().unwrap(), &[list(&[&ann])]).unwrap();
        changed(tar.run(&context()).await);
        assert_eq!(entries(&archive)[1], "ann/link Symlink 0", "stored, not followed");
    }

    #[test]
    fn mistakes_are_reported_and_all_inputs_are_watched() {
        let (a, b) = (Path::new("/x/same"), Path::new("/y/same"));
        let cases: [(&str, Given, &[&str]); 4] = [
            ("/a.tar", &[], &["inputs"]),
            ("rel", &[list(&[a, b])], &["path", "inputs"]),
            ("/a.tar", &[list(&[Path::new("/"), Path::new("/a.tar")])], &["inputs", "inputs"]),
            ("/a.tar", &[list(&[Path::new("rel")])], &["inputs"]),
        ];
        for (name, fields, wrong) in cases {
            assert_eq!(mistakes("tar", name, fields), wrong, "{fields:?}");
        }
        assert!(build("tar", "/a", &[("format", "zip")]).is_err());
        let watches = build_values("tar", "/a.tar", &[list(&[a])]).unwrap().watches();
        let archive = Watch::Path { path: Path::new("/a.tar").into(), children: false };
        assert_eq!(watches, [archive, Watch::Tree(a.into())]);
    }
}
