//! `quorate retry`, `quorate pause` and `quorate resume` tell agents what to do.

use std::time::Duration;

use serde_json::json;

use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::remote::{self, Hosts};
use quorate_base::stderr::tell;
use quorate_exchange::questions::{DrainQuery, DrainState, Query};
use quorate_fleet::ask::{Answers, plain};
use quorate_fleet::connection::operator;

const EXIT_CODES: &str = "\
Exit codes:
  0  all hosts have accepted the command
  1  a host has not answered, or another error occurred
  2  invalid command line";

const RETRY: &str = "\
Examples:
  quorate retry              retry the failed resources of this host
  quorate retry --on 'web*'  retry those of other hosts
  quorate retry --all        also check all other resources again

The agent reloads its graph file, and runs each failed resource again, as it does on SIGHUP. The \
command does not wait for the results, so check them with `quorate status`.";

const PAUSE: &str = "\
Examples:
  quorate pause 30m --message 'trying a fix for nginx'
  quorate pause 2h --on db1
  quorate resume --on db1
  quorate pause 1h --drain --on web1

A paused agent still checks its resources and reports what differs from the site, but changes \
nothing. New deploys also wait until the pause ends. The pause continues even if the agent \
restarts. When the pause ends, the agent repairs the host, and saves a copy of each file that you \
have edited, unless it holds a secret or is larger than 1 MiB.";

/// The flags that the three commands share.
#[derive(clap::Args)]
pub(super) struct Common {
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    hosts: Hosts,
}

/// Arguments of `retry`.
#[derive(clap::Args)]
#[command(after_help = format!("{RETRY}\n\n{EXIT_CODES}"))]
pub(super) struct Retry {
    /// Also check and repair all other resources. An `exec` resource is included only if it has a
    /// condition such as `ifcmd`
    #[arg(long)]
    pub(super) all: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

/// Arguments of `resume`.
#[derive(clap::Args)]
#[command(after_help = format!("{PAUSE}\n\n{EXIT_CODES}"))]
pub(super) struct Resume {
    #[command(flatten)]
    pub(super) common: Common,
}

/// Arguments of `pause`.
#[derive(clap::Args)]
#[command(after_help = format!("{PAUSE}\n\n{EXIT_CODES}"))]
pub(super) struct Pause {
    /// How long to pause, such as 30m or 2h; at most 30d
    #[arg(value_name = "DURATION", value_parser = flags::seconds(1..=30 * flags::DAY_SECONDS))]
    time: Duration,
    /// The reason for the pause, which `quorate status` and `quorate deploy` show. Every host can
    /// read this text
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,
    /// Also take the host out of its load balancers. The agent withdraws the exports that depend on
    /// a health check (`while`), and waits until other hosts have stopped using them. The command
    /// fails if a host still uses one of these exports
    ///
    /// The exports stay withdrawn until the pause ends, even across a reboot. The drain begins only
    /// when each service has `min_up` other healthy hosts (see `quorate lock --help`), and the
    /// command waits for that.
    #[arg(long)]
    drain: bool,
    #[command(flatten)]
    common: Common,
}

/// Runs `pause`.
pub(super) fn pause(args: &Pause) -> CommandResult {
    let message = args.message.clone().filter(|text| !text.trim().is_empty());
    let seconds = args.time.as_secs();
    if !args.drain {
        return run(&args.common, Query::Pause { seconds, message, by: operator() });
    }
    let query = Query::PauseAndDrain { seconds, message, by: operator() };
    if args.common.hosts.on.is_empty() {
        drain_here(&args.common, query)
    } else {
        drain_hosts(&args.common, &query)
    }
}

fn drain_here(Common { json, hosts }: &Common, query: Query) -> CommandResult {
    let mut said: String = hosts.ask_local(query)?;
    let mut shown = String::new();
    let state = loop {
        match hosts.ask_local::<Option<DrainState>>(Query::Drain(DrainQuery::Maintenance))? {
            Some(state) if state.is_waiting() => show_new(plain(state.text()) + "\n", &mut shown),
            state => break state,
        }
    };

    let is_drained = add_result(state.as_ref(), &mut said);
    let text = if *json {
        json!({"v": 1, "said": said, "drained": is_drained}).to_string()
    } else {
        plain(&said)
    };
    Ok(Completed::text(text + "\n").failed_if(!is_drained))
}

fn drain_hosts(Common { json, hosts }: &Common, query: &Query) -> CommandResult {
    let mut answers = hosts.ask::<String>(query)?;
    let mut shown = String::new();
    let states = loop {
        let states = hosts.ask::<Option<DrainState>>(&Query::Drain(DrainQuery::Maintenance))?;
        let waits = remote::lines(states.iter().filter_map(|(host, state)| match state {
            Ok(Some(state)) if state.is_waiting() => Some((host, state.text().to_owned())),
            _ => None,
        }));
        if waits.is_empty() {
            break states;
        }
        show_new(waits, &mut shown);
    };

    let mut is_drained = true;
    for (host, answer) in &mut answers {
        let state = states.get(host).and_then(|state| state.as_ref().ok()?.as_ref());
        is_drained &= answer.as_mut().is_ok_and(|said| add_result(state, said));
    }
    let text = if *json {
        let hosts = remote::entries(&answers, "said");
        format!("{}\n", json!({"v": 1, "hosts": hosts, "drained": is_drained}))
    } else {
        sentences(&answers)
    };
    Ok(Completed::text(text).failed_if(!is_drained))
}

/// Returns whether the host is drained.
fn add_result(state: Option<&DrainState>, said: &mut String) -> bool {
    said.push_str("; ");
    said.push_str(
        state.map_or("the drain is not confirmed; see `quorate status`", DrainState::text),
    );
    matches!(state, Some(DrainState::Drained(_)))
}

fn show_new(progress: String, shown: &mut String) {
    if progress != *shown {
        tell(&progress);
        *shown = progress;
    }
}

fn sentences(answers: &Answers<String>) -> String {
    let texts = answers.iter().filter_map(|(host, said)| Some((host, said.clone().ok()?)));
    remote::lines(texts) + &remote::unanswered(answers)
}

/// Sends a query whose answer is a sentence, and prints the answers.
pub(super) fn run(Common { json, hosts }: &Common, query: Query) -> CommandResult {
    if hosts.on.is_empty() {
        let said: String = hosts.ask_local(query)?;
        if *json {
            return Completed::json(&json!({"v": 1, "said": said}));
        }
        return Ok(Completed::text(plain(&said) + "\n"));
    }
    let answers = hosts.ask::<String>(&query)?;
    let text = match json {
        true => format!("{}\n", json!({"v": 1, "hosts": remote::entries(&answers, "said")})),
        false => sentences(&answers),
    };
    Ok(Completed::text(text).failed_if(answers.values().any(Result::is_err)))
}
