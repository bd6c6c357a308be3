//! Gives a node its own `/etc/hosts`, which `sed -i` can replace and which survives a restart.
//!
//! The engine mounts a new file on that path at each start. A node with systemd unmounts it, in
//! `debian/node-init`. Other nodes lack the right for that. So while such a node does not run, its
//! file is *parked*: the text is in [`PARKED`], and the path is a link, which diverts the mount.

use crate::cluster::inside::copy;
use crate::cluster::plan::labels;
use crate::engine::{Answer, ContainerSpec, Engine, ExecRequest, Labels};

/// Holds the text while the file is parked. `debian/node-init` has this path too.
const PARKED: &str = "/var/lib/node-hosts";
/// The target of the link.
const DIVERTED: &str = "/var/lib/node-hosts.engine";

/// Whether the toolkit must park the file of the node with these labels.
pub(super) fn needs_parking(node: &Labels) -> bool {
    node.contains_key(labels::HOST) && !node.contains_key(labels::OS)
}

/// Gives a node its first file, before its first start.
pub(super) async fn create(
    engine: &Engine,
    id: &str,
    spec: &ContainerSpec,
    text: &str,
) -> Answer<()> {
    let files = [PARKED, DIVERTED].map(|path| copy::entries(path, text.as_bytes(), 0o644));
    engine.upload(id, "/", &files.concat()).await?;

    if needs_parking(&spec.labels) {
        engine.link(id, "etc/hosts", DIVERTED).await?;
    }
    Ok(())
}

/// Parks the file of a running node. Its programs still find the same names.
pub(super) async fn park(engine: &Engine, id: &str) -> Answer<()> {
    let script = format!(
        "cat /etc/hosts >{PARKED} && cat {PARKED} >{DIVERTED} && ln -sf {DIVERTED} /etc/hosts"
    );
    run(engine, id, &script).await
}

/// Puts the parked file back, if there is one.
pub(super) async fn restore(engine: &Engine, id: &str) -> Answer<()> {
    let script =
        format!("[ -e {PARKED} ] && {{ mv -f {PARKED} /etc/hosts || cat {PARKED} >/etc/hosts; }}");
    run(engine, id, &script).await
}

/// Ignores the exit code: a foreign image may lack the programs, and then keeps the engine's file.
async fn run(engine: &Engine, id: &str, script: &str) -> Answer<()> {
    let argv = vec!["/bin/sh".to_owned(), "-c".to_owned(), format!("umask 022; {script}")];
    engine.exec(id, ExecRequest { argv, env: Vec::new() }).await.map(drop)
}
