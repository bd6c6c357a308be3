//! `quorate status` shows what the agent of this host is doing.

use std::collections::BTreeMap;

use serde_json::Value;

use super::flags::{Flag, Shared as _};
use super::listing::{self, Filter, or_dash, replace_control_characters};
use super::outcome::{CommandResult, Completed};
use super::remote::{self, Hosts};
use super::request::table;
use super::watch;
use quorate_agent::api::socket::{self, Topic};
use quorate_agent::api::status::with_reports;
use quorate_base::colour::{Palette, Tone};
use quorate_base::ident::{HostName, counted};
use quorate_cluster::Role;
use quorate_exchange::questions::Query;
use quorate_fleet::CommandError;
use quorate_fleet::ask::{Answers, plain};
use quorate_fleet::known::Known;
use quorate_protocol::status::{ClusterView, MemberView, Problem, State, Status, StoreState};
use quorate_protocol::verdict::{
    HostProblem, HostVerdict, ProblemKind, Purpose, WaitCause, WaitReason,
};

const EXAMPLES: &str = "\
Examples:
  quorate status                 show the state of this host
  quorate status --wide          also show a table of all resources
  quorate status --failed        list only resources that failed or are blocked
  quorate status --resource 'file[/etc/*'
                                 list only resources that match the pattern
  quorate status --watch         show the state again after each change
  quorate status --json --watch  print one line of JSON after each change
  quorate status --on all        show one line for each host, and their errors
  quorate status --on web1       show the full state of another host
  quorate status --on all --watch
                                 watch all hosts, even while they restart

The column CONVERGED shows `no` while a host is still applying resources. It shows `failed` if the \
host has finished, but some resources have failed or are blocked.

For a single host, the lines below `converged no` explain which work is still to come. Lines that \
start with `waiting` are only for your information. These lines list things that the agent has \
chosen to keep or skip, for example because the site uses `expect`, `gone: forget` or `ifcmd`.

With --on, the JSON output has the key `hosts`. Each entry has `host`, `state` and either `status` \
or `text`. `state` is `answered`, `offline`, `own-file`, `late` or `error`. An offline \
host has `last_seen`, in Unix seconds, if the time is known.

Main keys of the JSON output:
  host, role:  name of this host, and its role in the cluster
  converged:   true if nothing is running or pending
  paused:      null, or the pause with the keys `until`, `by` and `message`
  drift:       how many resources a pause or `noop` leaves unrepaired
  health:      `ok`, or `degraded` if exports have a problem or an undo waits
  problems:    what is wrong, each with `kind` and `text`
  waits:       what the host waits for, each with `cause`, `subject`, `why`,
               `since_ms` and `end`; `delays` is set if work is still to come
  messages:    errors and warnings about exports and undos
  graph.name:  name of the running graph
  graph.file:  path of the graph file
  graph.error: why the graph file was rejected
  graph.stale: why parts of the site could not be updated
  resources:   one entry for each resource

Keys that are absent if they are empty or false:
  roles, groups: the roles and groups of this host in its site
  collects_from: the hosts whose exports this host uses
  drained:       true if an export with a `while` health check is withdrawn

Main keys of a resource:
  id:            KIND[NAME]
  state:         `pending`, `running`, `ok`, `would-change`, `failed` or
                 `blocked`
  error:         why the resource failed
  health:        `healthy`, `unhealthy` or `unknown`; only for a probe with
                 `every`, a service that should run, and a `cron`
  warning:       why the last job of a `cron` failed; otherwise absent
  blocked_by:    the resources that block this one
  outcome:       what the last run changed, or would have changed
  note:          why the resource waits; otherwise the key is absent
  from:          the hosts that export the resource
  next_retry_ms: the time of the next retry, in Unix milliseconds
  retries_left:  how many retries remain, or null if they are unlimited

Exit codes:
  0  the host is healthy
  1  no agent is running, or a host selected with --on has not answered
  1  a resource has failed or is blocked
  1  a probe is unhealthy, or a service is in a crash loop
  1  this host cannot apply a collected export, or cannot publish an export
  1  the graph file or a deploy was rejected, or undos wait for `quorate undo`
  1  the host waits for an operator, for example because a restore has left it behind
  2  invalid command line

With --watch, the command exits with 0 after Ctrl-C, and with 1 if the local agent stops.";

/// Arguments of `status`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    #[arg(shared = Flag::Json)]
    json: bool,
    /// Print the status again after each change, until you press Ctrl-C
    #[arg(long, short)]
    watch: bool,
    /// Also list all resources
    #[arg(long)]
    wide: bool,
    /// List only resources whose id (KIND[NAME]) matches PATTERN; `*` matches any text
    #[arg(long, value_name = "PATTERN")]
    resource: Option<String>,
    /// List only resources that failed, or are blocked by a failed dependency
    #[arg(long)]
    failed: bool,
    #[command(flatten)]
    hosts: Hosts,
}

/// The output options.
pub(super) struct View {
    pub(super) json: bool,
    pub(super) wide: bool,
    filter: Filter,
}

/// A status that an agent has sent.
pub(super) struct Answer {
    /// The whole document, including keys that this version does not know.
    document: Value,
    status: Status,
}

impl Answer {
    pub(super) fn new(document: Value) -> Self {
        Answer { status: Status::from_json(&document), document }
    }
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let filter = Filter { pattern: args.resource.clone(), failed: args.failed };
    let view = View { json: args.json, wide: args.wide || filter.is_set(), filter };
    if !args.hosts.on.is_empty() {
        if args.watch {
            return watch::run_on(&args.hosts, &view);
        }
        let (known, answers) = args.hosts.survey(&Query::Status)?;
        return Ok(of_hosts(known, answers, &view));
    }

    let folder = args.hosts.local()?;
    let text = socket::ask(&folder, Topic::Status)
        .map_err(|why| CommandError::failed(super::agents::no_answer(&folder, &why)))?;
    if args.watch {
        return watch::run(&folder, &view);
    }

    let answer = Answer::new(serde_json::from_str(&text).map_err(|_| CommandError::unexpected())?);
    Ok(Completed::text(view.show(&answer, listing::now_ms())).failed_if(is_bad(&answer.status)))
}

fn is_bad(status: &Status) -> bool {
    status.verdict().fails(Purpose::Status)
}

/// Completes the answers. If each host read the reports of all hosts, the work would be quadratic.
fn add_reports(known: Known, answers: &mut Answers<Value>) {
    let reports = known.hosts.into_iter().filter_map(|(name, host)| Some((name, host.record?)));
    let all = with_reports(Status::default(), &known.present, &reports.collect(), &known.digest);
    let all = all.to_json();
    for document in answers.values_mut().flatten().filter(|document| document.is_object()) {
        for key in ["cluster_converged", "cluster_missing", "deploys"] {
            document[key] = all[key].clone();
        }
    }
}

/// Prints the answers of other hosts.
fn of_hosts(known: Known, mut answers: Answers<Value>, view: &View) -> Completed {
    if view.is_detailed(&answers) {
        add_reports(known, &mut answers);
    }
    let is_well = |answer: &Result<Value, _>| {
        answer.as_ref().is_ok_and(|document| !is_bad(&Status::from_json(document)))
    };
    Completed::text(view.show_hosts(&answers, listing::now_ms()))
        .failed_if(!answers.values().all(is_well))
}

/// In the status, `converged` only means idle. A plain "yes" would hide the failures of the host.
fn convergence(status: &Status, verdict: &HostVerdict, if_failed: &str) -> String {
    let (tone, text) = match status.converged {
        false => (Tone::Changed, "no"),
        true if verdict.fails(Purpose::DeployStep) => (Tone::Bad, if_failed),
        true if verdict.count(Problem::Stuck) > 0 => (Tone::Bad, "yes, but stuck"),
        true => (Tone::Good, "yes"),
    };
    Palette::stdout().paint(tone, text)
}

/// A wait for an operator is shown among the other waits.
fn has_own_line(problem: &HostProblem) -> bool {
    !problem.text.is_empty() && problem.kind != ProblemKind::OperatorNeeded
}

/// A table with one row for each host, and each distinct problem and wait with its hosts.
fn overview(answered: &[(HostName, Status)]) -> String {
    let mut rows = vec![["HOST", "ROLE", "DEPLOY", "CONVERGED", "RESOURCES"].map(str::to_owned)];
    let mut notes = Vec::new();
    let mut waits = Vec::new();
    for (host, status) in answered {
        let verdict = status.verdict();
        let deploy = status.deploy.as_ref().and_then(|deploy| deploy.id);
        let deploy = deploy.map_or_else(|| "-".to_owned(), |id| id.to_string());
        rows.push([
            host.to_string(),
            plain(&or_dash(&Role::shown(&status.role.to_string()))),
            deploy,
            convergence(status, &verdict, "failed"),
            summary(status),
        ]);
        let problems = verdict.problems.into_iter().filter(has_own_line);
        notes.extend(problems.map(|problem| (host, problem.text)));
        waits.extend(verdict.waits.into_iter().map(|reason| (host, reason)));
    }

    // Hosts that wait for the same share a line, with the first start and the last end.
    let mut times: BTreeMap<String, (u64, Option<u64>)> = BTreeMap::new();
    for (_, reason) in &waits {
        let (since, until) = times.entry(reason.summary()).or_insert((u64::MAX, None));
        *since = reason.since_ms.min(*since);
        *until = reason.until_ms.max(*until);
    }
    for (host, mut reason) in waits {
        (reason.since_ms, reason.until_ms) = times[&reason.summary()];
        notes.push((host, reason.to_string()));
    }
    table(&rows) + &remote::lines(notes)
}

/// The errors of the failed resources, and of the probes that are about to fail.
pub(super) fn errors(status: &Status) -> impl Iterator<Item = String> {
    let verdict = status.verdict();
    let failures = verdict.failures(Purpose::DeployStep).map(|problem| problem.text.clone());
    let probes = verdict.waits.iter().filter(|reason| reason.cause == WaitCause::Probe);
    let probes = probes
        .filter_map(|reason| Some(format!("{}: {}", reason.subject, reason.detail.as_ref()?)));
    Vec::from_iter(failures.filter(|text| !text.is_empty()).chain(probes)).into_iter()
}

impl View {
    fn is_detailed(&self, answers: &Answers<Value>) -> bool {
        self.json || self.wide || answers.len() == 1
    }

    /// Formats the answers of other hosts.
    pub(super) fn show_hosts(&self, answers: &Answers<Value>, now_ms: u64) -> String {
        if self.json {
            let mut answers = answers.clone();
            answers.values_mut().flatten().for_each(|document| self.filter.apply(document));
            let hosts = remote::entries(&answers, "status");
            return format!("{}\n", serde_json::json!({"v": 1, "hosts": hosts}));
        }

        let answered = if self.is_detailed(answers) || answers.values().all(Result::is_err) {
            let show = |document: &Value| self.show(&Answer::new(document.clone()), now_ms);
            answers.values().flatten().map(show).collect::<Vec<_>>().join("\n")
        } else {
            let status = |(host, answer): (&HostName, &Result<Value, _>)| {
                Some((host.clone(), Status::from_json(answer.as_ref().ok()?)))
            };
            overview(&answers.iter().filter_map(status).collect::<Vec<_>>())
        };
        answered + &Palette::stdout().paint(Tone::Bad, remote::unanswered(answers))
    }

    /// Formats a status, with a final line break.
    pub(super) fn show(&self, answer: &Answer, now_ms: u64) -> String {
        if self.json {
            let mut document = answer.document.clone();
            self.filter.apply(&mut document);
            return format!("{document}\n");
        }
        let mut out = render(&answer.status);
        if self.wide {
            out.push_str(&listing::render(&answer.status, &self.filter, now_ms));
        }
        out
    }
}

/// Lines with a key and a value.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn add(&mut self, key: &str, value: String) {
        self.add_painted(key, replace_control_characters(&value));
    }

    fn highlight(&mut self, key: &str, tone: Tone, value: String) {
        self.add_painted(key, Palette::stdout().paint(tone, replace_control_characters(&value)));
    }

    /// Adds the problems of one part of the status.
    fn problems(&mut self, verdict: &HostVerdict, section: Section) {
        for problem in &verdict.problems {
            if Section::of(problem) != section || !has_own_line(problem) {
                continue;
            }
            if problem.fails(Purpose::Status) {
                self.highlight("", Tone::Bad, problem.text.clone());
            } else {
                self.add("", problem.text.clone());
            }
        }
    }

    /// `value` must have no text from the agent, which could control the terminal.
    fn add_painted(&mut self, key: &str, value: String) {
        self.0 += &format!("{key:<10} {value}\n");
    }
}

/// The line below which a problem stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Graph,
    Resources,
    Exchange,
}

impl Section {
    fn of(problem: &HostProblem) -> Section {
        match problem.in_store() {
            Some(Problem::Graph | Problem::Stale) => Section::Graph,
            Some(Problem::Resources) => Section::Resources,
            None if problem.kind == ProblemKind::ResourceWarning => Section::Resources,
            _ => Section::Exchange,
        }
    }
}

/// Formats a status for users, with one fact per line.
fn render(status: &Status) -> String {
    let verdict = status.verdict();
    let mut out = Lines::default();
    out.add("host", or_dash(&status.host));
    let reason = status.reason.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    out.add("role", format!("{}{reason}", or_dash(&Role::shown(&status.role.to_string()))));
    if let Some(cluster) = &status.cluster {
        out.add("cluster", cluster_line(cluster));
        for member in &cluster.members {
            out.add("member", member_line(member));
        }
        // A lockout is shown as a wait.
        if let Some(note) = &cluster.note
            && !verdict.waits.iter().any(|reason| reason.detail.as_ref() == Some(note))
        {
            out.add("note", note.clone());
        }
    }
    let graph = &status.graph;
    let deploy = status.deploy.as_ref();
    let file = match (&graph.file, deploy.and_then(|deploy| deploy.id)) {
        (Some(file), _) => format!(" from {file}"),
        (None, Some(id)) => format!(" from deploy {id}"),
        (None, None) => String::new(),
    };
    out.add("graph", format!("{}{file}", graph.name.as_deref().unwrap_or("-")));
    out.problems(&verdict, Section::Graph);
    let deploys = deploys(status);
    if !deploys.is_empty() {
        out.add("deploys", deploys);
    }
    if let Some(state @ (StoreState::Syncing | StoreState::Stale)) = status.store.state.known() {
        let state = state.as_str();
        out.add("store", format!("{state}: exports of other hosts may be missing or outdated"));
    }

    out.add_painted("resources", summary(status));
    out.problems(&verdict, Section::Resources);
    if status.drift > 0 {
        let differ = counted(status.drift, "resource");
        out.add("drift", format!("{differ} left unchanged; see `quorate status --wide`"));
    }
    if status.exports > 0 || status.collected > 0 {
        out.add("exchange", format!("{} exported, {} collected", status.exports, status.collected));
    }
    out.problems(&verdict, Section::Exchange);
    if let Some(what) = verdict.degradation() {
        out.highlight("health", Tone::Bad, format!("degraded: {what}"));
    }

    let (work, kept): (Vec<&WaitReason>, _) =
        verdict.waits.iter().partition(|reason| reason.delays);
    for reason in kept {
        let key = if reason.cause == WaitCause::Pause { "paused" } else { "waiting" };
        let tone = if reason.needs_operator { Tone::Bad } else { Tone::Changed };
        out.highlight(key, tone, reason.to_string());
    }
    out.add_painted("converged", convergence(status, &verdict, "yes, but with failures"));
    for reason in work {
        if reason.needs_operator {
            out.highlight("", Tone::Bad, reason.to_string());
        } else {
            out.add("", reason.to_string());
        }
    }
    out.0
}

/// Lists which hosts run which deploy, newest deploy first. For example, `3: h1 h2, 2: h3` means
/// that h1 and h2 run deploy 3, and h3 runs deploy 2.
fn deploys(status: &Status) -> String {
    let mut hosts: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for (host, id) in status.deploys.iter().flatten() {
        hosts.entry(*id).or_default().push(host);
    }
    let one = |(id, hosts): (&u64, &Vec<&str>)| match id {
        0 => format!("none: {}", hosts.join(" ")),
        id => format!("{id}: {}", hosts.join(" ")),
    };
    // If no host runs a deploy, return an empty string, so that the status shows no line about
    // deploys.
    let some = hosts.keys().any(|id| *id > 0);
    if some { hosts.iter().rev().map(one).collect::<Vec<_>>().join(", ") } else { String::new() }
}

fn cluster_line(cluster: &ClusterView) -> String {
    let voters = counted(cluster.voters().count(), "voter");
    // During an election, a voter answers but has no leader.
    let up = cluster.voters().filter(|voter| voter.up || voter.answers).count();
    // After a restart, the agent does not know the desired number of voters until the cluster has a
    // quorum.
    let wanted = cluster.desired.map(|n| format!(", desired {n}")).unwrap_or_default();
    format!("{up} of {voters} up{wanted}, leader {}", cluster.leader.as_deref().unwrap_or("-"))
}

fn member_line(member: &MemberView) -> String {
    let client = member.client.first().map_or("-", String::as_str);
    let state = match (member.up, member.answers) {
        (true, _) => "up",
        (false, true) => "up, has no leader",
        (false, false) => "down",
    };
    let leader = if member.leader { ", leader" } else { "" };
    format!("{} {} {state}{leader}, {client}", member.host, or_dash(&member.role))
}

fn summary(status: &Status) -> String {
    const STATES: [State; 6] = [
        State::Ok,
        State::WouldChange,
        State::Running,
        State::Pending,
        State::Failed,
        State::Blocked,
    ];
    let parts: Vec<String> = STATES
        .into_iter()
        .map(|state| (status.resources_in(state).count(), state))
        .filter(|(n, _)| *n > 0)
        .map(|(n, state)| Palette::stdout().paint(listing::tone(state), format!("{n} {state}")))
        .collect();
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::verdict::{HostFacts, assess};
    use serde_json::json;

    use super::*;

    /// Adds the verdict that an agent would send with this status.
    fn judged(document: &Value) -> Status {
        let status = Status::from_json(document);
        let verdict = assess(HostFacts {
            rejected_deploy: status.deploy.as_ref().and_then(|deploy| deploy.rejected.clone()),
            outdated_parts: status.graph.stale.clone(),
            resources: &status.resources,
            findings: status.problems.clone(),
            waits: status.waits.clone(),
            ..HostFacts::default()
        });
        Status { problems: verdict.problems, waits: verdict.waits, ..status }
    }

    fn rendered(document: &Value) -> String {
        render(&judged(document))
    }

    #[test]
    fn status_shows_the_errors_of_failed_resources() {
        let shown = rendered(&json!({
            "host": "h1", "role": "standalone", "graph": {"name": "site", "file": "/x.yaml"},
            "converged": true, "resources": [
                {"id": "file[/a/b]", "state": "failed",
                 "error": "the directory /a/ does not exist"},
                {"id": "noop[n]", "state": "ok"}]}));
        assert_eq!(
            shown,
            "host       h1\nrole       standalone\ngraph      site from /x.yaml\n\
             resources  1 ok, 1 failed\n           \
             file[/a/b] failed: the directory /a/ does not exist\n\
             converged  yes, but with failures\n"
        );
    }

    #[test]
    fn idle_host_with_a_failure_is_not_listed_as_converged() {
        let status = json!({"converged": true, "resources": [{"id": "kv[k]", "state": "failed"}]});
        let shown = overview(&[(HostName::parse("h1").unwrap(), judged(&status))]);
        assert!(shown.contains("  failed     1 failed\n"), "{shown}");
    }

    #[test]
    fn status_shows_conflicting_exports_after_convergence() {
        let held = "XC01 file[motd] is left unchanged, because the exports from web1 and \
                    web2 differ in content";
        let shown = rendered(&json!({
            "host": "h1", "converged": true, "resources": [],
            "problems": [{"kind": "export-rejected", "text": held, "count": 1}]}));
        let end = "\nhealth     degraded: 1 export not applied or not published\n\
            converged  yes\n";
        assert!(shown.contains(held) && shown.ends_with(end), "{shown}");
    }

    #[test]
    fn status_shows_pending_work_and_repeated_changes() {
        let waits = ["a", "b", "c", "d", "e", "f", "g"]
            .map(|id| json!({"cause": "running", "subject": id, "why": "", "delays": true}));
        let shown = rendered(&json!({
            "host": "h1", "converged": false, "waits": waits,
            "resources": [{"id": "kv[k]", "state": "ok", "changed_back": 12}]}));
        assert!(
            shown.contains(
                "kv[k] had to be corrected 12 times in a row: something else keeps changing it"
            ),
            "{shown}"
        );
        assert!(shown.contains("\nconverged  no\n           a\n"), "{shown}");
        assert!(shown.contains("\n           e\n           2 more "), "{shown}");
    }

    #[test]
    fn status_shows_which_host_runs_which_deploy() {
        let shown = rendered(&json!({
            "host": "h1", "graph": {"name": "site", "file": null}, "converged": true,
            "deploy": {"follows": true, "id": 2, "rejected": {"id": 3, "why": "no kind `x`"}},
            "deploys": {"h1": 2, "h2": 3, "h3": 2, "h4": 0}}));
        let wanted = "graph      site from deploy 2\n           deploy 3 rejected: no kind `x`\n\
                      deploys    3: h2, 2: h1 h3, none: h4\n";
        assert!(shown.contains(wanted), "{shown}");
    }

    #[test]
    fn status_of_another_version_is_still_shown() {
        assert!(rendered(&json!({"v": 9})).starts_with("host       -\n"));
    }

    #[test]
    fn unknown_role_is_shown_as_the_agent_sent_it() {
        assert!(rendered(&json!({"role": "witness"})).contains("\nrole       witness\n"));
    }

    #[test]
    fn filtered_json_keeps_unknown_keys() {
        let filter = Filter { pattern: None, failed: true };
        let view = View { json: true, wide: true, filter };
        let text = r#"{"new":1,"resources":[{"state":"ok"},{"new":2,"state":"failed"}]}"#;
        let answer = Answer::new(serde_json::from_str(text).unwrap());
        let shown = view.show(&answer, 0);
        assert_eq!(shown, "{\"new\":1,\"resources\":[{\"new\":2,\"state\":\"failed\"}]}\n");
    }

    #[test]
    fn voter_that_answers_counts_during_an_election() {
        let voter = |host, up, answers| -> Value {
            json!({"host": host, "role": "voter", "up": up, "answers": answers})
        };
        let members =
            [voter("h1", false, false), voter("h2", false, true), voter("h3", true, true)];
        let shown = rendered(&json!({"cluster": {"members": members}}));
        let wanted = "cluster    2 of 3 voters up, leader -\nmember     h1 voter down, -\n\
                      member     h2 voter up, has no leader, -\n";
        assert!(shown.contains(wanted), "{shown}");
    }

    #[test]
    fn kept_result_is_not_blamed_on_the_store() {
        let shown = rendered(&json!({"health": "degraded", "graph": {"stale": ["no label"]}}));
        assert!(shown.contains("degraded: a part of the site is not updated\n"), "{shown}");
    }
}
