//! `cluster deploy`: copies a directory to a running node, and runs `quorate deploy` there. The
//! node's agent already has access to the store, so this machine needs no published ports or
//! certificates.

use std::path::Path;
use std::process::ExitCode;

use super::command;
use super::command::Output;
use crate::cluster::args::Global;
use crate::cluster::nodes::graph_source;
use crate::cluster::plan::cuts::{self, Cut};
use crate::cluster::plan::{labels, names};
use crate::cluster::status::{View, look};
use crate::cluster::{find, harmless, lock, web_page};
use crate::engine::{Engine, FileEntry, NO_LIMIT, State};
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::project::{CONFIGURATION, FIRST_GRAPH, SITE_FILE};
use crate::ui::Ui;

/// Git's metadata directory, which `quorate deploy` ignores.
const GIT: &str = ".git";
/// Maximum size of a directory that is copied to a node. `quorate deploy` itself accepts only
/// 16 MiB. A directory between 16 and 64 MiB is still copied, so that the user sees the error from
/// `quorate deploy`. That error lists the largest files.
const BYTES_MAX: u64 = 64 << 20;
/// The kinds of resources that need apt, systemd, `useradd` or Ruby, which small nodes lack.
const DEBIAN_KINDS: [&str; 7] = ["pkg", "repository", "svc", "cron", "user", "group", "puppet"];

/// A directory that has been read into memory, to be copied to a node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Sent {
    /// The last part of the directory's path. `quorate deploy` shows this name.
    name: String,
    /// The files in the directory. Each path starts with `name`.
    files: Vec<FileEntry>,
}

impl Sent {
    /// Reads a directory, or a single file.
    ///
    /// # Errors
    /// Fails on a symbolic link, a special file or an unreadable entry. Also fails if the total
    /// size is too large.
    fn read(path: &Path) -> anyhow::Result<Sent> {
        let wrong = |path: &Path, why: &dyn std::fmt::Display| {
            Exit::error(Exit::FAILED, format!("cannot deploy {}: {why}", path.display()))
        };
        let full = std::fs::canonicalize(path).map_err(|why| wrong(path, &why))?;
        let name = full.file_name().map(|name| name.to_string_lossy().into_owned());
        let name = name.unwrap_or_else(|| "root".to_owned());
        let (mut files, mut bytes_all) = (Vec::new(), 0);
        let mut pending = vec![(full.clone(), name.clone())];
        while let Some((path, target)) = pending.pop() {
            let data = std::fs::symlink_metadata(&path).map_err(|why| wrong(&path, &why))?;
            if data.is_dir() {
                files.push(FileEntry { path: format!("{target}/"), bytes: vec![], mode: 0o755 });
                for entry in std::fs::read_dir(&path).map_err(|why| wrong(&path, &why))? {
                    let entry = entry.map_err(|why| wrong(&path, &why))?;
                    let own = entry.file_name().to_string_lossy().into_owned();
                    if own != GIT || path != full {
                        pending.push((entry.path(), format!("{target}/{own}")));
                    }
                }
                continue;
            }
            if !data.is_file() {
                return Err(wrong(&path, &"it is a link or a special file; replace it by a file"));
            }
            bytes_all += data.len();
            if bytes_all > BYTES_MAX {
                return Err(wrong(&full, &"it is too large; a deploy holds at most 16 MiB"));
            }
            use std::os::unix::fs::PermissionsExt as _;
            let bytes = std::fs::read(&path).map_err(|why| wrong(&path, &why))?;
            let mode = data.permissions().mode() & 0o777;
            files.push(FileEntry { path: target, bytes, mode });
        }
        // Sort by path, so that each directory comes before its files.
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Sent { name, files })
    }

    /// Like [`Sent::read`], but also fails if the nodes of this engine must not apply the files.
    pub(crate) fn read_for(engine: &Engine, path: &Path) -> anyhow::Result<Sent> {
        let sent = Sent::read(path)?;
        harmless::check(engine, &format!("a deploy of {}", path.display()), sent.is_example())?;
        Ok(sent)
    }

    /// Whether this is the first site, or a reader's copy of it.
    fn is_first_site(&self) -> bool {
        let site_file = format!("{}/{SITE_FILE}", self.name);
        let mut files = self.files.iter().filter(|it| it.path == site_file || it.path == self.name);
        files.any(|file| harmless::graph_name(&file.bytes) == Some(FIRST_GRAPH))
    }

    /// Whether each graph file that a node could choose belongs to a harmless example.
    fn is_example(&self) -> bool {
        let is_graph_file = |file: &&FileEntry| match file.path.split_once('/') {
            None | Some((_, SITE_FILE)) => true,
            Some((_, name)) => name.strip_suffix(".yaml").and_then(names::number).is_some(),
        };
        let graph_files = Vec::from_iter(self.files.iter().filter(is_graph_file));
        !graph_files.is_empty() && graph_files.iter().all(|file| harmless::is_example(&file.bytes))
    }
}

/// `cluster deploy`: copies a directory to a running node and runs `quorate deploy` there. Prints
/// that command's output, and returns its exit code.
///
/// # Errors
/// Fails if no node is running, or if the directory cannot be copied.
pub(crate) async fn deploy(
    engine: &Engine,
    global: &Global,
    sent: &Sent,
    flags: &[String],
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<ExitCode> {
    let ours = find::cluster(engine, &global.name).await?;
    // A node that is cut off may have no quorum.
    let cuts = Vec::from_iter(cuts::recorded(&ours).into_iter().filter(|it| it.holds(lock::now())));
    let cut_count = |host: &str| {
        let is_own = |cut: &&Cut| [cut.node, cut.peer].map(Some).contains(&names::number(host));
        cuts.iter().filter(is_own).count()
    };
    let running = ours.nodes().into_iter().filter(|(_, node)| node.state == State::Running);
    let Some((host, node)) = running.min_by_key(|(host, _)| cut_count(host)) else {
        let start = format!("cargo xtask cluster{} start --all", names::flag(&global.name));
        return Err(Exit::error(
            Exit::CONFLICT,
            format!("no node is running; start the nodes: {start}"),
        ));
    };
    let own_files = graph_source::prefer_deploys(engine, &global.name, (stop, ui)).await?;
    let advice = graph_source::own_file_advice(&global.name, &own_files);
    if own_files.len() == ours.nodes().len() {
        return Err(Exit::error(Exit::FAILED, advice));
    }

    let is_first_site = sent.is_first_site();
    if !is_first_site {
        web_page::serve(engine, &ours, false).await?;
    }

    stop.hold();
    let phase = ui.phase("deploy", 0);
    phase.say(&format!("from {host}"));
    let folder = create(engine, &node.id).await?;
    let done = stop.race(run(engine, &node.id, (sent, &folder), arguments(sent, flags, global)));
    let done = done.await;
    if done.is_err() {
        // Ignore errors of the cleanup, so that the user sees the original error.
        drop(command::end(engine, &node.id).await);
    }
    let remove = ["rm", "-rf", &folder].map(str::to_owned);
    let removed =
        command::program_in_open_shell(engine, &node.id, &remove, engine.step_limit()).await;
    drop(phase);
    stop.release();
    let output = done?;
    if output.exit != 0 && has_only_own_files(engine, &node.id).await {
        let up = format!("cargo xtask cluster{} up --recreate --deploy", names::flag(&global.name));
        let text = format!(
            "all nodes run a graph file of their own, so none would apply a deploy; replace the \
             cluster with one that takes deploys: {up} DIR"
        );
        return Err(Exit::error(u8::try_from(output.exit).unwrap_or(Exit::FAILED), text));
    }
    output.lines.iter().for_each(|line| println!("{line}"));
    if !own_files.is_empty() {
        ui.line("note", &advice);
    }
    for advice in View::new(&global.name, &ours, lock::now()).fault_advice() {
        ui.line("note", &advice);
    }
    if is_first_site {
        web_page::serve(engine, &ours, true).await?;
    }
    if output.exit == 0
        && let Some(link) = web_page::link(&ours).await
    {
        ui.line("open", &link);
    }
    if output.exit != 0 && output.lines.iter().any(|line| line.contains("`quorate ")) {
        let exec = format!("cargo xtask cluster{} exec {host} --", names::flag(&global.name));
        ui.line("note", &format!("to run a command of quorate on a node, put `{exec}` before it"));
    }
    let is_small = !engine.is_local() && labels::get(&node.labels, labels::OS) != "debian";
    if output.exit != 0
        && is_small
        && let Some(kind) = output.lines.iter().find_map(|line| failed_debian_kind(line))
    {
        let name = names::flag(&global.name);
        eprintln!(
            "note: `{kind}` needs nodes with Debian, but these have only BusyBox. Run one of:\n  \
             cargo xtask cluster{name} up --recreate --os debian --deploy DIR\n  \
             cargo xtask dev DIR --allow-systemd"
        );
    }
    removed?;
    Ok(ExitCode::from(u8::try_from(output.exit).unwrap_or(Exit::FAILED)))
}

/// The kind that needs Debian, if a line of `quorate deploy` reports `KIND[NAME] failed` for one.
fn failed_debian_kind(line: &str) -> Option<&str> {
    let failures = line.match_indices("] failed");
    let mut kinds =
        failures.filter_map(|(end, _)| line[..end].rsplit_once('[')?.0.rsplit([' ', '"']).next());
    kinds.find(|kind| DEBIAN_KINDS.contains(kind))
}

/// Whether no host of the cluster follows deploys.
async fn has_only_own_files(engine: &Engine, id: &str) -> bool {
    let states = look::host_states(engine, id).await;
    !states.is_empty() && states.values().all(|state| state == "own-file")
}

/// Creates an empty directory in a node, and returns its path.
async fn create(engine: &Engine, id: &str) -> anyhow::Result<String> {
    // Do not use `/tmp`, because nodes that run as plain processes all share one `/tmp`. Each node
    // has its own configuration directory, so create the new directory there.
    let words = ["mktemp", "-d", &format!("{CONFIGURATION}/deploy.XXXXXX")].map(str::to_owned);
    let output = command::program_in_open_shell(engine, id, &words, engine.step_limit()).await?;
    match (output.exit, output.lines.as_slice()) {
        (0, [folder]) => Ok(folder.clone()),
        _ => Err(Exit::error(Exit::FAILED, output.lines.join("; "))),
    }
}

async fn run(
    engine: &Engine,
    id: &str,
    (sent, folder): (&Sent, &str),
    arguments: Vec<String>,
) -> anyhow::Result<Output> {
    engine.upload_in_open_shell(id, folder, &sent.files).await?;
    // The nodes hold no data of value, so no change needs consent.
    let script = ["sh", "-c", "cd \"$0\" && exec quorate deploy --confirm all \"$@\"", folder];
    let words: Vec<String> = script.into_iter().map(str::to_owned).chain(arguments).collect();
    // The command has its own `--wait`.
    Ok(command::program_in_open_shell(engine, id, &words, NO_LIMIT).await?)
}

/// The arguments of `quorate deploy`. The path starts with `./`, so that a directory named
/// `status`, for example, is not mistaken for a subcommand.
fn arguments(sent: &Sent, flags: &[String], global: &Global) -> Vec<String> {
    let json = global.json && !flags.iter().any(|flag| flag == "--json");
    let path = format!("./{}", sent.name);
    let flags = flags.iter().cloned().chain(json.then(|| "--json".to_owned()));
    std::iter::once(path).chain(flags).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_failures_of_system_kinds_ask_for_debian() {
        for (line, kind) in [
            ("h1 h2  pkg[nginx] failed: this host has neither apt nor dnf", Some("pkg")),
            ("h1  svc[nginx] failed: this host does not run systemd", Some("svc")),
            (r#"[{"text":"file[/a] failed"},{"text":"user[ann] failed"}]"#, Some("user")),
            ("h1  file[/etc/group] failed: it comes before svc[a]", None),
        ] {
            assert_eq!(failed_debian_kind(line), kind, "{line}");
        }
    }

    #[test]
    fn directory_is_sent_without_that_of_git() {
        let home = tempfile::tempdir().unwrap();
        let site = home.path().join("site");
        for folder in [".git", "files"] {
            fs::create_dir_all(site.join(folder)).unwrap();
        }
        for file in [".git/config", "site.yaml", "files/motd"] {
            fs::write(site.join(file), file).unwrap();
        }
        let sent = Sent::read(&site).unwrap();
        let paths: Vec<&str> = sent.files.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(paths, ["site/", "site/files/", "site/files/motd", "site/site.yaml"]);
        let one = Sent::read(&site.join("site.yaml")).unwrap();
        assert_eq!((one.name.as_str(), one.files.len()), ("site.yaml", 1));
    }

    #[test]
    fn graph_file_of_one_host_makes_an_example_foreign() {
        let site = tempfile::tempdir().unwrap();
        let is_example_with = |name: &str, text: &str| {
            fs::write(site.path().join(name), text).unwrap();
            Sent::read(site.path()).unwrap().is_example()
        };
        assert!(!is_example_with("vars.yaml", "greeting: Hi\n"));
        assert!(is_example_with("site.yaml", "graph: hello\n"));
        assert!(!is_example_with("h2.yaml", "graph: mine\n"));
    }

    #[test]
    fn link_or_large_file_is_rejected_by_name() {
        let home = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/passwd", home.path().join("users")).unwrap();
        let text = Sent::read(home.path()).unwrap_err().to_string();
        assert!(text.contains("users: it is a link"), "{text}");
        fs::remove_file(home.path().join("users")).unwrap();
        fs::File::create(home.path().join("image")).unwrap().set_len(BYTES_MAX + 1).unwrap();
        let text = Sent::read(home.path()).unwrap_err().to_string();
        assert!(text.ends_with("a deploy holds at most 16 MiB"), "{text}");
    }
}
