//! Installs `quorate.service` on this machine, gives it the settings of a cluster, and takes them
//! back.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use super::settings::Settings;
use crate::agent::own_service::fallback;
use crate::fleet::CommandError;
use crate::fleet::progress::Waiting;
use crate::installation::service::{SETTINGS, UNIT, delete_settings, property, reload, systemctl};
use crate::installation::{GRAPH, PROGRAM, STATE, put};
use quorate_cluster::runtime::etcd::process::THIS_PROGRAM;

/// Waits for an earlier `init` or `join`. One may run on after its ssh connection has ended.
pub(in crate::fleet) async fn lock(limit: Duration) -> Result<File, CommandError> {
    const LOCK: &str = "/run/quorate-setup.lock";
    let opened = File::options().append(true).create(true).mode(0o600).open(LOCK);
    let file = opened.map_err(CommandError::of(format!("open {LOCK}")))?;
    let mut waiting = Waiting::new(limit);
    while file.try_lock().is_err() {
        let why = "another `quorate init` or `quorate join` runs on this host";
        if !waiting.again(why).await {
            return Err(CommandError::failed(why));
        }
    }
    Ok(file)
}

/// Says why the service has a graph of its own, if it has one.
pub(super) async fn own_graph() -> Result<Option<String>, CommandError> {
    let files = format!("{} {}", property("FragmentPath").await?, property("DropInPaths").await?);
    let sets_command = |path: &&str| {
        let text = fs::read_to_string(path).unwrap_or_default();
        text.lines().any(|line| line.trim_start().starts_with("ExecStart="))
    };
    let is_foreign = |path: &&str| *path != SETTINGS && !UNIT.ends_with(path);
    if let Some(file) = files.split_whitespace().filter(is_foreign).find(sets_command) {
        return Ok(Some(format!("{file} sets the command of the service")));
    }
    let (path, _) = GRAPH;
    let Ok(text) = fs::read_to_string(path) else { return Ok(None) };
    let program =
        quorate_site::yaml::parse(&text).0.filter(|_| !quorate_site::expand::is_site(&text));
    let is_empty =
        program.is_some_and(|program| program.resources.is_empty() && program.collect.is_empty());
    Ok((!is_empty).then(|| format!("{path} has resources")))
}

/// Whether the agent runs a graph file with resources, or has done so in its cluster.
pub(in crate::fleet) async fn keeps_graph() -> Result<bool, CommandError> {
    let saved = saved();
    if saved == Settings::default() {
        return Ok(own_graph().await?.is_some());
    }
    Ok(!saved.follows)
}

/// Installs this program and its unit, as far as they are missing.
pub(super) async fn install() -> Result<(), CommandError> {
    if !Path::new(PROGRAM).exists() {
        let program = fs::read(THIS_PROGRAM).map_err(CommandError::of("read this program"))?;
        put(PROGRAM, &program, 0o755)?;
    }
    if property("FragmentPath").await?.is_empty() {
        put(UNIT, include_bytes!("../../../packaging/quorate.service"), 0o644)?;
    }
    let (path, first_content) = GRAPH;
    if !Path::new(path).exists() {
        put(path, first_content.as_bytes(), 0o644)?;
    }
    Ok(reload().await?)
}

/// The settings that an earlier `init` or `join` has written.
pub(super) fn saved() -> Settings {
    Settings::parse(&fs::read_to_string(SETTINGS).unwrap_or_default())
}

pub(super) async fn configure(settings: &Settings) -> Result<(), CommandError> {
    put(SETTINGS, settings.render().as_bytes(), 0o644)?;
    // A failure of these settings must show, and the caller takes them back itself.
    drop(fs::remove_file(Path::new(STATE).join(fallback::FILE)));
    Ok(reload().await?)
}

/// The service before a change.
pub(super) struct Before {
    settings: Option<Vec<u8>>,
    was_active: bool,
    was_enabled: bool,
}

impl Before {
    pub(super) async fn read() -> Before {
        Before {
            settings: fs::read(SETTINGS).ok(),
            was_active: systemctl("is-active").await.is_ok(),
            was_enabled: systemctl("is-enabled").await.is_ok(),
        }
    }

    /// Expects a stopped service. A start may fail, if that is why the user has come.
    pub(super) async fn restore(self) -> Result<(), CommandError> {
        drop(systemctl("reset-failed").await);
        if !self.was_enabled {
            drop(systemctl("disable").await);
        }
        delete_settings();
        self.settings.iter().try_for_each(|settings| put(SETTINGS, settings, 0o644))?;
        reload().await?;
        if self.was_active {
            drop(systemctl("start").await);
        }
        Ok(())
    }
}
