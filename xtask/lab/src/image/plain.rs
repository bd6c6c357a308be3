//! Prepares the agent, etcd and busybox for nodes that run as plain processes on this machine.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use sha2::{Digest, Sha256};

use super::{Given, Loaded, Prepared, agent, fetch, sources, stamp};
use crate::engine::{Engine, Labels};
use crate::paths::is_installed;
use crate::project;
use crate::project::LOCAL_IMAGE;
use crate::ui::Ui;

/// The file that caches the digest of the programs.
const KEY: &str = "plain.json";

/// Finds the programs, downloads or builds missing ones, and computes their digest. If no program
/// has changed, the stored digest is reused.
pub(super) async fn prepare(given: &Given, ui: &Ui) -> anyhow::Result<Prepared> {
    let mut given = given.clone();
    let etcd = super::etcd_of(&given, ui).await?;
    let mut found = sources::find(&given, fetch::arch())?;
    // Only the web servers of the first site need busybox, so the nodes also start without it.
    if found.busybox.is_none() && !is_installed("busybox") && fetch::programs(ui).await.is_ok() {
        found = sources::find(&given, fetch::arch())?;
    }
    let agent = match agent::fresh(&given) {
        Some(path) => path,
        None => {
            ui.line("agent", &format!("building: {}", agent::COMMAND));
            agent::build().await?
        }
    };
    given.etcd = Some(etcd);
    given.etcdctl = found.etcdctl;
    given.busybox = found.busybox;
    given.agent = Some(agent);
    let key = key(&given)?;
    Ok(Prepared { tag: format!("{LOCAL_IMAGE}:{key}"), key, given, archive: None, debian: None })
}

/// The digest of the programs. Reads them only if one of them has changed.
pub(super) fn key(given: &Given) -> anyhow::Result<String> {
    let seen: Vec<_> = programs(given).values().filter_map(|path| stamp::look(path)).collect();
    let known: Option<(Vec<stamp::Seen>, String)> = stamp::read(KEY);
    if let Some((_, key)) = known.filter(|(then, _)| *then == seen) {
        return Ok(key);
    }
    let key = digest(given)?;
    stamp::write(KEY, &(&seen, &key));
    Ok(key)
}

fn digest(given: &Given) -> anyhow::Result<String> {
    let mut digest = Sha256::new();
    for (name, path) in programs(given) {
        digest.update(name);
        digest.update(std::fs::read(&path).with_context(|| path.display().to_string())?);
    }
    Ok(hex::encode(&digest.finalize()[..6]))
}

/// Copies the programs into a folder. The folder serves as the image when
/// nodes run as plain processes.
pub(super) async fn ensure(engine: &Engine, image: &Prepared) -> anyhow::Result<Loaded> {
    let labels = Labels::from([(super::IMAGE_KEY.to_owned(), image.key.clone())]);
    engine.store_programs(&image.tag, labels, &programs(&image.given))?;
    let size = engine.image_size(&image.tag).await?.unwrap_or_default();
    Ok(Loaded { size, fresh: true })
}

fn programs(given: &Given) -> BTreeMap<&'static str, PathBuf> {
    let all = [
        (project::AGENT, &given.agent),
        ("etcd", &given.etcd),
        ("etcdctl", &given.etcdctl),
        ("busybox", &given.busybox),
    ];
    all.into_iter().filter_map(|(name, path)| Some((name, path.clone()?))).collect()
}
