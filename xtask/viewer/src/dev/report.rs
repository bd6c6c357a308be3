//! Decides what to tell the user about their last save.

use std::collections::{BTreeMap, BTreeSet};

use lab::view::error_text::unfolded;
use quorate_protocol::status::{self, Problem, StoreState};
use quorate_protocol::verdict::{HostProblem, HostVerdict, ProblemKind, Purpose, WaitCause};
use serde::Serialize;
use serde_json::Value;

use super::leftovers::{self, Traces};
use super::retries::Retries;

/// Starts the further lines of an error.
const INDENT: &str = "  ";

/// The status of each host, or `None` if its agent does not answer.
pub(super) type Statuses = BTreeMap<String, Option<Status>>;

/// What is known about one host.
#[derive(Clone)]
pub(super) struct Status {
    pub(super) agent: status::Status,
    verdict: HostVerdict,
    /// The resources that have left the site, but not the host.
    left_behind: BTreeSet<String>,
}

impl Status {
    /// Reads the output of `quorate status --json`.
    pub(super) fn of(document: &Value) -> Status {
        let agent = status::Status::from_json(document);
        Status { verdict: agent.verdict(), agent, left_behind: BTreeSet::new() }
    }

    fn is_connected(&self) -> bool {
        self.agent.store.state == StoreState::Live
    }

    pub(super) fn runs(&self, id: u64) -> bool {
        self.agent.deploy.as_ref().is_some_and(|deploy| deploy.id >= Some(id))
    }

    pub(super) fn holds_undos_of(&self, id: u64) -> bool {
        self.runs(id) && self.verdict.count(Problem::Undo) > 0
    }

    /// Compares the host's resources with the changes that it has made so far.
    pub(super) fn find_leftovers(&mut self, traces: &mut Traces) {
        let present = self.agent.resources.iter().map(|resource| resource.id.as_str()).collect();
        // Deploys count from 1. An agent that has just started runs none.
        let has_settled = self.runs(1) && self.agent.converged && !self.holds_undos_of(1);
        self.left_behind = traces.left(&present, has_settled);
    }

    /// How far the host is with the deploy `id`, and the reasons.
    fn judge(&self, id: u64) -> (State, Vec<String>) {
        let rejection = self.agent.deploy.as_ref().and_then(|deploy| deploy.rejected.as_ref());
        if let Some(rejection) = rejection.filter(|rejection| rejection.id >= id) {
            return (State::Failed, vec![format!("rejected the deploy: {}", rejection.why)]);
        }
        // `dev` tells the host to run its undos.
        if !self.runs(id) || self.holds_undos_of(id) {
            return (State::Busy, Vec::new());
        }

        let mut errors = Vec::new();
        let mut is_busy = !self.agent.converged;
        for problem in self.verdict.failures(Purpose::Status) {
            // Hosts that are still working may yet publish what is missing.
            let is_final = problem.fails(Purpose::RollingJob)
                || (self.agent.converged && self.agent.cluster_converged == Some(true));
            if !is_final {
                is_busy = true;
            } else if !problem.text.is_empty() {
                errors.push(problem.text.clone());
            }
        }

        if !errors.is_empty() {
            return (State::Failed, errors);
        }
        if !is_busy {
            return (State::Running, Vec::new());
        }
        // The times of a reason would differ between hosts that wait for the same.
        let reason = self.verdict.main_wait().filter(|reason| reason.cause != WaitCause::Trial);
        let text = reason.map(|reason| match &reason.detail {
            Some(detail) => format!("{}: {detail}", reason.summary()),
            None => reason.summary(),
        });
        (State::Busy, Vec::from_iter(text))
    }
}

/// The hosts through which a deploy can be stored.
pub(super) fn connected(statuses: &Statuses) -> Vec<String> {
    let connected = statuses.iter().filter(|(_, it)| it.as_ref().is_some_and(Status::is_connected));
    connected.map(|(host, _)| host.clone()).collect()
}

/// A stored deploy.
#[derive(Default)]
pub(super) struct Deploy {
    pub(super) id: u64,
    /// The warnings and harmful changes that `quorate deploy` has printed.
    pub(super) notes: Vec<String>,
    /// Whether a host had to be told to run its undos.
    pub(super) had_held_undos: bool,
    pub(super) retries: Retries,
    /// The failing resources, by host and ID.
    failures: BTreeMap<(String, String), ResourceFailure>,
}

/// A resource that has failed on a host, and has not succeeded since.
struct ResourceFailure {
    shown: String,
    newest: String,
    /// The time of the run with the newest error.
    since_ms: Option<u64>,
}

impl Deploy {
    pub(super) fn new(id: u64, notes: Vec<String>) -> Deploy {
        Deploy { id, notes, ..Deploy::default() }
    }

    /// A host that has yet to apply this deploy shows the failures that the save may have fixed.
    pub(super) fn note_earlier_failures(&mut self, statuses: &Statuses) {
        for (host, status) in statuses {
            if let Some(status) = status.as_ref().filter(|status| !status.runs(self.id)) {
                self.retries.note_earlier_failures(host, &status.agent);
            }
        }
    }

    /// Hides the failures whose retry has no result yet, and makes the agent's own
    /// retries invisible. A resource keeps its first error until it succeeds, because each
    /// run may print another time or process ID. Another error replaces that one only when two runs
    /// in a row have failed with it.
    pub(super) fn steady_errors(&mut self, statuses: &mut Statuses) {
        for (host, status) in statuses {
            let Some(status) = status.as_mut().filter(|it| it.runs(self.id)) else { continue };
            let problems = &mut status.verdict.problems;
            let failed =
                problems.extract_if(.., |problem| problem.kind == ProblemKind::ResourceFailed);
            let mut errors: BTreeMap<String, String> =
                failed.map(|problem| (problem.subject, problem.text)).collect();

            let mut awaits_result = false;
            for resource in &status.agent.resources {
                let key = (host.clone(), resource.id.clone());
                if self.retries.awaits_result(host, resource, status.agent.converged) {
                    awaits_result = true;
                    self.failures.remove(&key);
                    continue;
                }
                let is_retrying = resource.state == status::State::Running
                    || resource.state == status::State::Pending;
                match errors.remove(&resource.id) {
                    Some(error) => {
                        let failure = self.failures.entry(key.clone()).or_insert_with(|| {
                            let since_ms = resource.since_ms;
                            ResourceFailure {
                                shown: error.clone(),
                                newest: error.clone(),
                                since_ms,
                            }
                        });
                        if failure.since_ms != resource.since_ms && failure.newest == error {
                            failure.shown.clone_from(&error);
                        }
                        failure.since_ms = resource.since_ms;
                        failure.newest = error;
                    }
                    None if is_retrying => {}
                    None => drop(self.failures.remove(&key)),
                }

                if let Some(failure) = self.failures.get(&key) {
                    let problem = HostProblem::new(ProblemKind::ResourceFailed, &failure.shown);
                    problems.push(problem.of(&resource.id));
                }
            }
            status.agent.converged &= !awaits_result;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Busy,
    Running,
    /// The site has passed the check, but the nodes have a problem with it.
    Failed,
    Mistake,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Report {
    pub(super) state: State,
    pub(super) title: String,
    pub(super) text: String,
    /// What the other hosts are doing, while one has failed. Only the dashboard shows it.
    #[serde(skip)]
    pub(super) progress: String,
    /// The deploy that the report is about.
    pub(super) deploy: Option<u64>,
    /// The hosts that are down or lack a quorum. `state` says nothing about them.
    pub(super) unreachable: Vec<String>,
    /// The parts of the text.
    #[serde(skip)]
    entries: Vec<ReportEntry>,
}

/// A reason or a note in a report.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReportEntry {
    /// The hosts that have this reason. Empty for a note.
    hosts: Vec<String>,
    text: String,
}

fn text_of<'a>(entries: impl IntoIterator<Item = &'a ReportEntry>) -> String {
    let mut lines = Vec::new();
    for ReportEntry { hosts, text } in entries {
        let hosts = hosts.join(", ");
        lines.push(if hosts.is_empty() { text.clone() } else { format!("{hosts}: {text}") });
    }
    printable(&lines.join("\n"))
}

fn printable(text: &str) -> String {
    text.replace(|letter: char| letter.is_control() && letter != '\n', " ")
}

impl Report {
    pub(super) fn new(state: State, title: &str, text: &str) -> Report {
        Report {
            state,
            title: title.to_owned(),
            text: printable(text),
            progress: String::new(),
            deploy: None,
            unreachable: Vec::new(),
            entries: Vec::new(),
        }
    }

    pub(super) fn mistake(text: &str, running: Option<u64>) -> Report {
        let title = match running {
            Some(id) => format!("The site has a mistake, so deploy {id} keeps running"),
            None => "The site has a mistake; fix it, and save again".to_owned(),
        };
        Report::new(State::Mistake, &title, text)
    }

    pub(super) fn of_deploy(deploy: &Deploy, statuses: &Statuses) -> Report {
        let id = deploy.id;
        let mut all = statuses.values().flatten();
        let has_failed = all.any(|it| it.is_connected() && it.judge(id).0 == State::Failed);

        let mut states = Vec::new();
        let mut progress = Vec::new();
        let mut has_new_problem = false;
        let mut hosts_by_reason: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (host, status) in statuses {
            let reasons = match status {
                None => vec!["down".to_owned()],
                Some(status) if !status.is_connected() => {
                    vec!["not connected to a quorum".to_owned()]
                }
                Some(status) => {
                    let (state, reasons) = status.judge(id);
                    states.push((state, host.as_str()));
                    if state == State::Failed {
                        has_new_problem |= !deploy.retries.has_only_earlier(host, &status.agent);
                    }
                    if has_failed && state == State::Busy {
                        let doing = reasons.first().map_or("applying the deploy", String::as_str);
                        progress.push(format!("{host}: {doing}"));
                        continue;
                    }
                    reasons
                }
            };
            for reason in reasons {
                hosts_by_reason.entry(reason).or_default().push(host);
            }
        }

        let hosts_in = |wanted| {
            let hosts = states.iter().filter(|(state, _)| *state == wanted).map(|(_, host)| *host);
            Some(Vec::from_iter(hosts).join(", ")).filter(|hosts| !hosts.is_empty())
        };
        let (state, title) = if let Some(hosts) = hosts_in(State::Failed) {
            let verdict =
                if has_new_problem { "has a problem" } else { "has not fixed an earlier problem" };
            (State::Failed, format!("Deploy {id} {verdict} on {hosts}"))
        } else if hosts_in(State::Busy).is_some() {
            (State::Busy, format!("Applying deploy {id}"))
        } else if let Some(hosts) = hosts_in(State::Running) {
            (State::Running, format!("Deploy {id} runs on {hosts}"))
        } else {
            let advice = "Start or heal hosts in the dashboard.";
            return Report::new(State::Failed, "The cluster has no quorum", advice);
        };

        let mut entries = Vec::new();
        for (reason, hosts) in hosts_by_reason {
            let text = unfolded(&reason).replace('\n', &format!("\n{INDENT}"));
            entries
                .push(ReportEntry { hosts: hosts.into_iter().map(str::to_owned).collect(), text });
        }

        let mut notes = deploy.notes.clone();
        if deploy.had_held_undos {
            notes.push("note: real hosts would hold undos until `quorate undo --apply`".into());
        }
        notes.extend(leftovers::notes(
            statuses
                .iter()
                .filter_map(|(host, status)| Some((host.as_str(), &status.as_ref()?.left_behind))),
        ));
        entries.extend(notes.into_iter().map(|text| ReportEntry { hosts: Vec::new(), text }));

        let connected = connected(statuses);
        let unreachable = statuses.keys().filter(|it| !connected.contains(it)).cloned().collect();
        let (text, progress) = (text_of(&entries), printable(&progress.join("\n")));
        Report { state, title, text, progress, deploy: Some(id), unreachable, entries }
    }

    pub(super) fn differs_only_in_progress(&self, shown: &Report) -> bool {
        *shown == Report { progress: shown.progress.clone(), ..self.clone() }
    }

    /// Whether this report is worth showing after `shown`. A repair or a retry makes a host busy
    /// for a moment, which must not hide the result of its deploy.
    pub(super) fn replaces(&self, shown: &Report) -> bool {
        let has_result = shown.deploy.is_some() && shown.state != State::Busy;
        let is_repair = has_result && self.deploy == shown.deploy && self.state == State::Busy;
        self != shown && (!is_repair || self.unreachable != shown.unreachable)
    }

    /// The text for a terminal that has just printed `shown`. It repeats no error, since the title
    /// names the hosts that have failed since.
    pub(super) fn text_after(&self, shown: &Report) -> String {
        let have_failed = self.state == State::Failed && shown.state == State::Failed;
        if !have_failed || self.deploy.is_none() || self.deploy != shown.deploy {
            return self.text.clone();
        }

        // The title does not name the hosts that are unreachable.
        let is_old = |entry: &ReportEntry| {
            let mut same = shown.entries.iter().filter(|old| old.text == entry.text);
            same.any(|old| old.hosts == entry.hosts || !self.is_unreachable(entry))
        };
        text_of(self.entries.iter().filter(|entry| !is_old(entry)))
    }

    fn is_unreachable(&self, entry: &ReportEntry) -> bool {
        entry.hosts.iter().any(|host| self.unreachable.contains(host))
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::verdict::{HostFacts, assess};
    use serde_json::json;

    use super::*;

    /// A host that still works on this resource.
    fn working_on(id: &str) -> Value {
        let wait = json!({"cause": "running", "subject": id, "why": "", "delays": true});
        json!({"converged": false, "waits": [wait]})
    }

    /// The report on deploy 2. Each host differs from a healthy one by some keys, or is down.
    fn report(differences: [Value; 2]) -> Report {
        next_report(&mut Deploy::new(2, Vec::new()), differences)
    }

    fn next_report(deploy: &mut Deploy, differences: [Value; 2]) -> Report {
        let mut statuses = Statuses::new();
        for (host, difference) in ["a", "b"].into_iter().zip(differences) {
            let status = difference.as_object().map(|keys| {
                let mut all = json!({"converged": true, "deploy": {"follows": true, "id": 2}});
                all["cluster_converged"] = true.into();
                all["store"] = json!({"state": "live"});
                all.as_object_mut().unwrap().extend(keys.clone());
                let mut status = Status::of(&all);
                if status.verdict.problems.is_empty() && status.verdict.waits.is_empty() {
                    let (resources, outdated_parts) =
                        (&status.agent.resources, status.agent.graph.stale.clone());
                    status.verdict =
                        assess(HostFacts { resources, outdated_parts, ..HostFacts::default() });
                }
                status
            });
            statuses.insert(host.to_owned(), status);
        }
        deploy.note_earlier_failures(&statuses);
        deploy.steady_errors(&mut statuses);
        Report::of_deploy(deploy, &statuses)
    }

    /// A host whose command has failed in the run with this number.
    fn failed(run: u64, error: &str) -> Value {
        let command = json!({"id": "exec[e]", "state": "failed", "error": error, "since_ms": run});
        json!({"resources": [command]})
    }

    #[test]
    fn error_is_printed_once_for_all_retries_and_hosts() {
        let in_state = |state| json!({"resources": [{"id": "exec[e]", "state": state}]});
        let error = "its last output: /tmp/abc\\nfatal";
        let mut deploy = Deploy::new(2, Vec::new());

        let first = next_report(&mut deploy, [failed(1, error), json!({})]);
        assert_eq!(first.text, "a: exec[e] failed: its last output: /tmp/abc\n  fatal");
        let both = next_report(&mut deploy, [failed(2, "/tmp/def"), failed(1, error)]);
        assert!(both.replaces(&first) && both.text_after(&first).is_empty());
        assert_eq!(next_report(&mut deploy, [in_state("running"), failed(2, "/tmp/ghi")]), both);

        let fixed = next_report(&mut deploy, [in_state("ok"), in_state("ok")]);
        assert_eq!(fixed.state, State::Running);
    }

    /// Deploy 2, after its retry of a command that had failed under deploy 1.
    fn retried_deploy() -> Deploy {
        let mut deploy = Deploy::new(2, Vec::new());
        let mut earlier = failed(1, "no unit");
        earlier["deploy"] = json!({"follows": true, "id": 1});
        next_report(&mut deploy, [earlier, json!({})]);
        assert_eq!(next_report(&mut deploy, [failed(1, "no unit"), json!({})]).state, State::Busy);

        let waiting = json!({"resources": [{"id": "exec[e]", "state": "pending"}]});
        let [before, after] = [failed(1, "no unit"), waiting].map(|keys| Status::of(&keys).agent);
        assert!(deploy.retries.is_due("a") && !deploy.retries.is_due("b"));
        deploy.retries.note_start("a", &before, &after);
        deploy
    }

    #[test]
    fn save_is_not_blamed_for_the_failure_before_it() {
        let title = |host| next_report(&mut retried_deploy(), [host, json!({})]).title;
        assert_eq!(title(failed(1, "no unit")), "Applying deploy 2", "the status is outdated");
        assert_eq!(title(json!({})), "Deploy 2 runs on a, b");
        assert_eq!(title(failed(2, "no unit")), "Deploy 2 has not fixed an earlier problem on a");
        assert_eq!(title(failed(2, "no user")), "Deploy 2 has a problem on a");
    }

    #[test]
    fn failure_keeps_the_progress_of_other_hosts() {
        let busy = |on| report([failed(1, "no"), working_on(on)]);
        assert_eq!(busy("pkg[p]").progress, "b: pkg[p]");
        assert!(busy("pkg[p]").differs_only_in_progress(&busy("svc[s]")));
    }

    #[test]
    fn other_error_is_shown_once_it_has_repeated() {
        let mut deploy = Deploy::new(2, Vec::new());
        let mut text = |run, error| next_report(&mut deploy, [failed(run, error), json!({})]).text;
        let first = text(1, "port 80 is closed");
        assert_eq!(text(2, "port 81 is closed"), first);
        assert_eq!(text(2, "port 81 is closed"), first);
        assert_eq!(text(3, "port 81 is closed"), "a: exec[e] failed: port 81 is closed");
    }

    #[test]
    fn host_never_gets_the_error_of_another() {
        let report = report([failed(1, "10.0.0.1 is taken"), failed(1, "10.0.0.2 is taken")]);
        assert!(report.text.ends_with("\nb: exec[e] failed: 10.0.0.2 is taken"), "{report:?}");
    }

    #[test]
    fn host_is_unreachable_only_until_it_reconnects() {
        let cut = report([json!({}), json!({"store": {"state": "stale"}})]);
        assert_eq!(cut.unreachable, ["b"]);
        assert!(report([json!({}), json!({"converged": false})]).replaces(&cut));
    }

    #[test]
    fn worst_connected_host_decides_the_report() {
        let failed = json!([{"id": "probe[p]", "state": "failed", "error": "no\u{1b}answer"}]);
        let template = json!({"kind": "template-failed", "text": "XC05", "count": 1});
        let conflict = json!({"kind": "export-rejected", "text": "conflict", "count": 1});
        let rejected = json!({"follows": true, "id": 1, "rejected": {"id": 2, "why": "cycle"}});
        for (second, state, text) in [
            (json!({}), State::Running, ""),
            (Value::Null, State::Running, "b: down"),
            (working_on("pkg[p]"), State::Busy, "b: pkg[p]"),
            (json!({"resources": failed}), State::Failed, "b: probe[p] failed: no answer"),
            (json!({"resources": failed, "deploy": {"follows": true, "id": 1}}), State::Busy, ""),
            (json!({"deploy": rejected}), State::Failed, "b: rejected the deploy: cycle"),
            (json!({"graph": {"stale": ["no fact"]}}), State::Failed, "b: not updated: no fact"),
            (json!({"problems": [template], "cluster_converged": false}), State::Failed, "b: XC05"),
            (json!({"problems": [conflict], "cluster_converged": false}), State::Busy, ""),
            (json!({"problems": [conflict]}), State::Failed, "b: conflict"),
        ] {
            let report = report([json!({}), second]);
            assert_eq!((report.state, report.text.as_str()), (state, text));
        }
    }

    #[test]
    fn lost_quorum_is_never_a_success() {
        let report = report([json!({"store": {"state": "stale"}}), Value::Null]);
        assert_eq!((report.state, &*report.title), (State::Failed, "The cluster has no quorum"));
    }

    #[test]
    fn repair_does_not_hide_the_result_of_a_deploy() {
        let running = report([json!({}), json!({})]);
        let busy = report([json!({}), json!({"converged": false})]);
        assert!(running.replaces(&busy) && !busy.replaces(&running) && !busy.replaces(&busy));
        assert!(busy.replaces(&Report::mistake("typo", Some(2))));
        assert!(Report { deploy: Some(3), ..busy }.replaces(&running));
    }
}
