//! The agent of `quorate apply`. It is standalone, and ends when it has converged. At the far end
//! of ssh, it reads its site from standard input.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::ask::plain;
use super::deploy::destructive_text;
use super::ssh::CACHE;
use super::summary::Summary;
use super::{CommandError, EXIT_INTERRUPTED};
use quorate_agent::api::{EXIT_FAILED, EXIT_PARTIAL, EXIT_TIME, socket};
use quorate_agent::{Asker, Input, Settings, Surroundings, installation};
use quorate_base::colour::{Palette, Tone};
use quorate_base::events::{Action, Listing, Selection};
use quorate_base::ident::{HostName, counted};
use quorate_base::stderr::tell;
use quorate_cluster::tls::Secret;
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::deploys::{Directory, SITE_FILE, marks_directory};
use quorate_exchange::questions::{Decision, Difference, Query, WaitingUndo};
use quorate_kinds::steps::UndoForecast;
use quorate_protocol::status::{Problem, Status};
use quorate_protocol::verdict::{ProblemKind, Purpose};

/// How often to look for the socket of the starting agent.
const LOOK: Duration = Duration::from_millis(20);

/// The first line of the input. The encoded directory follows.
#[derive(Serialize, Deserialize)]
struct Header {
    labels: BTreeMap<String, String>,
    /// The texts of the age files that this host may read.
    secrets: BTreeMap<String, Secret>,
    #[serde(flatten)]
    choices: Choices,
    bytes: u64,
}

/// The flags of `apply` that concern this run.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Choices {
    /// What to do with held undos.
    pub undos: Option<Decision>,
    /// Whether to show the lines that a dry run would change.
    pub diff: bool,
    /// The values of `--confirm`, one for each host.
    pub codes: Vec<String>,
}

/// Returns the input for [`run`].
pub fn input(
    directory: &Directory,
    labels: BTreeMap<String, String>,
    secrets: BTreeMap<String, Secret>,
    choices: Choices,
) -> Vec<u8> {
    let header = Header { labels, secrets, choices, bytes: directory.data().len() as u64 };
    [serde_json::json!(header).to_string().as_bytes(), b"\n", directory.data()].concat()
}

fn receive() -> io::Result<(Header, Directory)> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let header: Header = serde_json::from_str(&line).map_err(|_| io::ErrorKind::InvalidData)?;
    let mut data = Vec::new();
    io::stdin().take(header.bytes).read_to_end(&mut data)?;
    Ok((header, Directory::decode(data).map_err(io::Error::other)?))
}

fn unpack(directory: &Directory, root: &Path) -> io::Result<()> {
    drop(fs::remove_dir_all(root));
    for name in directory.paths() {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap_or(root))?;
        if marks_directory(name) {
            continue;
        }
        fs::write(&path, directory.read(name).unwrap_or_default())?;
        fs::set_permissions(path, fs::Permissions::from_mode(directory.mode(name)))?;
    }
    Ok(())
}

/// Applies the site, with the state directory that the service would have.
pub fn run(settings: Settings) -> Result<Summary, CommandError> {
    let (Header { labels, secrets, choices, .. }, directory) =
        receive().map_err(CommandError::of("receive the site"))?;
    installation::use_umask_of_service();
    std::env::set_current_dir("/").map_err(CommandError::of("enter /"))?;
    let mut state_dir = installation::state_dir(&settings.host);
    let lock = File::open(CACHE).map_err(CommandError::of(format!("open {CACHE}")))?;
    refuse_if_managed(&state_dir, &settings.host, lock.try_lock().is_err())?;
    // A dry run must not give the machine a name.
    let trial =
        tempfile::tempdir_in(CACHE).map_err(CommandError::of(format!("write to {CACHE}")))?;
    if settings.noop && installation::identity(&state_dir).is_none() {
        state_dir = trial.path().join("state");
    }
    let root = Path::new(CACHE).join("site");
    unpack(&directory, &root).map_err(CommandError::of("write the site"))?;
    let input = Input::Yaml(root.join(directory.graph_file(&settings.host).unwrap_or(SITE_FILE)));
    std::thread::spawn(|| {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        stop();
    });
    let ended = converge(Settings { input, labels, secrets, ..settings }, state_dir, choices);
    drop(fs::remove_dir_all(root));
    ended.map_err(|error| CommandError { code: error.code.max(1), ..error })
}

/// Applies a site to this machine. The paths in `settings` must be absolute.
pub fn run_here(settings: Settings, choices: Choices) -> Result<Summary, CommandError> {
    let around = Surroundings::read();
    let of_service = installation::state_dir(&settings.host);
    let mut state_dir = match &settings.prefix {
        Some(prefix) => prefix.clone(),
        None if around.root && installation::identity(&of_service).is_some() => of_service,
        None => around.state_dir(&settings.host),
    };
    refuse_if_managed(&state_dir, &settings.host, false)?;

    // A dry run must not give the machine a name.
    let trial = tempfile::tempdir().map_err(CommandError::of("create a temporary directory"))?;
    if settings.noop && installation::identity(&state_dir).is_none() {
        state_dir = trial.path().join("state");
    }

    installation::use_umask_of_service();
    std::env::set_current_dir("/").map_err(CommandError::of("enter /"))?;
    converge(settings, state_dir, choices).map_err(|error| match error.code {
        0 => CommandError { code: EXIT_INTERRUPTED, sentence: "interrupted".to_owned() },
        _ => error,
    })
}

/// Fails if a cluster or another agent is in charge of the host.
fn refuse_if_managed(
    state_dir: &Path,
    host: &HostName,
    is_locked: bool,
) -> Result<(), CommandError> {
    let why = match installation::identity(state_dir) {
        Some(identity) if identity.is_of_cluster() => {
            "this host is in a cluster; use `quorate deploy`".to_owned()
        }
        _ if is_locked || socket::connect(state_dir).is_ok() => {
            "an agent runs there; wait for it, or run `systemctl stop quorate`".to_owned()
        }
        Some(identity) if identity.required_name().is_some_and(|it| it != host.as_str()) => {
            format!("its state belongs to the host {0}; pass --hostname {0}", identity.hostname)
        }
        _ => return Ok(()),
    };
    Err(CommandError::refused(why))
}

/// Runs the agent until it has converged, and prints what it does. If a signal stops the agent
/// before that, the error has the code 0.
fn converge(
    settings: Settings,
    state_dir: PathBuf,
    Choices { undos, diff, mut codes }: Choices,
) -> Result<Summary, CommandError> {
    if undos == Some(Decision::Apply) {
        codes.push("all".to_owned());
    }
    let asker = Asker { codes, ..Asker::default() };
    let settings = Settings {
        prefix: Some(state_dir.clone()),
        follow: false,
        // Without an asker, the agent holds the undos, which can then be forgotten.
        asker: (undos != Some(Decision::Forget)).then(|| asker.clone()),
        ..settings
    };
    let host = settings.host.clone();
    let operator = Operator { asker: asker.clone(), host: host.clone(), undos };
    let (sender, result) = mpsc::channel();
    let start_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let noop = settings.noop;
    std::thread::spawn(move || {
        if let Ok(Some(mut summary)) = observe(&state_dir, start_ms, noop, &operator) {
            if diff {
                summary.lines = changed_lines(&state_dir);
                for line in &summary.lines {
                    tell(Palette::stderr().unified_line(&plain(line)) + "\n");
                }
            }
            drop(sender.send(summary));
            stop();
        }
    });

    let code = quorate_agent::run(settings);
    let harms = DestructiveChanges::of_host(&host, &asker.shown());
    if harms.need_consent() && !noop {
        tell(destructive_text::all_lines(&harms, Palette::stderr()));
        let text = format!(
            "failed: {}",
            destructive_text::refusal(destructive_text::NEEDS_CONSENT, &harms)
        );
        let confirm = Some(harms.code());
        return Ok(Summary { code: EXIT_FAILED, text, confirm, ..Summary::default() });
    }
    match result.try_recv() {
        _ if code == EXIT_TIME => Err(CommandError::late("not converged within --wait")),
        Ok(summary) => Ok(summary),
        Err(_) => Err(CommandError { code, sentence: "the agent has stopped early".into() }),
    }
}

/// Prints the undos of a dry run. Returns the resources that they would change.
fn show_undos(undos: &[UndoForecast], host: &HostName, summary: &mut Summary) -> Vec<String> {
    let mut changed = Vec::new();
    for UndoForecast { resource, plan, held, changes, .. } in undos {
        // Without a plan, this is the risk of a declared resource.
        let Some(plan) = plan else { continue };
        let text = match held {
            Some(why) => format!("{resource}: its undo would be held, because {why}"),
            None if *changes => {
                changed.push(resource.clone());
                format!("{resource} would be undone: {plan}")
            }
            None => format!("{resource} would not be undone: {plan}"),
        };
        tell(Palette::stderr().paint(Tone::Changed, plain(&text)) + "\n");
        summary.events.push(text);
    }

    let harms = DestructiveChanges::of_host(host, undos);
    tell(destructive_text::all_lines(&harms, Palette::stderr()));
    summary.confirm = harms.need_consent().then(|| harms.code());
    changed
}

/// What the files would lose and gain.
fn changed_lines(state_dir: &Path) -> Vec<String> {
    let reply = socket::ask_query(state_dir, Query::Lines).map_err(|why| why.to_string()).flatten();
    let differences = reply.and_then(|reply| {
        serde_json::from_value::<Vec<Difference>>(reply).map_err(|why| why.to_string())
    });
    match differences {
        Ok(differences) => differences.into_iter().flat_map(|it| it.lines).collect(),
        Err(why) => vec![format!("cannot compare the files: {why}")],
    }
}

/// Lets the running resources finish. A second signal would cancel them.
fn stop() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| kill(Pid::this(), Signal::SIGTERM).unwrap_or_default());
}

/// What the user has said in advance about the changes that the agent holds.
struct Operator {
    asker: Asker,
    host: HostName,
    undos: Option<Decision>,
}

impl Operator {
    /// Passes the user's decision on. Returns the lockouts that stay held, or `None` if the agent
    /// has more to do.
    fn decide(&self, state_dir: &Path) -> io::Result<Option<DestructiveChanges>> {
        let ask = |decision| match socket::ask_query(state_dir, Query::Undo(decision))? {
            Ok(list) => Ok::<_, io::Error>(Some(serde_json::from_value::<Vec<WaitingUndo>>(list)?)),
            Err(why) => {
                tell(plain(&why) + "\n");
                Ok(None)
            }
        };
        let Some(waiting) = ask(self.undos)? else {
            return Ok(Some(DestructiveChanges::default()));
        };
        let is_decided = |undo: &WaitingUndo| match self.undos {
            Some(Decision::Forget) => !undo.is_declared,
            decision => decision.is_some(),
        };
        // Without a hold in the list, the status was older than an earlier decision.
        if waiting.iter().any(is_decided) || waiting.iter().all(|undo| undo.held.is_none()) {
            return Ok(None);
        }

        let lockouts = waiting.into_iter().filter(|undo| undo.locks_out);
        let lockouts = DestructiveChanges::of_lockouts(
            lockouts.map(|undo| (self.host.clone(), undo.resource)),
        );
        let is_confirmed = self.asker.codes.contains(&lockouts.code());
        if is_confirmed && ask(Some(Decision::LockOut))?.is_some() {
            return Ok(None);
        }
        Ok(Some(lockouts))
    }
}

/// Prints the events of this run, until the agent has converged or ended.
fn observe(
    state_dir: &Path,
    start_ms: u128,
    noop: bool,
    operator: &Operator,
) -> io::Result<Option<Summary>> {
    let mut summary = Summary::default();
    let mut changed = BTreeSet::new();
    // Any answer shows that the agent's loop runs. The status of a large site would be expensive.
    let mut stream = loop {
        match socket::connect(state_dir) {
            Ok(stream) if socket::ask(state_dir, socket::Topic::Metrics).is_ok() => break stream,
            _ => std::thread::sleep(LOOK),
        }
    };
    stream.write_all(socket::events_question(Selection::default(), true).as_bytes())?;
    for line in BufReader::new(stream).lines() {
        let line = line?;
        let Listing { events, .. } = serde_json::from_str(&line)?;
        for event in events.into_iter().filter(|event| u128::from(event.at_ms) >= start_ms) {
            let tone = if event.is_failure() { Tone::Bad } else { Tone::Changed };
            tell(Palette::stderr().paint(tone, plain(&event.text)) + "\n");
            let change = if noop { Action::WouldChange } else { Action::Changed };
            if event.action == change || event.action == Action::Undone {
                changed.insert(event.subject);
            }
            summary.events.push(event.text);
        }
        let status = Status::parse(&line)?;
        if !status.converged {
            continue;
        }
        let held = status.held_undos.unwrap_or_default();
        let mut lockouts = DestructiveChanges::default();
        if held > 0 {
            let Some(remaining) = operator.decide(state_dir)? else { continue };
            lockouts = remaining;
        }

        let verdict = status.verdict();
        // The events have told about the resources already.
        for problem in &verdict.problems {
            // The summary says what to do about a hold, because `quorate undo` needs an agent.
            let is_told = problem.in_store() == Some(Problem::Resources)
                || (problem.kind == ProblemKind::UndoHeld && held > 0);
            if !is_told && !problem.text.is_empty() {
                tell(plain(&problem.text) + "\n");
            }
        }
        let purpose = if noop { Purpose::DryRun } else { Purpose::SingleRun };
        let failures =
            verdict.failures(purpose).filter(|problem| problem.kind != ProblemKind::UndoHeld);
        let failed: usize = failures.map(|problem| problem.count).sum();
        let good = status
            .resources
            .iter()
            .filter(|resource| !resource.border && !resource.is_failed_or_blocked());
        let unchanged = good.filter(|resource| !changed.contains(&resource.id)).count();
        if noop {
            changed.extend(show_undos(&operator.asker.shown(), &operator.host, &mut summary));
        }
        let verb = if noop { "would change" } else { "changed" };
        summary.text =
            format!("converged: {} {verb}, {unchanged} unchanged, {failed} failed", changed.len());
        if let Some(code) = &summary.confirm {
            summary.text += &format!("; the real run needs --confirm {code}");
        }
        if lockouts.need_consent() {
            tell(destructive_text::all_lines(&lockouts, Palette::stderr()));
            let advice = destructive_text::advice_for_lockouts(&lockouts);
            summary.text += &format!(", {} held; {advice}", counted(held, "change"));
            summary.confirm = Some(lockouts.code());
        } else if held > 0 {
            let next = "decide with --apply-undos or --forget-undos";
            summary.text += &format!(", {} held; {next}", counted(held, "undo"));
        }
        summary.code = if verdict.fails(purpose) { EXIT_PARTIAL } else { 0 };
        summary.changed = !noop && !changed.is_empty();
        return Ok(Some(summary));
    }
    Ok(None)
}
