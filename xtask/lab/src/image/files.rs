//! Collects the files of a node: programs, their libraries and a minimal system.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::layer::{Entries, Entry, with_parents};
use super::sources::Given;
use super::{busybox, elf};
use crate::paths::Exit;
use crate::project;

/// The image's two layers, and the files that they were read from.
pub(crate) struct Contents {
    /// The lower layer: etcd, busybox, libraries and basic system files such as `/etc/passwd`.
    pub base: Entries,
    /// The upper layer: the agent's binary, and the libraries that only the agent needs.
    pub agent: Entries,
    /// The files on this machine that the image is built from. The toolkit later checks these files
    /// to see whether the image is out of date.
    pub inputs: Vec<PathBuf>,
}

/// The configuration files in the nodes' image, as path and content. They define the users `root`
/// and `nobody`, and an empty graph. Host names are resolved through `/etc/hosts` and the engine's
/// DNS server.
const TEXTS: [(&str, &str); 6] = [
    ("etc/passwd", "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n"),
    ("etc/group", "root:x:0:\nnogroup:x:65534:\n"),
    ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
    ("etc/hosts", "127.0.0.1 localhost\n"),
    (project::from_root(project::GRAPH), project::EMPTY_GRAPH),
    ("etc/os-release", "ID=quorate-node\nNAME=\"quorate node\"\nPRETTY_NAME=\"quorate node\"\n"),
];

/// Before version 2.34, glibc loads these libraries at run time to resolve names. They are copied
/// into the image if this machine has them.
const LOOKUPS: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];
/// The symbol version that identifies glibc 2.34 or later. These versions of glibc can look up host
/// names without other libraries.
const LOOKS_UP: &[u8] = b"GLIBC_2.34\0";

/// Gathers the files for the nodes' image: the programs, their libraries and basic system files.
/// The parameter `given` must hold the path of every program.
///
/// # Errors
/// Fails if a program cannot be read or is not built for the nodes' architecture. Also fails if a
/// library is missing.
pub(crate) fn collect(given: &Given, arch: &str) -> anyhow::Result<Contents> {
    let mut base = Entries::new();
    for (path, text) in TEXTS {
        base.insert(path.to_owned(), Entry::File(0o644, text.as_bytes().to_vec()));
    }
    for (path, mode) in [
        ("tmp", 0o1777),
        ("var/tmp", 0o1777),
        ("root", 0o700),
        (project::from_root(project::STATE), 0o700),
        ("run", 0o755),
    ] {
        base.insert(path.to_owned(), Entry::Folder(mode));
    }
    let mut libraries = Libraries::new(arch);
    let mut inputs = Vec::new();
    let programs = [
        (&given.etcd, "usr/bin/etcd"),
        (&given.etcdctl, "usr/bin/etcdctl"),
        (&given.busybox, "bin/busybox"),
    ];
    for (source, target) in programs {
        let Some(source) = source else { continue };
        let bytes = libraries.program(source)?;
        if target == "bin/busybox" {
            link_applets(&mut base, source);
        }
        base.insert(target.to_owned(), Entry::File(0o755, bytes));
        inputs.push(source.clone());
    }
    if libraries.dynamic && !libraries.look_up() {
        libraries.optional(&LOOKUPS)?;
    }
    base.append(&mut libraries.take());
    let mut agent = Entries::new();
    if let Some(source) = &given.agent {
        let bytes = elf::cut(libraries.program(source)?);
        agent.insert(project::from_root(project::AGENT_PATH).to_owned(), Entry::File(0o755, bytes));
        inputs.push(source.clone());
    }
    agent.append(&mut libraries.take());
    inputs.extend(libraries.inputs);
    Ok(Contents { base: with_parents(base), agent: with_parents(agent), inputs })
}

/// Builds an image layer with only the chosen programs, the files that they need, and `/tmp`.
///
/// # Errors
/// The same as for [`collect`].
pub(crate) fn programs(chosen: &[(&PathBuf, &str)], arch: &str) -> anyhow::Result<Entries> {
    let mut entries = Entries::new();
    entries.insert("tmp".to_owned(), Entry::Folder(0o1777));
    let mut libraries = Libraries::new(arch);
    for (source, target) in chosen {
        let bytes = libraries.program(source)?;
        if *target == "bin/busybox" {
            link_applets(&mut entries, source);
        }
        entries.insert((*target).to_owned(), Entry::File(0o755, bytes));
    }
    entries.append(&mut libraries.take());
    Ok(with_parents(entries))
}

/// Returns an image layer that contains only `/run`. The image with the network tools (`nft` and
/// `tc`) needs no agent, so it has this layer instead of the agent's layer.
pub(crate) fn nothing() -> Entries {
    with_parents(Entries::from([("run".to_owned(), Entry::Folder(0o755))]))
}

fn link_applets(entries: &mut Entries, program: &Path) {
    for applet in busybox::applets(program) {
        entries.insert(format!("bin/{applet}"), Entry::Link("busybox".to_owned()));
    }
}

/// The libraries that programs need, without duplicates.
struct Libraries {
    arch: String,
    dynamic: bool,
    seen: BTreeSet<PathBuf>,
    /// Maps each copied file's canonical path to its path in the image. Some files, such as the
    /// dynamic loader, have two names. In the image, the second name becomes a link to the first.
    places: BTreeMap<PathBuf, PathBuf>,
    pending: Entries,
    inputs: Vec<PathBuf>,
}

impl Libraries {
    fn new(arch: &str) -> Libraries {
        Libraries {
            arch: arch.to_owned(),
            dynamic: false,
            seen: BTreeSet::new(),
            places: BTreeMap::new(),
            pending: Entries::new(),
            inputs: Vec::new(),
        }
    }

    /// The folders in which this machine's dynamic loader searches for libraries by default. The
    /// image uses the same paths, because it contains the same loader.
    fn folders(&self) -> Vec<PathBuf> {
        let triplet = match self.arch.as_str() {
            "arm64" => "aarch64-linux-gnu",
            _ => "x86_64-linux-gnu",
        };
        let folders = [
            format!("/lib/{triplet}"),
            format!("/usr/lib/{triplet}"),
            "/lib64".to_owned(),
            "/usr/lib64".to_owned(),
            "/lib".to_owned(),
            "/usr/lib".to_owned(),
        ];
        folders.into_iter().map(PathBuf::from).collect()
    }

    /// Returns the bytes of a program, and adds the program's libraries to the image.
    fn program(&mut self, path: &Path) -> anyhow::Result<Vec<u8>> {
        let bytes = std::fs::read(path)
            .map_err(|e| Exit::error(Exit::MISSING, format!("{}: {e}", path.display())))?;
        let needs =
            elf::needs(path, &bytes, &self.arch).map_err(|e| Exit::error(Exit::MISSING, e))?;
        if let Some(loader) = &needs.loader {
            self.dynamic = true;
            self.take_along(loader, loader)?;
        }
        self.all_of(path, &needs)?;
        Ok(bytes)
    }

    fn all_of(&mut self, user: &Path, needs: &elf::Needs) -> anyhow::Result<()> {
        for name in &needs.libraries {
            let origin = user.parent().unwrap_or(Path::new("/")).display().to_string();
            let own = needs.folders.iter().map(|folder| {
                PathBuf::from(folder.display().to_string().replace("$ORIGIN", &origin))
            });
            let Some(found) = own.chain(self.folders()).map(|f| f.join(name)).find(|p| p.is_file())
            else {
                return Err(Exit::error(
                    Exit::MISSING,
                    format!(
                        "{} needs the library {name}, which is not on this machine. \
                         Install it, or use a statically linked program.",
                        user.display()
                    ),
                ));
            };
            let place = match self.folders().iter().any(|folder| found.parent() == Some(folder)) {
                true => found.clone(),
                false => self.folders()[0].join(name),
            };
            self.take_along(&found, &place)?;
        }
        Ok(())
    }

    /// Whether the `libc.so.6` that goes into the image can resolve host and user names without
    /// extra libraries.
    fn look_up(&self) -> bool {
        self.pending.iter().any(|(path, entry)| match entry {
            Entry::File(_, bytes) if path.ends_with("/libc.so.6") => {
                bytes.windows(LOOKS_UP.len()).any(|part| part == LOOKS_UP)
            }
            _ => false,
        })
    }

    fn optional(&mut self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            if let Some(found) = self.folders().iter().map(|f| f.join(name)).find(|p| p.is_file()) {
                self.take_along(&found, &found)?;
            }
        }
        Ok(())
    }

    fn take_along(&mut self, source: &Path, place: &Path) -> anyhow::Result<()> {
        if !self.seen.insert(place.to_owned()) {
            return Ok(());
        }
        let unreadable =
            |e: std::io::Error| Exit::error(Exit::MISSING, format!("{}: {e}", source.display()));
        let inside = place.display().to_string().trim_start_matches('/').to_owned();
        let file = source.canonicalize().map_err(unreadable)?;
        if let Some(first) = self.places.get(&file) {
            self.pending.insert(inside, Entry::Link(first.display().to_string()));
            return Ok(());
        }
        self.places.insert(file, place.to_owned());
        let bytes = std::fs::read(source).map_err(unreadable)?;
        let needs =
            elf::needs(source, &bytes, &self.arch).map_err(|e| Exit::error(Exit::MISSING, e))?;
        self.inputs.push(source.to_owned());
        self.pending.insert(inside, Entry::File(0o755, bytes));
        self.all_of(source, &needs)
    }

    /// Returns the files that were added to the image since the last call.
    fn take(&mut self) -> Entries {
        std::mem::take(&mut self.pending)
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, Libraries};

    #[test]
    fn lookup_libraries_are_skipped_if_libc_has_them() {
        let with = |path: &str, bytes: &[u8]| {
            let mut libraries = Libraries::new("amd64");
            libraries.pending.insert(path.to_owned(), Entry::File(0o755, bytes.to_vec()));
            libraries.look_up()
        };
        assert!(with("lib/x86_64-linux-gnu/libc.so.6", b"\0GLIBC_2.33\0GLIBC_2.34\0"));
        assert!(!with("lib/x86_64-linux-gnu/libc.so.6", b"\0GLIBC_2.31\0"));
        assert!(!with("lib/x86_64-linux-gnu/libm.so.6", b"\0GLIBC_2.34\0"));
    }

    #[test]
    fn a_library_that_has_two_names_is_taken_once() {
        let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let mut libraries = Libraries::new(arch);
        libraries.program(&std::env::current_exe().unwrap()).unwrap();
        let taken = libraries.take();
        let mut files: Vec<&Vec<u8>> = taken
            .values()
            .filter_map(|entry| match entry {
                Entry::File(_, bytes) => Some(bytes),
                _ => None,
            })
            .collect();
        let count = files.len();
        files.sort();
        files.dedup();
        assert!(count > 1 && files.len() == count, "{:?}", taken.keys());
        for entry in taken.values() {
            let Entry::Link(to) = entry else { continue };
            let to = taken.get(to.trim_start_matches('/'));
            assert!(matches!(to, Some(Entry::File(..))), "a link must point to an included file");
        }
    }
}
