//! `quorate deploy` sends a directory with graph files to the hosts. This is called a deploy. A
//! host applies the deploy only if it is configured to follow deploys. The subcommands show,
//! preview and roll back deploys.

mod advice;
mod console;
mod forecast;
mod get;
mod held;
mod live;
mod name_list;
mod outcome;
mod plan;
mod progress;
mod rollback;
pub(super) mod show;
mod steps;
mod submit;
mod undone;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;

pub(super) use self::plan::Plan;
use super::agents::Which;
use super::flags::{self, Flag, Shared as _};
use crate::cli::connection::Connection;
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::diag::nearest;
use quorate_base::ident::{HostName, counted};
use quorate_base::stderr::tell;
use quorate_exchange::deploys::progress::{HostState, KnownHost};
use quorate_exchange::deploys::{DeployRecord, Deploys, Directory};
use quorate_fleet::connection::{Connected, block_on};
use quorate_fleet::deploy::source::{self, Source};
use quorate_fleet::deploy::{NOTHING_DEPLOYED, failed, names, until_interrupted};
use quorate_fleet::known::{Known, read_deploys};
use quorate_fleet::plan::check::{Checked, host_named};
use quorate_fleet::rollout::steps::Step;
use quorate_fleet::rollout::{self, RolloutSettings};
use quorate_fleet::select::patterns;
use quorate_fleet::{CommandError, EXIT_HOSTS};

const DEFAULT_WAIT: Duration = Duration::from_mins(1);

const EXAMPLES: &str = "\
Examples:
  quorate deploy                          deploy this directory to all hosts
  quorate deploy --dry-run                show what would change on each host
  quorate deploy --on h1 site/            deploy to h1 only
  quorate deploy --on role=web site/      deploy to the hosts with this label
  quorate deploy --on group:web site/     deploy to a group of the site
  quorate deploy --age-identity key site/ deploy a site with secrets
  quorate deploy --steps 1,10%,all site/  deploy in steps; roll back on failure
  quorate deploy --steps db2,db1,all site/
                                          deploy to the hosts in this order
  quorate deploy --steps 1,all --healthy-for 1m site/
                                          watch each step for one minute
  quorate deploy status                   show which host runs which deploy
  quorate deploy rollback                 return to the previous deploy
  quorate deploy ./status                 deploy a directory named `status`

A host receives deploys if its agent runs as `quorate run empty`, as it does after `quorate host \
add`. Each host applies site.yaml, unless the directory contains a file that is named after the \
host, such as web1.yaml. Anyone who can deploy has root access to all of these hosts.

Resources can refer to other files of the directory by a relative path in `source`, `template`, \
`fragments`, `input`, `inputs` or `script`. To leave files out of the deploy, list them in \
`.quorateignore`, which has the syntax of `.gitignore`. A deploy records which files are \
executable or private, but no other permissions and no empty directories. A symbolic link is \
stored as a copy of its target, which must be inside the site.

The command does not wait for offline hosts. However, a host that has only just lost power or its \
network still appears to be online, so the command waits for that host and then exits with code 6.

Some keys of the JSON output:
  undocmds:           the undo commands that would run
  harms[].effect:     `stops-service`, `removes-package`, `restores-access`,
                      `restores-sudo-rule`, `restores-ssh-setting`,
                      `restores-release`, `restores-original`, `reverts-commit`
                      or `undoes`
  collectors[].state: `failed`, `busy` or `held` if a collecting host makes the
                      step fail; otherwise `applied`, `held-as-expected`,
                      `failed-before`, `offline` or `paused`";

const EXIT_CODES: &str = "\
Exit codes:
  0    the deploy is done on the selected online hosts, or --wait is 0
  1    nothing was deployed
  2    invalid command line
  6    the deploy was stored, but it has failed, is blocked until a person acts,
       or had no verdict within --wait
  130  interrupted";

/// The exit codes of the subcommands that only read from the store.
const READ_EXIT_CODES: &str = "\
Exit codes:
  0    the command succeeded, even if some hosts have problems
  1    the command failed
  2    invalid command line
  130  interrupted";

const STATUS_HELP: &str = "\
Examples:
  quorate deploy status          show the current state of each host
  quorate deploy status --check  fail if a host is behind, offline or unhealthy

JSON output:
  v:      version of the format (currently 1)
  newest: the number (`id`) and details (`record`) of the newest deploy
  verdict: `done`, `failed`, `blocked` or `unfinished`, for the newest deploy
  unfinished_deploy: present while a deploy has steps left, with the keys
          `deploy`, `step` (the current one) and `steps` (the total)
  unfinished_rollback: present while a rollback has steps left, with the keys
          `deploy`, `hosts` (those that wait) and `command` (to finish it)
  hosts:  one entry for each host, with the keys `host`, `state` and `text`,
          and `problem` if the host has a problem that `state` does not show.
          `paused` is null or describes the pause, and `drift` counts the
          resources left unrepaired by a pause or `noop`. An offline host
          may have `last_seen`, in seconds since 1970

Values of `state`:
  converged: the host has applied its deploy without failures
  busy:      the host is still fetching or applying its deploy
  failed:    the host has applied its deploy, but some resources have failed
  rejected:  the host did not accept the deploy; `text` gives the reason
  offline:   the host's agent is not connected to the store
  kept:      the host runs a deploy that is no longer in the store
  silent:    the host has not reported its state yet
  own-file:  the host runs its own graph file
  too-old:   the host keeps its deploy until `quorate host upgrade`

Exit codes:
  0    success
  1    the command failed
  2    invalid command line
  6    --check found a problem
  130  interrupted";

/// Arguments of `deploy`.
#[derive(clap::Args)]
#[command(
    after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"),
    args_conflicts_with_subcommands = true
)]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// The directory to deploy, or a single graph file [default: the current directory]
    #[arg(value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    #[command(flatten)]
    submit: Submit,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    connection: Connection,
}

/// The options of a new deploy.
#[derive(clap::Args)]
struct Submit {
    /// Deploy only to these hosts
    #[arg(shared = Flag::On)]
    on: Vec<String>,
    /// Only show what the deploy would change on each host, as `quorate plan` does
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    /// With --dry-run: also show the changed lines
    #[arg(long, requires = "dry_run")]
    diff: bool,
    /// Deploy in steps, such as `1,10%,all`, and roll back if a host fails
    ///
    /// A number says how many hosts have the deploy after that step, so `1,3` deploys to one host,
    /// and then to two more. Only hosts that are online and would change are counted. Hosts that
    /// gain a service come first, and those that lose one come last. If the last step contains a
    /// change that no host has tried yet, the command adds an earlier step that tries this change.
    ///
    /// A value can also name hosts as in --on, such as `db2,db1,group:web`. The steps then keep
    /// this order, and a rollback reverses it. End the list with `all` to reach the other hosts.
    ///
    /// If a step changes resources that its hosts export, it also waits until other hosts have
    /// collected the changes. A paused host does not cause a rollback, and neither does an earlier
    /// failure that the deploy does not affect. Ctrl-C pauses the deploy. To continue, run the same
    /// command again.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    steps: Vec<Step>,
    /// Require the hosts to stay healthy for this long after each step, such as 30s or 5m
    ///
    /// The step fails as soon as a repeating health check (`probe`) becomes unhealthy, a service
    /// keeps crashing, a resource fails, or a host goes offline. Without --steps, the command
    /// reports the failure, but does not roll back. The time in --healthy-for does not count
    /// towards --wait.
    #[arg(long, value_name = "DURATION", value_parser = flags::seconds(1..=86_400))]
    healthy_for: Option<Duration>,
    /// Fail, and deploy nothing, if one of the selected hosts is offline
    #[arg(long)]
    require_online: bool,
    /// After applying the deploy, each host has this long to reach the cluster. A host that cannot
    /// do so returns to its previous deploy. The value 0 turns this check off [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = flags::seconds(0..))]
    return_after: Option<Duration>,
    /// Description of the deploy, shown by `quorate deploy list`
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,
    /// Deploy even if an earlier deploy of the same files was rolled back or rejected
    #[arg(long)]
    again: bool,
    /// Deploy only if the newest deploy still has this number, so that you do not overwrite someone
    /// else's changes. Use 0 if there are no deploys yet. Leave out this flag when you continue a
    /// paused deploy, because that deploy is now the newest one
    #[arg(long, value_name = "NUMBER")]
    after: Option<u64>,
    /// Deploy even if a resource uses an incomplete file, such as an empty Git submodule, a Git LFS
    /// pointer or a file with a merge conflict
    #[arg(long)]
    allow_incomplete: bool,
    /// Let each host undo up to this many resources that you have removed from the site. Without
    /// this flag, undoing more than 10 needs confirmation
    #[arg(long, value_name = "NUMBER")]
    allow_undo: Option<usize>,
    #[command(flatten)]
    approval: Approval,
    /// Decrypt the site's secrets with the private key in this file. The program `age` must be
    /// installed
    ///
    /// The command encrypts each secret again for the hosts that may read it. Your key is needed
    /// only if a secret has changed, or if an additional host may now read a secret.
    #[arg(long, env = "QUORATE_AGE_IDENTITY", value_name = "FILE")]
    age_identity: Option<PathBuf>,
    /// Encrypt the secrets for these hosts even though their keys have changed, for example because
    /// you reinstalled the hosts
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = HostName::parse)]
    accept_new_key: Vec<HostName>,
}

/// The flags for destructive changes.
#[derive(clap::Args)]
struct Approval {
    #[command(flatten)]
    consent: super::confirmation::Confirmation,
    /// Never prompt. This flag does not confirm destructive changes: if one needs confirmation, the
    /// command fails unless you pass --confirm
    #[arg(shared = Flag::Yes)]
    yes: bool,
}

#[derive(clap::Args)]
struct Output {
    /// How long to wait for the hosts. Without this flag, the longest `timeout` of their probes is
    /// added to the default [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = flags::seconds(0..))]
    wait: Option<Duration>,
    #[arg(shared = Flag::Json)]
    json: bool,
}

impl Output {
    fn wait(&self) -> Duration {
        self.wait.unwrap_or(DEFAULT_WAIT)
    }

    fn must_wait_if(&self, has_steps: bool) -> Result<(), CommandError> {
        if self.wait().is_zero() && has_steps { Err(outcome::steps_need_wait()) } else { Ok(()) }
    }

    fn settings(&self, steps: &[Step], connected: &Connected) -> RolloutSettings {
        RolloutSettings {
            by: connected.by.clone(),
            steps: steps.to_vec(),
            wait: self.wait(),
            waits_for_probes: self.wait.is_none(),
            quiet_time: progress::quiet_time(),
        }
    }

    /// Prints a line of progress, unless the output is JSON.
    fn progress(&self, text: impl std::fmt::Display) {
        if !self.json {
            tell(text);
        }
    }
}

#[derive(Subcommand)]
enum Verb {
    /// Show which deploy each host runs
    #[command(after_help = STATUS_HELP)]
    Status {
        /// Exit with code 6 if a host is offline, has not applied its deploy yet, or is unhealthy
        /// according to `quorate status`. The exit code is also 6 while a deploy or rollback has
        /// steps left
        #[arg(long)]
        check: bool,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// List the stored deploys, and the hosts on which they failed
    #[command(after_help = format!("Examples:\n  quorate deploy list\n\n{READ_EXIT_CODES}"))]
    List {
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Write the files of a deploy to a new directory
    #[command(after_help = format!(
        "Examples:\n  quorate deploy get 1 old/  save deploy 1 in the directory old/\n\n\
         {READ_EXIT_CODES}"
    ))]
    Get {
        /// The number of the deploy
        #[arg(value_name = "NUMBER")]
        id: u64,
        /// The directory to create
        directory: PathBuf,
        #[arg(shared = Flag::Json)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Return all hosts to an earlier deploy
    #[command(after_help = format!("{}\n\n{EXIT_CODES}", rollback::EXAMPLES))]
    Rollback {
        #[command(flatten)]
        options: rollback::Options,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        connection: Connection,
    },
}

/// Runs `quorate deploy`.
pub(super) fn run(args: Args) -> CommandResult {
    block_on(until_interrupted(answer(args)))
}

/// Runs `quorate plan`.
pub(super) fn run_plan(plan: Plan) -> CommandResult {
    block_on(until_interrupted(async move { plan.run().await }))
}

/// The numbers of all deploys, for shell completion. The set is empty if the store does not answer.
pub(super) fn numbers(which: Which) -> BTreeSet<String> {
    let read = async {
        let store = Connection::here(which).open().await.ok()?.store;
        let deploys = read_deploys(&*store).await.ok()?;
        Some(deploys.iter().map(|(id, _)| id.to_string()).collect())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.ok().and_then(|runtime| runtime.block_on(read)).unwrap_or_default()
}

async fn answer(args: Args) -> CommandResult {
    let Args { verb, directory, submit, output, connection } = args;
    match verb {
        None => {
            let path = flags::site(directory.as_deref())?;
            source::must_exist(&path).map_err(|error| with_subcommand_hint(error, &path))?;
            if submit.dry_run {
                return Plan::of_deploy(directory, submit, &output, connection).run().await;
            }
            submit::run(&path, submit, &output, &connection.open().await?).await
        }
        Some(Verb::Status { check, json, connection }) => {
            let known = Known::read(&*connection.open().await?.store).await?;
            let is_healthy = known.states().values().all(HostState::is_healthy)
                && known.deploys.newest().is_none_or(|(_, it)| it.unfinished_step().is_none())
                && known.deploys.unfinished_rollback(&known.hosts).is_none();
            let fails = check && !is_healthy;
            Ok(Completed::text(show::status(&known, json)).with_code(if fails {
                EXIT_HOSTS
            } else {
                0
            }))
        }
        Some(Verb::List { json, connection }) => {
            let known = Known::read(&*connection.open().await?.store).await?;
            Ok(Completed::text(show::list(&known, json)))
        }
        Some(Verb::Get { id, directory, json, connection }) => {
            get::run(id, &directory, json, &connection.open().await?).await
        }
        Some(Verb::Rollback { options, output, connection }) => {
            rollback::run(&options, &output, &connection.open().await?).await
        }
    }
}

/// A missing directory may be a subcommand that is misspelt, or that follows a flag.
fn with_subcommand_hint(mut error: CommandError, path: &Path) -> CommandError {
    let deploy = Verb::augment_subcommands(clap::Command::new("deploy"));
    let verbs = deploy.get_subcommands().map(clap::Command::get_name);
    if let Some(verb) = path.to_str().and_then(|typed| nearest(typed, verbs)) {
        error.sentence += &format!("; did you mean `quorate deploy {verb}`? Its flags follow it");
        return error;
    }
    with_host_hint(error, path)
}

/// A missing directory may also be a host, as in `--on web1 web2`.
fn with_host_hint(mut error: CommandError, path: &Path) -> CommandError {
    if path.to_str().is_some_and(|word| !word.contains(['/', '.'])) {
        error.sentence += "; to select hosts, separate them with commas, as in `--on web1,web2`";
    }
    error
}

/// Checks the values of `--on`, and returns the patterns for the deploy's record. `None` means all
/// hosts, including those that join later.
///
/// `LABEL=VALUE` becomes the names of the hosts that have this label now. So a later change of a
/// label does not move a host to another deploy.
fn chosen(
    on: &[String],
    source: &Source,
    known: &Known,
) -> Result<Option<Vec<String>>, CommandError> {
    let follows = known.hosts.iter().filter(|(_, host)| host.follows());
    let hosts: Vec<HostName> = follows.map(|(name, _)| name.clone()).collect();
    // A script that deploys to a host with the name `all` must not reach the others.
    let means_all = |word: &String| word == "all" && hosts.iter().all(|it| it.as_str() != word);
    let named = Vec::from_iter(on.iter().filter(|word| !means_all(word)).cloned());
    let patterns = patterns(
        ("--on", &named),
        (&hosts, "host that follows deploys"),
        Some(&source.directory),
        known,
    )?;
    let is_for_all = on.is_empty() || on.iter().any(means_all);
    let on = if is_for_all { None } else { Some(patterns) };
    refuse_old_agents(on.as_deref(), &hosts, known)?;
    Ok(on)
}

/// Fails if the patterns `on` select an online host whose agent is of an earlier generation.
fn refuse_old_agents(
    on: Option<&[String]>,
    hosts: &[HostName],
    known: &Known,
) -> Result<(), CommandError> {
    let targets = DeployRecord { on: on.map(<[_]>::to_vec), ..DeployRecord::new("", 0, 0, "", 0) };
    let behind = hosts.iter().filter(|host| known.hosts[*host].is_behind() && targets.is_for(host));
    let (online, offline): (Vec<HostName>, Vec<HostName>) =
        behind.cloned().partition(|host| known.hosts[host].online);

    if !online.is_empty() {
        return Err(failed(format!(
            "the agent on {} is too old for a deploy from this version; run `quorate host upgrade` \
             first, or select other hosts with --on",
            names(&online)
        )));
    }
    if !offline.is_empty() {
        tell(format_args!(
            "warning: the agent on {} is offline and too old; when it returns, it keeps its deploy \
             until you run `quorate host upgrade`\n",
            names(&offline)
        ));
    }
    Ok(())
}

/// Reads the files to deploy, and tells the user which ones are left out.
fn read_source(
    path: &Path,
    on: &[String],
    allow_incomplete: bool,
    known: &Known,
) -> Result<Source, CommandError> {
    let name = path.file_name().and_then(|name| name.to_str()).filter(|_| path.is_file());
    if let Some(host) = name.and_then(|name| host_named(name, known)).filter(|_| on.is_empty()) {
        return Err(failed(format!(
            "{} is named after the host {host}, but all hosts would run it; add `--on {host}`, or \
             `--on all`",
            source::shown_path(&path.display().to_string())
        )));
    }
    let mut notes = String::new();
    let source = source::read(path, known.hosts.keys(), allow_incomplete, &mut notes);
    tell(notes);
    source
}

/// Prepares a new deploy. Returns its number, and the list of all deploys with it added.
fn with_new(
    known: &Known,
    directory: &Directory,
    on: Option<Vec<String>>,
    by: &str,
) -> (u64, Deploys) {
    let record = rollout::record_of(directory, on, by);
    let (id, record) = rollout::next_deploy(record, &known.deploys, &known.hosts);
    (id, known.deploys.with([(id, record)]))
}

fn now_seconds() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs())
}

/// Rejects a deploy that no host would apply.
fn some_host_follows(known: &Known, connected: &Connected) -> Result<(), CommandError> {
    let follows = known.hosts.values().filter(|host| host.record.is_some()).any(KnownHost::follows);
    if follows || known.hosts.values().all(|host| host.record.is_none()) {
        return Ok(());
    }
    let start = connected.state_dir.as_deref().and_then(show::start_line);
    let start = start.unwrap_or_else(|| "quorate run … empty".to_owned());
    Err(failed(format!(
        "all hosts run a graph file of their own, so none would apply a deploy; to make a host \
         follow deploys, restart its agent like this: {start}"
    )))
}

/// If the files to deploy contain mistakes, this function prints all mistakes and fails. It also
/// fails if none of the target hosts has a graph file in the directory.
fn accept(checked: &Checked, directory: &Directory, json: bool) -> Result<(), CommandError> {
    if !checked.mistakes.is_empty() {
        let count = counted(checked.mistakes.len(), "error");
        if json {
            let document = serde_json::json!({"v": 1, "mistakes": checked.mistakes});
            drop(crate::cli::write_stdout(&show::document(&document)));
        } else {
            tell(&checked.report);
        }
        return Err(failed(format!("{count} in the directory{NOTHING_DEPLOYED}")));
    }
    if !checked.hosts.iter().any(|host| directory.graph_file(host).is_some()) {
        tell(&checked.warnings);
        return Err(failed(
            "the directory has no graph file for any target host; add site.yaml, or HOST.yaml for \
             one host",
        ));
    }
    Ok(())
}
