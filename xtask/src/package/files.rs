//! The files of a package, laid out as on the machine that installs it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::finish;
use lab::{image, paths};

/// The files to copy into the package, as (path in the repository, path in the package).
const COPIED: [(&str, &str); 7] = [
    ("packaging/quorate.service", "usr/lib/systemd/system/quorate.service"),
    ("packaging/site.yaml", "etc/quorate/site.yaml"),
    ("packaging/default", "etc/default/quorate"),
    ("packaging/site.yaml", "usr/share/doc/quorate/examples/site.yaml"),
    ("packaging/default", "usr/share/doc/quorate/examples/default"),
    ("LICENSE-MIT", "usr/share/doc/quorate/LICENSE-MIT"),
    ("LICENSE-APACHE", "usr/share/doc/quorate/LICENSE-APACHE"),
];

/// Shells, and where they look for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/quorate"),
    ("zsh", "usr/share/zsh/vendor-completions/_quorate"),
    ("fish", "usr/share/fish/vendor_completions.d/quorate.fish"),
];

const MANUAL: &str = "usr/share/man/man1";

/// Writes all files of the package into `tree`. Runs the agent to generate the completions and
/// manual pages.
pub(super) fn collect(agent: &Path, tree: &Path) -> anyhow::Result<()> {
    let program = tree.join("usr/bin/quorate");
    let bytes = fs::read(agent).with_context(|| agent.display().to_string())?;
    put(&program, &image::cut(bytes), 0o755)?;
    for (source, place) in COPIED {
        let source = paths::root().join(source);
        let bytes = fs::read(&source).with_context(|| source.display().to_string())?;
        put(&tree.join(place), &bytes, 0o644)?;
    }
    for (shell, place) in COMPLETIONS {
        let mut command = Command::new(&program);
        command.args(["completions", shell]);
        put(&tree.join(place), finish(command)?.as_bytes(), 0o644)?;
    }
    manual(&program, &tree.join(MANUAL))
}

/// Writes the manual pages. Debian requires them to be compressed without a time stamp.
fn manual(program: &Path, folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder)?;
    let mut command = Command::new(program);
    command.arg("man").arg(folder);
    finish(command)?;
    let mut gzip = Command::new("gzip");
    gzip.args(["-9", "--no-name"]);
    for page in fs::read_dir(folder)? {
        let page = page?.path();
        fs::set_permissions(&page, fs::Permissions::from_mode(0o644))?;
        gzip.arg(page);
    }
    finish(gzip).map(drop)
}

/// Gives mode 0755 to `tree` and to all directories below it, whatever the umask is.
pub(super) fn open_directories(tree: &Path) -> std::io::Result<()> {
    fs::set_permissions(tree, fs::Permissions::from_mode(0o755))?;
    for entry in fs::read_dir(tree)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            open_directories(&entry.path())?;
        }
    }
    Ok(())
}

/// Writes a file with exactly this mode, and creates its directory.
pub(super) fn put(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let failed = || format!("cannot write {}", path.display());
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).with_context(failed)?;
    }
    fs::write(path, bytes).with_context(failed)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).with_context(failed)
}
