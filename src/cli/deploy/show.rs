//! Prints deploys, host states, and planned changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::IsTerminal as _;
use std::path::Path;

use serde_json::{Value as Json, json};

use super::name_list::first_names;
use super::{forecast, now_seconds};
use crate::cli::confirmation;
use crate::cli::request::table;
pub(super) use quorate_agent::api::status;
use quorate_base::colour::{Palette, Tone};
use quorate_base::ident::{HostName, ResourceId, counted, shown, shown_up_to};
use quorate_base::stderr::tell;
use quorate_cluster::time;
pub(super) use quorate_exchange::deploys::progress;
use quorate_exchange::deploys::progress::{HostState, grouped};
use quorate_fleet::ask::plain;
use quorate_fleet::deploy::destructive_text;
use quorate_fleet::deploy::secrets::NewReaders;
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::Checked;
use quorate_fleet::plan::preview::{Difference, ResourceChange};
use quorate_fleet::rollout::steps::Step;
use quorate_fleet::rollout::verdict::{self, DeployVerdict};

/// The width of the first column.
const COLUMN: usize = 8;
/// Upload progress is shown only for deploys that are larger than this many bytes.
const LARGE: usize = 2 << 20;
/// How many failed hosts the list of deploys names.
const NAMED: usize = 3;
/// The maximum length of the last column in the list of deploys, in characters.
const MESSAGE_MAX: usize = 200;

const LEFT_IN_PLACE: &str = "\
to remove what is left, deploy it with `state: absent`; to restore it, deploy its old value
`quorate events --drift` names the copies of overwritten files\n";

pub(super) fn document(document: &Json) -> String {
    format!("{document}\n")
}

fn row(first: &str, rest: &str) -> String {
    format!("{first:COLUMN$}  {rest}\n")
}

/// Quotes a text for a shell, if it needs that.
pub(super) fn word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-,=+@:".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Shows how much of a large directory has been uploaded.
pub(super) fn progress(bytes: usize, all: usize) {
    if all > LARGE && std::io::stderr().is_terminal() {
        let mib = |bytes: usize| bytes.div_ceil(1 << 20);
        tell(format_args!("storing   {} of {} MiB\n", mib(bytes), mib(all)));
    }
}

/// Formats a text for each host. Hosts with the same text share a line.
pub(super) fn host_rows(texts: Vec<(String, String)>) -> String {
    grouped(texts).iter().map(|(hosts, text)| row(hosts, text)).collect()
}

pub(super) fn states(
    states: &BTreeMap<HostName, HostState>,
    newest: Option<u64>,
    palette: Palette,
) -> String {
    let rows = states.iter().map(|(host, it)| (host.to_string(), state_text(it, newest, palette)));
    host_rows(rows.collect())
}

fn state_text(state: &HostState, newest: Option<u64>, palette: Palette) -> String {
    let text = match state {
        HostState::Converged(None, problem) if newest.is_none() => {
            let but = problem.as_ref().map(|it| format!(", but {}", progress::describe(it)));
            format!("waiting for a deploy{}", but.unwrap_or_default())
        }
        state => state.text(newest),
    };
    let tone = if state.is_healthy() {
        Tone::Good
    } else if state.has_failed() || *state == HostState::Offline {
        Tone::Bad
    } else {
        Tone::Changed
    };
    palette.paint(tone, text)
}

pub(super) fn states_json(states: &BTreeMap<HostName, HostState>) -> Json {
    let one = |(host, state): (&HostName, &HostState)| {
        let text = state.text(None);
        let mut entry = json!({"host": host.as_str(), "state": state.word(), "text": text});
        if let HostState::Converged(_, Some(problem)) | HostState::OwnFile(Some(problem)) = state {
            entry["problem"] = json!(problem);
        }
        entry
    };
    states.iter().map(one).collect()
}

/// The line that ends a deploy. The lines of the hosts say enough about one that is done, or open.
pub(super) fn verdict_line(id: u64, verdict: DeployVerdict) -> String {
    let text = match verdict {
        DeployVerdict::Done | DeployVerdict::Unfinished => return String::new(),
        DeployVerdict::Blocked => "blocked; once you have acted, the hosts go on by themselves",
        DeployVerdict::Failed => "failed",
    };
    row(&format!("deploy {id}"), text)
}

/// The verdict on the newest deploy.
fn newest_verdict(known: &Known, states: &BTreeMap<HostName, HostState>) -> Option<DeployVerdict> {
    let (_, record) = known.deploys.newest()?;
    let selected = states.iter().filter(|(host, _)| record.is_for(host));
    let verdict = DeployVerdict::of(record, selected.map(|(_, state)| state), &known.hosts);
    if verdict == DeployVerdict::Done && record.unfinished_step().is_some() {
        return Some(DeployVerdict::Unfinished);
    }
    Some(verdict)
}

pub(super) fn status(known: &Known, json: bool) -> String {
    let mut states = known.states();
    let blocked = verdict::blocked_hosts(&states, &known.hosts);
    verdict::mark_blocked(&mut states, &blocked, &known.hosts);
    let verdict = newest_verdict(known, &states);
    let newest = known.deploys.newest();
    let unfinished = known.deploys.unfinished_rollback(&known.hosts);
    let waiting = known.deploys.waiting_hosts(&known.hosts);
    let waiting = Vec::from_iter(waiting.into_iter().map(HostName::as_str));
    let open_step = newest.and_then(|(id, record)| Some((id, record.unfinished_step()?)));
    if json {
        let newest = newest.map(|(id, record)| json!({"id": id, "record": record}));
        let mut hosts = states_json(&states);
        for (entry, (name, host)) in hosts.as_array_mut().into_iter().flatten().zip(&known.hosts) {
            if let Some(at) = known.last_seen.get(name) {
                entry["last_seen"] = json!(at);
            }
            entry["paused"] = json!(host.status().and_then(|status| status.paused.as_ref()));
            entry["drift"] = json!(host.status().map_or(0, |status| status.drift));
        }
        let mut status = json!({"v": 1, "newest": newest, "verdict": verdict, "hosts": hosts});
        if let Some(id) = unfinished {
            status["unfinished_rollback"] =
                json!({"deploy": id, "hosts": waiting, "command": rollback_command(id)});
        }
        if let Some((id, (step, steps))) = open_step {
            status["unfinished_deploy"] = json!({"deploy": id, "step": step, "steps": steps});
        }
        return document(&status);
    }

    let mut rows = Vec::new();
    for (host, state) in &states {
        let mut text = state_text(state, newest.map(|(id, _)| id), Palette::stdout());
        if let Some(at) = known.last_seen.get(host) {
            text += &format!(", {}", time::last_seen(*at));
        }
        rows.push((host.to_string(), text));
    }
    let mut details = host_rows(rows) + &left_alone(known);
    if let Some(((id, _), verdict)) = newest.zip(verdict) {
        details += &verdict_line(id, verdict);
    }
    if let Some((id, _)) = open_step {
        details += &format!(
            "deploy {id} is unfinished; if its command has stopped, repeat it, or run `{}`\n",
            rollback_command(id)
        );
    }
    if let Some(id) = unfinished {
        details += &format!(
            "the rollback of deploy {id} has not reached {}; to finish it, run `{}`\n",
            waiting.join(", "),
            rollback_command(id)
        );
    }
    let Some((id, record)) = newest else {
        let why = match known.deploys.iter().next() {
            Some(_) => "all deploys were rolled back",
            None => "nothing was deployed yet",
        };
        let next = "to deploy, run `quorate deploy DIRECTORY`";
        return format!("{why}; {next}\n{details}");
    };
    let ago = time::ago(record.at, now_seconds());
    let message = record.message.as_ref().map(|text| format!(": {}", shown(text)));
    let on = record.on.as_ref().map(|on| format!("only for {}, ", shown(&on.join(", "))));
    let (on, message) = (on.unwrap_or_default(), message.unwrap_or_default());
    let step = record.step.zip(record.steps).map(|(step, all)| format!("step {step} of {all}, "));
    let step = step.unwrap_or_default();
    let about = format!("{step}{on}by {}, {ago} ago{message}", shown(&record.by));
    row(&format!("deploy {id}"), &about) + &details
}

pub(super) fn rollback_command(from: u64) -> String {
    format!("quorate deploy rollback --from {from}")
}

/// The line for the step of a rollback with the index `at`.
pub(super) fn rollback_step(steps: &[Vec<String>], at: usize) -> String {
    row(&format!("back {}/{}", at + 1, steps.len()), &plain(&steps[at].join(", ")))
}

/// Lists the hosts that are paused or have drift.
fn left_alone(known: &Known) -> String {
    let mut lines = Vec::new();
    for (name, host) in known.hosts.iter().filter(|(_, host)| host.online) {
        let Some(status) = host.status() else { continue };
        let pause = status.paused.iter();
        lines.extend(pause.map(|it| (name, format!("until {}, {it}", time::date(it.until)))));
        let drift = format!("drift: {} left unchanged", counted(status.drift, "resource"));
        lines.extend((status.drift > 0).then_some((name, drift)));
    }
    crate::cli::remote::lines(lines)
}

pub(super) fn list(known: &Known, json: bool) -> String {
    let deploys = known.deploys.with(progress::outcomes(&known.states(), &known.deploys));
    if json {
        let one = |(id, record)| json!({"id": id, "record": record});
        let all: Vec<Json> = deploys.iter().rev().map(one).collect();
        return document(&json!({"v": 1, "deploys": all}));
    }
    let mut rows = vec![["DEPLOY", "TIME", "BY", "FILES", "HOSTS", "MESSAGE"].map(str::to_owned)];
    for (id, record) in deploys.iter().rev() {
        let on = record.on.as_ref().map_or_else(|| "all".to_owned(), |on| on.join(","));
        let git = record.git.as_ref().map(|git| {
            let commit = git.title();
            let branch = git.branch.as_ref().map(|branch| format!("{branch} "));
            let changed = if git.changed { " with changes" } else { "" };
            format!("({}{commit}{changed})", branch.unwrap_or_default())
        });
        let back = record.rolled_back.as_ref().map(|back| format!("rolled back by {};", back.by));
        let failed = outcome("failed", record.failed.difference(&record.recovered));
        let recovered = outcome("converged late", record.recovered.iter());
        let is_failed = failed.is_some();
        let words = [failed, recovered, back, record.message.clone(), git].into_iter().flatten();
        let message = words.collect::<Vec<_>>().join(" ").trim_end_matches(';').to_owned();
        let (at, files) = (time::date_to_minute(record.at), record.files.to_string());
        let mut message = shown_up_to(&message, MESSAGE_MAX);
        if is_failed {
            message = Palette::stdout().paint(Tone::Bad, message);
        }
        rows.push([id.to_string(), at, shown(&record.by), files, shown(&on), message]);
    }
    match rows.len() {
        1 => "nothing was deployed yet\n".to_owned(),
        _ => table(&rows),
    }
}

/// Says on which hosts a deploy has had this outcome. `None` if there are none.
fn outcome<'h>(what: &str, mut hosts: impl Iterator<Item = &'h String>) -> Option<String> {
    let first: Vec<&str> = hosts.by_ref().take(NAMED).map(String::as_str).collect();
    let more = if hosts.next().is_some() { " and more" } else { "" };
    (!first.is_empty()).then(|| format!("{what} on {}{more};", first.join(",")))
}

/// The mark, the resource and the difference, and the lines of the diff.
type ChangeLine = ([String; 3], Vec<String>);

/// The widest first column. A longer list of hosts gets a line of its own.
const HOSTS_WIDTH_MAX: usize = 60;

fn change_line(
    checked: &Checked,
    host: &HostName,
    change: &ResourceChange,
    diff: bool,
) -> ChangeLine {
    (checked.describe(host, change), if diff { checked.diff(host, change) } else { Vec::new() })
}

/// Lists the resource changes of each host. Hosts with identical changes share one entry.
pub(super) fn changes(
    checked: &Checked,
    diff: bool,
    only: impl Fn(&Difference) -> bool,
) -> Vec<(String, Vec<ChangeLine>)> {
    let mut groups: HashMap<Vec<ChangeLine>, Vec<&str>> = HashMap::new();
    for (host, changes) in &checked.changes {
        let chosen = changes.iter().filter(|one| only(&one.what));
        let lines = chosen.map(|one| change_line(checked, host, one, diff)).collect();
        groups.entry(lines).or_default().push(host.as_str());
    }
    let mut groups: Vec<_> = groups.into_iter().filter(|(lines, _)| !lines.is_empty()).collect();
    groups.sort_by_key(|(_, hosts)| hosts[0]);
    groups.into_iter().map(|(lines, hosts)| (hosts.join(" "), lines)).collect()
}

pub(super) fn change_lines(groups: &[(String, Vec<ChangeLine>)], palette: Palette) -> String {
    let lines = || groups.iter().flat_map(|(_, lines)| lines);
    let width = lines().map(|([_, id, _], _)| id.chars().count()).max().unwrap_or_default();
    let firsts = groups.iter().map(|(hosts, _)| hosts.len()).filter(|it| *it <= HOSTS_WIDTH_MAX);
    let first = firsts.max().unwrap_or_default().max(COLUMN);
    let mut text = String::new();
    let mut push = |line: String| text.extend([line.trim_end(), "\n"]);
    for (hosts, lines) in groups {
        let mut hosts = hosts.as_str();
        if hosts.len() > first {
            push(std::mem::take(&mut hosts).to_owned());
        }
        for ([mark, id, what], diff) in lines {
            let change = palette.diff_line(format!("{mark} {id:width$}  {what}").trim_end());
            push(format!("{:first$}  {change}", std::mem::take(&mut hosts)));
            for line in diff {
                push(format!("{:first$}      {}", "", palette.unified_line(line)));
            }
        }
    }
    text
}

/// Lists what the hosts undo for a new deploy, and which undos they hold.
pub(in crate::cli) fn undone(checked: &Checked) -> String {
    let mut lists = Vec::new();
    for (host, resources) in checked.all_undone() {
        let name = |id: &ResourceId| match checked.undone_paths(&host, id) {
            Some(paths) => format!("{paths} of {id}"),
            None => id.to_string(),
        };
        lists.push((host.to_string(), first_names(resources.iter().map(name))));
    }
    let line = |(hosts, names)| format!("undoes    {names} on {hosts}\n");
    let mut text: String = grouped(lists).into_iter().map(line).collect();

    let mut holds = Vec::new();
    for (host, held) in &checked.held {
        for why in BTreeSet::from_iter(held.values()) {
            let resources = held.iter().filter(|(_, own)| *own == why).map(|(id, _)| id);
            holds.push((host.to_string(), format!("{}, because {why}", first_names(resources))));
        }
    }
    for (hosts, what) in grouped(holds) {
        text += &format!("holds     on {hosts}: the undo of {what}\n");
    }
    text
}

/// Lists the resources that a rollback removes or leaves in place, and says what to do about them.
pub(super) fn dropped(checked: &Checked) -> String {
    use Difference::{Deleted, Dropped, PartLeft, Removed};
    let gone = |what: &Difference| matches!(what, Dropped | PartLeft | Removed | Deleted { .. });
    let left =
        checked.changes.values().flatten().filter(|it| matches!(it.what, Dropped | PartLeft));
    let has_files = left.into_iter().any(|it| matches!(it.id.kind(), "file" | "line" | "setting"));
    let mut text = change_lines(&changes(checked, false, gone), Palette::stderr());
    if has_files {
        text += LEFT_IN_PLACE;
    }
    text
}

/// Prints `document` with the changes of each host, and with the commands that they run.
pub(super) fn plan_document(mut document: Json, checked: &Checked, diff: bool) -> String {
    // One tree for all hosts would take far more memory than its text.
    let hosts = checked.changes.iter().map(|(host, changes)| {
        let one = |([mark, resource, what], lines): ChangeLine| {
            let mut json = json!({"mark": mark, "resource": resource, "what": what});
            if diff {
                json["diff"] = json!(lines);
            }
            json
        };
        let changes: Vec<Json> =
            changes.iter().map(|it| one(change_line(checked, host, it, diff))).collect();
        json!({"host": host.as_str(), "changes": changes}).to_string()
    });
    let hosts = hosts.collect::<Vec<_>>().join(",");

    let mut guards = Vec::new();
    for (host, forecast) in &checked.collectors {
        for (rule, kept) in &forecast.kept {
            let keeps = Vec::from_iter(kept.iter().map(HostName::as_str));
            guards.push(json!({"host": host.as_str(), "rule": &**rule, "keeps": keeps}));
        }
    }
    if !guards.is_empty() {
        document["guards"] = guards.into();
    }
    confirmation::add_to(&mut document, &checked.harms);
    forecast::add_to(&mut document, checked);
    let keys = document.as_object().into_iter().flatten();
    let mut members: Vec<String> = keys.map(|(key, value)| format!(r#""{key}":{value}"#)).collect();
    members.push(format!(r#""hosts":[{hosts}]"#));
    members.sort();
    format!("{{{}}}\n", members.join(","))
}

pub(super) fn numbers(ids: &[u64]) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

/// The flag for these steps, after a space. Empty if there are none.
pub(super) fn steps_flag(steps: &[Step]) -> String {
    let steps = Vec::from_iter(steps.iter().map(ToString::to_string));
    if steps.is_empty() { String::new() } else { format!(" --steps {}", word(&steps.join(","))) }
}

pub(super) fn plan(
    known: &Known,
    checked: &Checked,
    path: Option<&Path>,
    flags: &str,
    readers: &[NewReaders],
    (json, diff): (bool, bool),
) -> String {
    let newest = known.deploys.newest().map(|(id, _)| id);
    let retired: Vec<&str> = checked.retired.iter().map(HostName::as_str).collect();
    if json {
        let mut document = json!({"v": 1, "compared_with": newest});
        if !readers.is_empty() {
            document["new_readers"] = json!(readers);
        }
        if !retired.is_empty() {
            document["retired"] = json!(retired);
        }
        if !checked.services.is_empty() {
            document["services"] = json!(checked.services);
        }
        return plan_document(document, checked, diff);
    }
    let groups = changes(checked, diff, |_| true);
    let mut text = match newest {
        Some(id) => format!("compared with deploy {id}:\n"),
        None => "changes of the first deploy:\n".to_owned(),
    };
    let is_empty = groups.is_empty() && readers.is_empty();
    text.push_str(&match is_empty {
        true if !retired.is_empty() => "nothing would change on the hosts in service\n".to_owned(),
        true => "nothing would change\n".to_owned(),
        false => change_lines(&groups, Palette::stdout()),
    });
    text += &destructive_text::change_lines(&checked.harms, Palette::stdout());
    text += &forecast::lines(checked);
    // A single host has nobody to take turns with.
    for service in checked.services.iter().filter(|it| it.hosts.len() > 1 || it.min_up > 0) {
        let resources = Vec::from_iter(service.resources.iter().map(|name| shown(name)));
        let hosts = Vec::from_iter(service.hosts.iter().map(String::as_str));
        let (resources, hosts, min_up) = (resources.join(", "), hosts.join(" "), service.min_up);
        text += &format!("rolling   {resources} on {hosts}, with min_up {min_up}\n");
    }
    text.extend(readers.iter().map(NewReaders::to_string));
    let own = known.hosts.iter().filter(|(_, host)| !host.follows());
    let own: Vec<&str> = own.map(|(name, _)| name.as_str()).collect();
    if !own.is_empty() {
        text.push_str(&row(&own.join(" "), "not compared: runs its own graph file"));
    }
    if !retired.is_empty() {
        text.push_str(&row(&retired.join(" "), "not compared: removed, but its agent still runs"));
    }
    if !is_empty || checked.harms.need_consent() {
        let newest = newest.unwrap_or_default();
        let mut next = format!("quorate deploy --after {newest}{flags}");
        if let Some(path) = path {
            next += &format!(" {}", word(&path.display().to_string()));
        }
        text.push_str(&format!(
            "to apply this plan (fails if someone else deploys first): {next}\n"
        ));
    }
    text
}

/// Returns a command line for restarting an agent so that it gets its graph from deploys. The
/// function reads the current command line of the agent in `state_dir`. It then replaces
/// `yaml FILE` with the subcommand `empty`. Join tokens are left out.
pub(super) fn start_line(state_dir: &Path) -> Option<String> {
    let pid = status::ask(state_dir).ok()?.pid;
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words =
        line.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned());
    let words: Vec<String> = words.filter(|word| !word.is_empty()).collect();
    let format = words.iter().rposition(|word| word == "yaml")?;
    let mut line = vec!["quorate".to_owned()];
    let mut words = words.get(1..format)?.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--token" => drop(words.next()),
            word if word.starts_with("--token=") => {}
            word => line.push(word.to_owned()),
        }
    }
    line.push("empty".to_owned());
    Some(line.join(" "))
}
