//! The Debian package and the tarball of `quorate-book`, with the manual for authors.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use lab::paths;
use lab::ui::Ui;

use super::deb::{self, Package};
use super::files::put;
use super::{finish, tarball};

/// The engine is only suggested, because Docker has packages of several names.
const PACKAGE: Package = Package {
    name: "quorate-book",
    depends: &[],
    fields: "Recommends: mmdebstrap, uidmap, debian-archive-keyring
Suggests: docker.io | docker-ce | podman, chromium, git
Section: devel
Priority: optional
Description: tests the commands of a tutorial on several machines
 quorate-book runs the commands of a Markdown book in containers, compares their
 output with the text, and builds web pages. Between two commands, it can switch
 a node off or cut the network.
",
};

/// The program mostly waits for containers, so the best optimisation would only cost build time.
pub(super) const PROFILE: &str = "release";

/// Builds the program, and returns its path.
pub(super) fn optimised(ui: Ui) -> anyhow::Result<PathBuf> {
    ui.line("book", "building quorate-book; this takes about 4 minutes on 2 processors");
    let flags = ["--quiet", "--locked", "--profile", PROFILE, "--package", PACKAGE.name];
    lab::cargo::build(PACKAGE.name, &flags)
}

/// Writes both files into `folder`, and returns their paths as JSON.
pub(super) fn pack(
    program: &Path,
    version: &str,
    folder: &Path,
    ui: Ui,
) -> anyhow::Result<serde_json::Value> {
    fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let work = tempfile::tempdir().context("cannot make a temporary directory")?;
    let tree = work.path().join(format!("{}-{version}", PACKAGE.name));
    let installed = tree.join("usr/bin").join(PACKAGE.name);
    put(&installed, &fs::read(program).with_context(|| program.display().to_string())?, 0o755)?;
    let documents = tree.join("usr/share/doc").join(PACKAGE.name);
    for licence in ["LICENSE-MIT", "LICENSE-APACHE"] {
        put(&documents.join(licence), &fs::read(paths::root().join(licence))?, 0o644)?;
    }
    let mut build = Command::new(&installed);
    build.env("XDG_CACHE_HOME", work.path()).current_dir(paths::root().join("book/authors"));
    build.args(["build", "--out"]).arg(documents.join("manual"));
    finish(build)?;
    make_readable(&documents)?;
    let tarball = tarball(&tree, folder)?;
    ui.line("tarball", &tarball.display().to_string());
    let deb = deb::build(&PACKAGE, program, &tree, version, folder)?;
    ui.line("deb", &deb.display().to_string());
    ui.line("runs on", &super::systems::describe(lab::image::c_library(&fs::read(program)?)));
    Ok(serde_json::json!({"deb": deb, "tarball": tarball}))
}

/// Gives mode 0644 to each file below `folder`, whatever the umask is.
fn make_readable(folder: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            make_readable(&path)?;
        } else {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
        }
    }
    Ok(())
}
