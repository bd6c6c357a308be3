//! Decides what to tell the user about their last save.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The status of each host, or `None` if its agent does not answer.
pub(super) type Statuses = BTreeMap<String, Option<Status>>;

/// A part of the output of `quorate status --json`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    converged: bool,
    cluster_converged: bool,
    deploy: Option<DeployStatus>,
    store: StoreStatus,
    graph: GraphStatus,
    resources: Vec<Resource>,
    waits_for: Vec<String>,
    messages: Vec<String>,
    /// How many of the messages are errors.
    held: usize,
    held_undos: usize,
}

#[derive(Clone, Deserialize)]
struct DeployStatus {
    id: Option<u64>,
    rejected: Option<Rejection>,
}

#[derive(Clone, Deserialize)]
struct Rejection {
    id: u64,
    why: String,
}

#[derive(Clone, Default, Deserialize)]
struct StoreStatus {
    state: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct GraphStatus {
    /// The errors because of which parts of the site keep their last result.
    stale: Vec<String>,
}

#[derive(Clone, Deserialize)]
struct Resource {
    id: String,
    error: Option<String>,
    note: Option<String>,
}

impl Status {
    fn is_connected(&self) -> bool {
        self.store.state == "live"
    }

    fn runs(&self, id: u64) -> bool {
        self.deploy.as_ref().is_some_and(|deploy| deploy.id >= Some(id))
    }

    pub(super) fn holds_undos_of(&self, id: u64) -> bool {
        self.runs(id) && self.held_undos > 0
    }

    /// How far the host is with the deploy `id`, and the reasons.
    fn judge(&self, id: u64) -> (State, Vec<String>) {
        let rejection = self.deploy.as_ref().and_then(|deploy| deploy.rejected.as_ref());
        if let Some(rejection) = rejection.filter(|rejection| rejection.id >= id) {
            return (State::Failed, vec![format!("rejected the deploy: {}", rejection.why)]);
        }
        if !self.runs(id) || self.held_undos > 0 {
            return (State::Busy, Vec::new());
        }

        let mut errors = self.graph.stale.clone();
        let mut waits = Vec::new();
        for Resource { id, error, note } in &self.resources {
            errors.extend(error.iter().map(|error| format!("{id} failed: {error}")));
            waits.extend(note.iter().map(|note| format!("{id}: {note}")));
        }
        waits.extend(self.waits_for.first().cloned());
        // Until then, a rule may only lack the exports of hosts that are still working.
        if self.held > 0 && self.cluster_converged {
            errors.extend(self.messages.iter().cloned());
        }

        if !errors.is_empty() {
            (State::Failed, errors)
        } else if !self.converged || self.held > 0 {
            (State::Busy, waits)
        } else {
            (State::Running, Vec::new())
        }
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
    /// The deploy that the report is about.
    pub(super) deploy: Option<u64>,
}

impl Report {
    pub(super) fn new(state: State, title: &str, text: &str) -> Report {
        let text = text.replace(|letter: char| letter.is_control() && letter != '\n', " ");
        Report { state, title: title.to_owned(), text, deploy: None }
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
                    // Otherwise each step of this host would repeat the failure of another.
                    if has_failed && state == State::Busy { Vec::new() } else { reasons }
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
            (State::Failed, format!("Deploy {id} has a problem on {hosts}"))
        } else if hosts_in(State::Busy).is_some() {
            (State::Busy, format!("Applying deploy {id}"))
        } else if let Some(hosts) = hosts_in(State::Running) {
            (State::Running, format!("Deploy {id} runs on {hosts}"))
        } else {
            let advice = "Start or heal hosts in the picture.";
            return Report::new(State::Failed, "The cluster has no quorum", advice);
        };

        let mut lines = Vec::new();
        for (reason, hosts) in hosts_by_reason {
            lines.push(format!("{}: {reason}", hosts.join(", ")));
        }
        lines.extend(deploy.notes.iter().cloned());
        if deploy.had_held_undos {
            lines.push("note: real hosts would hold undos until `quorate undo --apply`".into());
        }
        Report { deploy: Some(id), ..Report::new(state, &title, &lines.join("\n")) }
    }

    /// Whether this report is worth showing after `shown`. A repair or a retry makes a host busy
    /// for a moment, which must not hide the result of its deploy.
    pub(super) fn replaces(&self, shown: &Report) -> bool {
        let has_result = shown.deploy.is_some() && shown.state != State::Busy;
        let is_repair = has_result && self.deploy == shown.deploy && self.state == State::Busy;
        self != shown && !is_repair
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The report on deploy 2. Each host differs from a healthy one by some keys, or is down.
    fn report(differences: [Value; 2]) -> Report {
        let mut statuses = Statuses::new();
        for (host, difference) in ["a", "b"].into_iter().zip(differences) {
            let status = difference.as_object().map(|keys| {
                let mut all = json!({"converged": true, "deploy": {"id": 2}});
                all["cluster_converged"] = true.into();
                all["store"] = json!({"state": "live"});
                all.as_object_mut().unwrap().extend(keys.clone());
                serde_json::from_value(all).unwrap()
            });
            statuses.insert(host.to_owned(), status);
        }
        Report::of_deploy(&Deploy { id: 2, ..Deploy::default() }, &statuses)
    }

    #[test]
    fn worst_connected_host_decides_the_report() {
        let failed = json!([{"id": "probe[p]", "error": "no\u{1b}answer"}]);
        let rejected = json!({"id": 1, "rejected": {"id": 2, "why": "cycle"}});
        for (second, state, text) in [
            (json!({}), State::Running, ""),
            (Value::Null, State::Running, "b: down"),
            (json!({"converged": false, "waits_for": ["pkg[p]"]}), State::Busy, "b: pkg[p]"),
            (json!({"resources": failed}), State::Failed, "b: probe[p] failed: no answer"),
            (json!({"resources": failed, "deploy": {"id": 1}}), State::Busy, ""),
            (json!({"deploy": rejected}), State::Failed, "b: rejected the deploy: cycle"),
            (json!({"graph": {"stale": ["no fact"]}}), State::Failed, "b: no fact"),
            (json!({"held": 1, "cluster_converged": false}), State::Busy, ""),
            (json!({"held": 1, "messages": ["conflict"]}), State::Failed, "b: conflict"),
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
