//! Writes the Debian package in the format of deb(5). This needs no tool of Debian, and every
//! version of dpkg can read the result.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::files::{open_directories, put};
use super::{finish, tar};
use lab::{image, paths};

/// Files that an administrator edits; an upgrade keeps the edits.
const CONFIGURATION: &str = "/etc/default/quorate\n/etc/quorate/site.yaml\n";
/// The scripts that Debian runs when it installs, upgrades or removes the package.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// What the control file says about a package.
pub(super) struct Package {
    pub(super) name: &'static str,
    /// The packages that it needs, besides the C libraries.
    pub(super) depends: &'static [&'static str],
    /// The remaining fields.
    pub(super) fields: &'static str,
}

/// Only a machine that decrypts the secrets of a site needs `age`.
pub(super) const AGENT: Package = Package {
    name: "quorate",
    depends: &["init-system-helpers"],
    fields: "Suggests: age
Section: admin
Priority: optional
Description: agent that keeps a host in the state described in a YAML file
 The agent applies a graph of resources (files, commands and others) and watches
 the result: a deleted or edited file is restored within a second.
 .
 Agents can form an etcd cluster by themselves and share resources: one host
 exports a file, and other hosts collect it.
",
};

/// Adds the control files for the agent's service and its configuration.
pub(super) fn add_service(tree: &Path) -> anyhow::Result<()> {
    put(&tree.join("DEBIAN/conffiles"), CONFIGURATION.as_bytes(), 0o644)?;
    for name in SCRIPTS {
        let script = fs::read(paths::root().join("packaging/deb").join(name))?;
        put(&tree.join("DEBIAN").join(name), &script, 0o755)?;
    }
    Ok(())
}

/// Builds the package for `program` from the files below `tree`, and returns its path.
pub(super) fn build(
    package: &Package,
    program: &Path,
    tree: &Path,
    version: &str,
    folder: &Path,
) -> anyhow::Result<PathBuf> {
    let name = package.name;
    let c_library = image::c_library(&fs::read(program)?);
    let arch = image::arch();
    let fields = fields(package, version, arch, c_library, size(tree)?);
    put(&tree.join("DEBIAN/control"), fields.as_bytes(), 0o644)?;
    let mut copyright = format!(
        "Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: quorate

Files: *
Copyright: the authors of quorate
License: MIT or Apache-2.0
 The texts are in /usr/share/doc/{name}/LICENSE-MIT and LICENSE-APACHE.
"
    );
    if tree.join("usr/lib/quorate/bundled").exists() {
        copyright += "
Files: usr/lib/quorate/bundled/*
Copyright: the authors of etcd and of its libraries
License: Apache-2.0 and others
 The notices and licences are in /usr/share/doc/quorate/etcd/.
";
    }
    put(&tree.join(format!("usr/share/doc/{name}/copyright")), copyright.as_bytes(), 0o644)?;
    open_directories(tree)?;
    let path = folder.join(format!("{name}_{version}_{arch}.deb"));
    fs::write(&path, archive(tree)?).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// Returns the package: an archive in the format of `ar`, with three members.
fn archive(tree: &Path) -> anyhow::Result<Vec<u8>> {
    let pack = |folder: &Path| {
        let file = tempfile::NamedTempFile::new()?;
        let mut command = tar();
        command.arg("--file").arg(file.path()).arg("--directory").arg(folder);
        command.args(["--exclude=./DEBIAN", "."]);
        finish(command)?;
        anyhow::Ok(fs::read(file.path())?)
    };
    let mut bytes = b"!<arch>\n".to_vec();
    for (name, content) in [
        ("debian-binary", b"2.0\n".to_vec()),
        ("control.tar.gz", pack(&tree.join("DEBIAN"))?),
        ("data.tar.gz", pack(tree)?),
    ] {
        // The fields after the name are time, owner, group, mode and size.
        let size = content.len();
        bytes.extend(format!("{name:16}{0:<12}{0:<6}{0:<6}100644  {size:<10}`\n", 0).bytes());
        bytes.extend(content);
        bytes.resize(bytes.len().next_multiple_of(2), b'\n');
    }
    Ok(bytes)
}

/// Returns the text of the package's `DEBIAN/control` file.
fn fields(
    package: &Package,
    version: &str,
    arch: &str,
    c_library: Option<u32>,
    kibibytes: u64,
) -> String {
    let Package { name, depends, fields } = package;
    let libraries = c_library.map(|minor| format!("libc6 (>= 2.{minor}), libgcc-s1"));
    let depends = [libraries.as_deref().as_slice(), depends].concat().join(", ");
    format!(
        "Package: {name}
Version: {version}
Architecture: {arch}
Maintainer: the authors of quorate <quorate@localhost>
Installed-Size: {kibibytes}
Depends: {depends}
{fields}"
    )
}

/// The total size of the files below `folder`, in KiB.
fn size(folder: &Path) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        bytes += match entry.file_type()?.is_dir() {
            true => size(&entry.path())? * 1024,
            false => entry.metadata()?.len().next_multiple_of(1024),
        };
    }
    Ok(bytes / 1024)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::DirBuilderExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs dpkg-deb"]
    fn directories_are_readable_whatever_the_umask_was() {
        if !paths::is_installed("dpkg-deb") {
            return lab::skip::unless_ci("one test needs dpkg-deb");
        }
        let work = tempfile::tempdir().unwrap();
        let tree = work.path().join("tree");
        for folder in ["DEBIAN", "usr/share/doc/quorate"] {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(tree.join(folder)).unwrap();
        }
        for file in CONFIGURATION.lines() {
            put(&tree.join(&file[1..]), b"", 0o644).unwrap();
        }
        let package = build(&AGENT, Path::new("/bin/sh"), &tree, "1", work.path()).unwrap();
        let mut list = Command::new("dpkg-deb");
        list.arg("--contents").arg(package);
        for line in finish(list).unwrap().lines() {
            assert!(line.starts_with("drwxr-xr-x") || line.starts_with("-rw-r--r--"), "{line}");
        }
    }

    #[test]
    fn control_file_has_only_fields_and_their_continued_lines() {
        let text = fields(&AGENT, "0.1.0+7", "amd64", Some(34), 100);
        assert!(text.contains("\nDepends: libc6 (>= 2.34), "), "{text}");
        for line in text.lines() {
            let field = line.split_once(": ").is_some_and(|(name, _)| !name.contains(' '));
            assert!(field || line.starts_with(' '), "{line}");
        }
        assert!(text.ends_with('\n'));
    }
}
