//! `quorate events` lists what has happened on hosts.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::remote::{self, Hosts};
use quorate_agent::api::socket;
use quorate_base::colour::{Palette, Tone};
use quorate_base::events::{Event, Listing, Selection, word};
use quorate_base::ident::{HostName, counted};
use quorate_base::stderr::tell;
use quorate_cluster::time;
use quorate_exchange::questions::{Feed, Query};
use quorate_fleet::ask::{Answers, NoAnswer, plain};
use quorate_fleet::subscription::Update;
use quorate_fleet::{CommandError, UNEXPECTED_ANSWER};

const HELP: &str = "\
Examples:
  quorate events                    list the events of this host
  quorate events --follow --on all  keep printing new events of all hosts
  quorate events --failed --on all  list the failures of all hosts
  quorate events --drift --since 1h --on role=web
                                    list changes made outside quorate

Times are in UTC. Each host keeps the last 1,000 events in each of five groups: failures, drift, \
other changes, jobs, and everything else. The events survive a restart of the agent.

With --json, each line is one event with these keys:
  n, at_ms: its number on that host, and its time in Unix milliseconds
  host:     the host; only with --on
  kind:     `resource`, `deploy`, `export`, `role`, `election`, `pause` or `job`
  action:   what has happened, such as `changed`, `would-change` or `failed`
  subject:  the resource, deploy number, export, role or etcd member
  text:     a description of the event
  cause:    why a resource ran: `start`, `deploy`, `edit`, `export`, `label`,
            `fact`, `refresh` or `drift`
  copy:     the number for `quorate copy`, if the old content was saved
  step:     the step of a deploy, and the number of its steps
  message:  the description of a stored deploy
A line with the key `missed` says how many events the host has already deleted.

Exit codes:
  0  all hosts have answered
  1  a host has not answered, or another error occurred
  2  invalid command line";

/// Arguments of `events`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// Keep printing new events until you press Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// List failed resources and deploys
    #[arg(long)]
    failed: bool,
    /// List drift: resources that were changed outside quorate
    #[arg(long)]
    drift: bool,
    /// List only events that are newer than this, such as 90s, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = flags::seconds(1..))]
    since: Option<Duration>,
    /// List only the events after the one with this number
    #[arg(long, value_name = "N")]
    after: Option<u64>,
    /// Print one line of JSON for each event
    #[arg(shared = Flag::Json)]
    json: bool,
    /// Also print the lines of `quorate status --json --watch`. Each status line follows the events
    /// that caused it
    #[arg(long, requires_all = ["follow", "json"], conflicts_with = "on")]
    with_status: bool,
    #[command(flatten)]
    hosts: Hosts,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let Args { after, failed, drift, .. } = *args;
    let selection = Selection { after, seconds: args.since.map(|it| it.as_secs()), failed, drift };
    if args.follow && !args.hosts.on.is_empty() {
        return follow_hosts(args, selection);
    }
    if args.follow {
        return follow(args, selection).map(Completed::text);
    }
    if args.hosts.on.is_empty() {
        let listing = args.hosts.ask_local(Query::Events(selection));
        return Ok(Completed::text(args.render(&[(None, listing?)])));
    }
    let answers = args.hosts.ask::<Listing>(&Query::Events(selection))?;
    let listings = answers.iter().filter_map(|(host, it)| Some((Some(host), it.clone().ok()?)));
    super::outcome::print_early(&args.render(&listings.collect::<Vec<_>>()))?;
    let silent = remote::unanswered(&answers);
    tell(&silent);
    Ok(Completed::default().failed_if(!silent.is_empty()))
}

/// Prints the events of other hosts, and says on standard error when a host falls silent.
fn follow_hosts(args: &Args, selection: Selection) -> CommandResult {
    let mut positions: BTreeMap<HostName, Position> = BTreeMap::new();
    let mut before = Answers::new();
    args.hosts.follow(Feed::Events(selection), &mut |Update { answers, mut hosts }| {
        let mut listings = Vec::new();
        for (host, answer) in &answers {
            let Ok(mut listing) = Listing::deserialize(answer) else {
                hosts.insert(host.clone(), Err(NoAnswer::Failed(UNEXPECTED_ANSWER.to_owned())));
                continue;
            };
            positions.entry(host.clone()).or_default().keep_new(&mut listing);
            listings.push((Some(host), listing));
        }
        // With all hosts, the column of their names keeps its width.
        listings.extend(hosts.keys().map(|host| (Some(host), Listing::default())));
        let text = args.render(&listings);

        let changed =
            hosts.iter().filter(|(host, now)| before.get(*host).unwrap_or(&Ok(())) != *now);
        tell(remote::lines(changed.map(|(host, state)| match state {
            Ok(()) => (host, "answers again".to_owned()),
            Err(why) => (host, why.describe().1),
        })));
        before = hosts;
        super::write_stdout(&text)
    })
}

/// How far the events of one host have been printed.
#[derive(Default)]
struct Position {
    n: u64,
    at_ms: u64,
}

impl Position {
    /// Drops the events that a host repeats after an interruption. The number alone cannot tell,
    /// because an agent that was killed, or has a full disk, uses numbers again.
    fn keep_new(&mut self, listing: &mut Listing) {
        listing.events.retain(|event| event.n > self.n || event.at_ms > self.at_ms);
        for event in &listing.events {
            self.n = event.n;
            self.at_ms = self.at_ms.max(event.at_ms);
        }
    }
}

/// Prints events until the agent stops. Ctrl-C simply ends the process.
fn follow(args: &Args, selection: Selection) -> Result<String, CommandError> {
    let folder = args.hosts.local()?;
    let failed = |why| CommandError::failed(super::agents::no_answer(&folder, &why));
    let mut stream = socket::connect(&folder).map_err(failed)?;
    let question = socket::events_question(selection, args.with_status);
    stream.write_all(question.as_bytes()).map_err(failed)?;
    for line in BufReader::new(stream).lines() {
        let line = line.map_err(failed)?;
        let Ok(value) = serde_json::from_str::<Value>(&line) else { break };
        if let Some(why) = value["error"].as_str() {
            return Err(CommandError::failed(plain(why)));
        }
        let text = match value.get("events").is_some().then(|| serde_json::from_value(value)) {
            Some(listing) => {
                args.render(&[(None, listing.map_err(|_| CommandError::unexpected())?)])
            }
            None => line + "\n",
        };
        if super::write_stdout(&text).is_err() {
            return Ok(String::new());
        }
    }
    Err(CommandError::failed("the agent has stopped"))
}

impl Args {
    /// Formats the events of all hosts in the order of their times.
    fn render(&self, listings: &[(Option<&HostName>, Listing)]) -> String {
        let width = listings.iter().flat_map(|(host, _)| *host).map(|it| it.as_str().len() + 2);
        let width = width.max().unwrap_or_default();
        let line = |host: Option<&HostName>, mut json: Value, time: String, text: String| {
            let name = host.map_or("", HostName::as_str);
            if !self.json {
                return format!("{time:23}  {name:width$}{text}\n");
            }
            host.iter().for_each(|_| json["host"] = name.into());
            format!("{json}\n")
        };
        let mut rows = Vec::new();
        for (host, Listing { events, missed, .. }) in listings {
            if *missed > 0 {
                let text = counted(usize::try_from(*missed).unwrap_or(usize::MAX), "event");
                let json = json!({"v": 1, "missed": missed});
                rows.push((0, line(*host, json, String::new(), format!("{text} missed"))));
            }
            // A clock may have been set back, but the events of one host keep their order.
            let mut latest = 0;
            for event in events {
                latest = event.at_ms.max(latest);
                rows.push((
                    latest,
                    line(*host, json!(event), moment(event.at_ms), sentence(event)),
                ));
            }
        }
        rows.sort_by_key(|(at_ms, _)| *at_ms);
        rows.into_iter().map(|(_, line)| line).collect()
    }
}

fn moment(at_ms: u64) -> String {
    format!("{}.{:03}", time::date(at_ms / 1000).trim_end_matches(" UTC"), at_ms % 1000)
}

fn sentence(event: &Event) -> String {
    let notes =
        event.cause.iter().map(word).chain(event.copy.map(|n| format!("old content in copy {n}")));
    let notes = notes.collect::<Vec<_>>().join(", ");
    let notes = if notes.is_empty() { notes } else { format!(" ({notes})") };
    let text = plain(&format!("{:8}  {}{notes}", word(&event.kind), event.text));
    if event.is_failure() {
        Palette::stdout().paint(Tone::Bad, text)
    } else if event.is_drift() {
        Palette::stdout().paint(Tone::Changed, text)
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_events_are_dropped_but_reused_numbers_are_not() {
        let mut position = Position::default();
        let mut new_times = |events: &[(u64, u64)]| -> Vec<u64> {
            let events = events.iter().map(|&(n, at_ms)| Event { n, at_ms, ..Event::default() });
            let mut listing = Listing { events: events.collect(), ..Listing::default() };
            position.keep_new(&mut listing);
            listing.events.iter().map(|event| event.at_ms).collect()
        };
        assert_eq!(new_times(&[(1, 10), (2, 20)]), [10, 20]);
        assert_eq!(new_times(&[(1, 10), (2, 20), (3, 15)]), [15]);
        assert_eq!(new_times(&[(1, 10), (2, 30)]), [30]);
    }
}
