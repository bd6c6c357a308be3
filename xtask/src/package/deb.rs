//! Writes the Debian package with `dpkg-deb`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::files::{open_directories, put};
use super::finish;
use lab::{image, paths};

/// Files that an administrator edits; an upgrade keeps the edits.
const CONFIGURATION: &str = "/etc/default/quorate\n/etc/quorate/site.yaml\n";
/// The scripts that Debian runs when it installs, upgrades or removes the package.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Whether this machine can make the package.
pub(super) fn possible() -> bool {
    Command::new("dpkg-deb").arg("--version").output().is_ok_and(|output| output.status.success())
}

/// What the control file says about a package.
pub(super) struct Package {
    pub(super) name: &'static str,
    /// The packages that it needs, besides the C libraries.
    pub(super) depends: &'static str,
    /// The remaining fields.
    pub(super) fields: &'static str,
}

/// The package lists etcd under `Suggests`, not `Depends`, because installing Debian's etcd starts
/// a service that occupies the cluster's ports. Only a machine that decrypts the secrets of a site
/// needs `age`.
pub(super) const AGENT: Package = Package {
    name: "quorate",
    depends: "init-system-helpers",
    fields: "Suggests: etcd-server, age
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
    let c_library = image::c_library(&fs::read(program)?)
        .with_context(|| format!("cannot find out which glibc version {name} needs"))?;
    let arch = image::arch();
    let fields = fields(package, version, arch, &c_library, size(tree)?);
    put(&tree.join("DEBIAN/control"), fields.as_bytes(), 0o644)?;
    let copyright = format!(
        "Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: quorate

Files: *
Copyright: the authors of quorate
License: MIT or Apache-2.0
 The texts are in /usr/share/doc/{name}/LICENSE-MIT and LICENSE-APACHE.
"
    );
    put(&tree.join(format!("usr/share/doc/{name}/copyright")), copyright.as_bytes(), 0o644)?;
    open_directories(tree)?;
    let path = folder.join(format!("{name}_{version}_{arch}.deb"));
    let mut command = Command::new("dpkg-deb");
    command.args(["--build", "--root-owner-group"]).arg(tree).arg(&path);
    finish(command)?;
    Ok(path)
}

/// Returns the text of the package's `DEBIAN/control` file.
fn fields(package: &Package, version: &str, arch: &str, c_library: &str, kibibytes: u64) -> String {
    let Package { name, depends, fields } = package;
    format!(
        "Package: {name}
Version: {version}
Architecture: {arch}
Maintainer: the authors of quorate <quorate@localhost>
Installed-Size: {kibibytes}
Depends: libc6 (>= {c_library}), libgcc-s1, {depends}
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

    use super::*;

    #[test]
    fn directories_are_readable_whatever_the_umask_was() {
        if !possible() {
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
        let text = fields(&AGENT, "0.1.0+7", "amd64", "2.34", 100);
        assert!(text.contains("\nDepends: libc6 (>= 2.34), "), "{text}");
        for line in text.lines() {
            let field = line.split_once(": ").is_some_and(|(name, _)| !name.contains(' '));
            assert!(field || line.starts_with(' '), "{line}");
        }
        assert!(text.ends_with('\n'));
    }
}
