//! `quorate.service` on this machine: installs it, gives it the settings of a cluster, and takes
//! them back.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tokio::process::Command;

use crate::agent::own_service::fallback;
use crate::fleet::CommandError;
use crate::fleet::ask::plain;
use crate::fleet::progress::say;
use crate::installation::PROGRAM;
use quorate_base::state_file::{Survives, write};
use quorate_cluster::runtime::etcd::process::{self, Found, THIS_PROGRAM};

const UNIT: &str = "/usr/lib/systemd/system/quorate.service";
const SETTINGS: &str = "/etc/systemd/system/quorate.service.d/cluster.conf";
const GRAPH: &str = "/etc/quorate/site.yaml";

/// Runs a program, and returns its output. Ctrl-C does not reach it.
async fn run(words: &[&str]) -> Result<String, CommandError> {
    let what = format!("run `{}`", words.join(" "));
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).process_group(0).stdin(std::process::Stdio::null());
    let output = command.output().await.map_err(CommandError::of(&what))?;
    if !output.status.success() {
        let lines = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " / ");
        return Err(CommandError::of(what)(plain(&lines)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(super) async fn systemctl(verb: &str) -> Result<String, CommandError> {
    run(&["systemctl", verb, "quorate.service"]).await
}

async fn property(name: &str) -> Result<String, CommandError> {
    run(&["systemctl", "show", "--value", "--property", name, "quorate.service"]).await
}

async fn reload() -> Result<(), CommandError> {
    run(&["systemctl", "daemon-reload"]).await.map(drop)
}

fn put(path: &str, bytes: &[u8], mode: u32) -> Result<(), CommandError> {
    let file = Path::new(path);
    (file.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| write(file, bytes, Survives::PowerFailure))
        .and_then(|()| fs::set_permissions(file, fs::Permissions::from_mode(mode)))
        .map_err(CommandError::of(format!("write {path}")))
}

/// Says why the service has a graph of its own, if it has one.
pub(super) async fn own_graph() -> Result<Option<String>, CommandError> {
    reload().await?;
    let files = format!("{} {}", property("FragmentPath").await?, property("DropInPaths").await?);
    let sets_command = |path: &&str| {
        let text = fs::read_to_string(path).unwrap_or_default();
        text.lines().any(|line| line.trim_start().starts_with("ExecStart="))
    };
    let is_foreign = |path: &&str| *path != SETTINGS && !UNIT.ends_with(path);
    if let Some(file) = files.split_whitespace().filter(is_foreign).find(sets_command) {
        return Ok(Some(format!("{file} sets the command of the service")));
    }
    let Ok(text) = fs::read_to_string(GRAPH) else { return Ok(None) };
    let program =
        quorate_site::yaml::parse(&text).0.filter(|_| !quorate_site::expand::is_site(&text));
    let is_empty =
        program.is_some_and(|program| program.resources.is_empty() && program.collect.is_empty());
    Ok((!is_empty).then(|| format!("{GRAPH} has resources")))
}

/// Installs this program and its unit, as far as they are missing.
pub(super) async fn install() -> Result<(), CommandError> {
    if !Path::new(PROGRAM).exists() {
        put(
            PROGRAM,
            &fs::read(THIS_PROGRAM).map_err(CommandError::of("read this program"))?,
            0o755,
        )?;
    }
    if property("FragmentPath").await?.is_empty() {
        put(UNIT, include_bytes!("../../../packaging/quorate.service"), 0o644)?;
    }
    if !Path::new(GRAPH).exists() {
        put(GRAPH, include_bytes!("../../../packaging/site.yaml"), 0o644)?;
    }
    reload().await
}

/// Installs etcd with a `pkg` resource, unless it is there.
pub(super) async fn install_etcd() -> Result<(), CommandError> {
    if let Found::Program(_) = process::find(None, true).await? {
        return Ok(());
    }
    say("installing", "etcd");
    // The package would start its own etcd on the same ports.
    run(&["systemctl", "mask", "etcd.service"]).await?;
    let name = if Path::new("/etc/debian_version").exists() { "etcd-server" } else { "etcd" };
    let graph =
        format!("{{graph: etcd, resources: {{pkg: [{{name: {name}, state: installed}}]}}}}");
    let script = "echo \"$1\" | QUORATE_LOG=error \"$0\" run --tmp-prefix -t 0 yaml - 2>&1 || true";
    let log =
        run(&["sh", "-c", script, &format!("/proc/{}/exe", std::process::id()), &graph]).await?;
    let Found::Nothing(why) = process::find(None, true).await? else { return Ok(()) };
    run(&["systemctl", "unmask", "etcd.service"]).await?;
    let why = plain(log.lines().next().unwrap_or(&why));
    Err(CommandError::failed(format!(
        "cannot install etcd: {why}; install it, or join with --no-server"
    )))
}

/// Writes the settings. The values must need no quotes.
pub(super) async fn configure(
    variables: &[(&str, String)],
    keep_graph: bool,
) -> Result<(), CommandError> {
    let mut text =
        "# Written by quorate. Values in /etc/default/quorate win.\n[Service]\n".to_owned();
    text.extend(
        variables.iter().map(|(name, value)| format!("Environment=QUORATE_{name}={value}\n")),
    );
    if !keep_graph {
        text += &format!("ExecStart=\nExecStart={PROGRAM} run empty\n");
    }
    put(SETTINGS, text.as_bytes(), 0o644)?;
    // A failure of these settings must show, and the caller takes them back itself.
    drop(fs::remove_file(Path::new("/var/lib/quorate").join(fallback::FILE)));
    reload().await
}

/// The last words of an agent that has ended.
pub(super) async fn last_error() -> CommandError {
    drop(run(&["journalctl", "--sync"]).await);
    let line = run(&["journalctl", "-q", "-t", "quorate", "--since=-1min", "-ocat", "-n1"]).await;
    CommandError::failed(match line.ok().filter(|line| !line.is_empty()) {
        Some(line) => plain(line.trim_start_matches("error: ")),
        None => "the agent does not start; see `journalctl --unit quorate`".to_owned(),
    })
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

    /// Expects a stopped service.
    pub(super) async fn restore(self) -> Result<(), CommandError> {
        drop(systemctl("reset-failed").await);
        if !self.was_enabled {
            drop(systemctl("disable").await);
        }
        drop(fs::remove_file(SETTINGS));
        drop(Path::new(SETTINGS).parent().map(fs::remove_dir));
        self.settings.iter().try_for_each(|settings| put(SETTINGS, settings, 0o644))?;
        reload().await?;
        if self.was_active {
            systemctl("start").await?;
        }
        Ok(())
    }
}
