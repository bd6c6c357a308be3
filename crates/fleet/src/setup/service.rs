//! Installs `quorate.service` on this machine, gives it the settings of a cluster, and takes them
//! back.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use super::settings::Settings;
use crate::CommandError;
use crate::progress::Waiting;
use quorate_agent::installation::service::{
    SETTINGS, UNIT, delete_settings, property, reload, systemctl,
};
use quorate_agent::installation::{GRAPH, PROGRAM, STATE, put};
use quorate_agent::own_service::fallback;
use quorate_cluster::runtime::etcd::process::THIS_PROGRAM;

/// Waits for an earlier `init` or `join`. One may run on after its ssh connection has ended.
pub(crate) async fn lock(limit: Duration) -> Result<File, CommandError> {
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
    let Ok(bytes) = fs::read(path) else { return Ok(None) };
    let Ok(text) = quorate_base::text::decode(&bytes) else { return Ok(None) };
    Ok(content_of_graph(&text).map(|content| format!("{path} {content}")))
}

/// Says what a graph file has, unless it has nothing that a deploy would replace.
fn content_of_graph(text: &str) -> Option<&'static str> {
    if text.lines().all(declares_nothing) {
        return None;
    }
    if quorate_site::expand::is_site(text) {
        return Some("has a site");
    }
    match quorate_site::yaml::parse(text).0 {
        None => Some("has text that is no valid graph"),
        Some(program) if !program.resources.is_empty() => Some("has resources"),
        Some(program) if !program.collect.is_empty() => Some("has collect rules"),
        Some(_) => None,
    }
}

/// Whether a line may be left in an emptied file. The agent's parser rejects most such files.
fn declares_nothing(line: &str) -> bool {
    let is_empty = |value: &str| ["", "{}", "[]", "~", "null"].contains(&value.trim());
    let line = line.split('#').next().unwrap_or_default();
    match line.split_once(':') {
        Some(("language" | "graph", _)) => true,
        Some((_, value)) => is_empty(value),
        None => is_empty(line.trim_start_matches("---").trim_start_matches("...")),
    }
}

/// Whether the agent runs a graph file with resources, or has done so in its cluster.
pub(crate) async fn keeps_graph() -> Result<bool, CommandError> {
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
        put(UNIT, include_bytes!("../../../../packaging/quorate.service"), 0o644)?;
    }
    let (path, first_content) = GRAPH;
    // Outside a cluster, the service runs this file again, and would not start with a blank one.
    let is_blank = fs::read(path).is_ok_and(|bytes| bytes.trim_ascii().is_empty());
    if is_blank || !Path::new(path).exists() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emptied_graph_file_is_no_obstacle() {
        let site = "language: 3\ngraph: site\nresources:\n  file: []\nroles: # none\n";
        for text in ["", "\n", " \r\n", "# a: b\n", "---\n", "--- {}\n...\n", site, GRAPH.1] {
            assert_eq!(content_of_graph(text), None, "{text:?}");
        }
    }

    #[test]
    fn content_of_a_graph_file_is_named() {
        for (text, content) in [
            ("graph: g\nresources:\n  noop:\n  - name: a\n", "has resources"),
            ("language: 3\ngraph: g\nroles:\n- web\n", "has a site"),
            ("graph: g\nresources: [\n", "has text that is no valid graph"),
        ] {
            assert_eq!(content_of_graph(text), Some(content), "{text:?}");
        }
    }
}
