//! Puts a program into an image, with the loader and the libraries that it needs.
//!
//! Each distribution keeps these files elsewhere, so the program's own loader is asked for them.
//!
//! Static linking would need a package that few machines have, and building in a container would
//! double the time of the first start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::elf::{self, Needs};
use super::layer::{Entries, Entry};
use crate::paths::Exit;

/// A downloaded program can have its loader and its libraries in a folder of this name beside it.
pub(super) const OWN: &str = "own-libraries";
/// Before version 2.34, glibc loads these libraries at run time to resolve names.
const LOOKUPS: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];

/// A program for the nodes.
pub(super) struct Program<'a> {
    path: &'a Path,
    arch: &'a str,
    pub(super) bytes: Vec<u8>,
    pub(super) needs: Needs,
}

impl<'a> Program<'a> {
    /// Fails if the file cannot be read, or is not built for Linux on `arch`.
    pub(super) fn read(path: &'a Path, arch: &'a str) -> anyhow::Result<Program<'a>> {
        let bytes = std::fs::read(path).map_err(|why| missing(path, why))?;
        let needs =
            elf::needs(path, &bytes, arch).map_err(|why| Exit::error(Exit::MISSING, why))?;
        Ok(Program { path, arch, bytes, needs })
    }

    /// The folder [`OWN`], if the program has one.
    pub(super) fn own_libraries(&self) -> Option<PathBuf> {
        Some(self.path.with_file_name(OWN)).filter(|folder| folder.is_dir())
    }

    /// The files of the loader and of all libraries, by name. The loader's is [`elf::LOADER`].
    pub(super) fn libraries(&self) -> anyhow::Result<BTreeMap<String, PathBuf>> {
        let Some(loader) = &self.needs.loader else { return Ok(BTreeMap::new()) };
        let (loader, folders) = match self.own_libraries() {
            Some(own) => (own.join(loader.file_name().unwrap_or_default()), vec![own]),
            None => (loader.clone(), self.search_path(loader)),
        };
        let find = |name: &str| {
            let mut paths = folders.iter().map(|folder| folder.join(name));
            paths.find_map(|path| Some((Program::read(&path, self.arch).ok()?.needs, path.clone())))
        };
        let mut found = BTreeMap::from([(elf::LOADER.to_owned(), loader)]);
        let mut wanted = self.needs.libraries.clone();
        while let Some(name) = wanted.pop() {
            if found.contains_key(&name) {
                continue;
            }
            let Some((needs, path)) = find(&name) else {
                let text = format!(
                    "{} needs the library {name}, which is not on this machine. Install it, or \
                     use a statically linked program.",
                    self.path.display()
                );
                return Err(Exit::error(Exit::MISSING, text));
            };
            if name == "libc.so.6" && !needs.glibc.iter().any(|version| version == "2.34") {
                wanted.extend(LOOKUPS.into_iter().filter(|it| find(it).is_some()).map(Into::into));
            }
            wanted.extend(needs.libraries);
            found.insert(name, path);
        }
        Ok(found)
    }

    /// The folders in which the loader finds the libraries. The usual folders follow, because a
    /// loader for another architecture cannot be asked.
    fn search_path(&self, loader: &Path) -> Vec<PathBuf> {
        let program = Path::new(".").join(self.path);
        let answer = Command::new(loader).arg("--list").arg(&program).output();
        let answer = answer.map(|output| output.stdout).unwrap_or_default();
        let origin = program.with_file_name("").display().to_string();
        let named = self.needs.folders.iter().map(|folder| folder.display().to_string());
        let mut folders = listed_folders(&String::from_utf8_lossy(&answer));
        folders.extend(named.map(|folder| folder.replace("$ORIGIN", &origin).into()));
        folders.extend(default_folders(loader, self.arch));
        folders
    }

    /// Adds the libraries to an image that has none of its own, and returns the program.
    pub(super) fn share_libraries(self, entries: &mut Entries) -> anyhow::Result<Vec<u8>> {
        let Some(loader) = &self.needs.loader else { return Ok(self.bytes) };
        // The image has no cache for the loader, and only the loader knows its default folders.
        let folders = default_folders(loader, self.arch);
        for (name, source) in self.libraries()? {
            let file = store(&source, "/usr/lib/machine", entries)?;
            let links = if name == elf::LOADER {
                vec![loader.clone()]
            } else {
                folders.iter().map(|folder| folder.join(&name)).collect()
            };
            entries.extend(links.iter().map(|link| (inside(link), Entry::Link(file.clone()))));
        }
        Ok(self.bytes)
    }

    /// Adds the libraries to `folder`, where no other program of the image looks for them. Returns
    /// a copy of the program that looks there.
    pub(super) fn bundle_libraries(
        self,
        folder: &str,
        entries: &mut Entries,
    ) -> anyhow::Result<Vec<u8>> {
        if self.needs.loader.is_none() {
            return Ok(self.bytes);
        }
        for (name, source) in self.libraries()? {
            let file = store(&source, folder, entries)?;
            entries.entry(inside(&Path::new(folder).join(name))).or_insert(Entry::Link(file));
        }
        let why = "cannot take its libraries along; use a statically linked program";
        elf::use_libraries_of(folder, self.bytes).ok_or_else(|| missing(self.path, why))
    }
}

/// Copies a file into `folder` of the image, once for all of its names. Returns its path there.
fn store(source: &Path, folder: &str, entries: &mut Entries) -> anyhow::Result<String> {
    let file = source.canonicalize().map_err(|why| missing(source, why))?;
    let place = Path::new(folder).join(file.file_name().unwrap_or_default());
    let bytes = std::fs::read(&file).map_err(|why| missing(source, why))?;
    entries.insert(inside(&place), Entry::File(0o755, bytes));
    Ok(place.display().to_string())
}

fn inside(path: &Path) -> String {
    path.display().to_string().trim_start_matches('/').to_owned()
}

fn missing(path: &Path, why: impl std::fmt::Display) -> anyhow::Error {
    Exit::error(Exit::MISSING, format!("{}: {why}", path.display()))
}

/// The folders in which some distribution's loader looks without a cache.
fn default_folders(loader: &Path, arch: &str) -> Vec<PathBuf> {
    let machine = if arch == "arm64" { "aarch64" } else { "x86_64" };
    let debian = format!("lib/{machine}-linux-gnu");
    let usual = [&debian, "lib64", "lib"].map(|name| [format!("/{name}"), format!("/usr/{name}")]);
    let own = loader.canonicalize().ok().and_then(|file| Some(file.parent()?.to_owned()));
    usual.into_iter().flatten().map(PathBuf::from).chain(own).collect()
}

/// Reads the folders from lines such as `libc.so.6 => /usr/lib/libc.so.6 (0x7f00)`.
fn listed_folders(answer: &str) -> Vec<PathBuf> {
    let folder = |line: &str| {
        let (path, _address) = line.split_once(" => ")?.1.rsplit_once(" (")?;
        Some(Path::new(path).parent()?.to_owned())
    };
    answer.lines().filter_map(folder).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_come_from_the_answer_of_the_loader() {
        let answer = "\tlinux-vdso.so.1 (0x1)\n\tliba.so => /opt/my (old) lib/liba.so (0x2)\n\
                      \tlibb.so => not found\n\tlibc.so.6 => /lib64/libc.so.6 (0x3)\n";
        assert_eq!(listed_folders(answer), ["/opt/my (old) lib", "/lib64"].map(PathBuf::from));
    }

    #[test]
    fn each_library_is_stored_once_and_linked_for_each_layout() {
        let path = std::env::current_exe().unwrap();
        let mut entries = Entries::new();
        Program::read(&path, crate::image::arch()).unwrap().share_libraries(&mut entries).unwrap();
        for entry in entries.values() {
            match entry {
                Entry::Link(to) => assert!(matches!(entries[&to[1..]], Entry::File(..)), "{to}"),
                file => assert_eq!(entries.values().filter(|other| *other == file).count(), 1),
            }
        }
        for folder in ["usr/lib", "lib64"] {
            assert!(entries.contains_key(&format!("{folder}/libc.so.6")), "{:?}", entries.keys());
        }
    }
}
