//! Builds the small image with which `doctor` tries nodes. It has busybox, and the first process of
//! a Debian node with a stand-in for systemd.

use super::files::{self, Contents};
use super::layer::{Entries, Entry, with_parents};
use super::{Given, archive, fetch, sources};
use crate::engine::Engine;
use crate::project::{NODE_INIT, TRIAL_IMAGE, from_root};
use crate::ui::Ui;

/// The stand-in creates this file once it has done what systemd must be allowed to do.
pub(crate) const BOOTED: &str = "/run/booted";

/// Loads the image, and returns its tag. Downloads busybox if it is missing.
pub(crate) async fn load(engine: &Engine, name: &str, ui: &Ui) -> anyhow::Result<String> {
    let arch = &engine.about().arch;
    let given = Given::from_environment();
    if sources::find(&given, arch)?.busybox.is_none() {
        fetch::programs(ui).await?;
    }
    let Some(busybox) = sources::find(&given, arch)?.busybox else {
        return Err(sources::missing_program("busybox", arch, "missing from the package"));
    };

    let systemd = format!(
        "#!/bin/sh -e
        mount -t tmpfs tmpfs /tmp
        cd /sys/fs/cgroup
        [ -e cgroup.controllers ] || cd systemd
        mkdir system.slice
        touch {BOOTED}
        exec sleep 2147483647"
    );
    let script = |text: &str| Entry::File(0o755, text.into());
    let boot = Entries::from([
        (from_root(NODE_INIT).to_owned(), script(include_str!("../../debian/node-init"))),
        ("var/lib/node-init.done".to_owned(), Entry::File(0o644, Vec::new())),
        ("sbin/init".to_owned(), script(&systemd)),
    ]);
    let base = files::programs(&[(&busybox, "bin/busybox")], arch)?;
    let contents = Contents { base, agent: with_parents(boot), inputs: Vec::new() };

    let tag = format!("{TRIAL_IMAGE}:{name}");
    engine.load_image(archive::pack(&contents, arch, name, std::slice::from_ref(&tag))?).await?;
    Ok(tag)
}
