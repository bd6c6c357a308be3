//! One trial: gives a new machine its stakes, lets one cause act on them, and plays the operator.

use std::collections::BTreeMap;
use std::{fs, thread};

use support::host::healthy;
use support::{Agent, Said, State, Status, StatusExt, wait_for, wait_with};

use super::judge::{Judge, Observation, Stage};
use super::machine::{FOLDER, Machine};
use super::stakes::{Effect, FUNCTIONS, Stake, with_keys};
use super::{Cause, Crossing};

/// How many questions one command may ask: one in advance, and one about what the host holds.
const QUESTIONS_MAX: usize = 2;

/// Keeps a deploy unfinished until the judge has seen the stakes.
const PAUSE: &str = "{name: pause, hosts: [m1], shell: /bin/sh, timeout: 300, \
    cmd: 'until test -e /run/test/seen; do sleep 0.1; done'}";
const FAILURE: &str = "{name: failure, hosts: [m1], cmd: 'false', after: 'exec[pause]'}";
/// A host asks the store before and after each resource with an `undocmd`. Once the second of
/// these has started, the store has answered since the stakes were finished. So only this `exec`
/// falls under the exception for a host that has lost the store.
const BEFORE_OUTAGE: &str =
    "{name: early, hosts: [m1], cmd: 'true', undocmd: 'true', after: 'exec[pause]'}";
const DURING_OUTAGE: &str = "{name: late, hosts: [m1], shell: /bin/sh, timeout: 300, \
    cmd: 'touch /run/test/late; until test -e /run/test/lost; do sleep 0.1; done', \
    undocmd: 'true', after: 'exec[early]'}";

/// A version of the site. Each writes its name into a file, so each has a harmless change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Older,
    Current,
    Edited,
    /// The current site again, after the change.
    Returned,
}

pub(super) struct Trial<'a> {
    crossing: &'a Crossing,
    /// The agents of m1 and h1. `quorate apply` needs none.
    agent: Option<Agent>,
    voter_agent: Option<Agent>,
    /// m1, which has the stakes.
    machine: Machine,
    /// h1, which runs the store and the operator's commands, and exports for the rules.
    voter: Machine,
    /// The commands and their output, for the report.
    transcript: String,
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.print_transcript();
        }
    }
}

impl<'a> Trial<'a> {
    /// Returns the question with which the command refused the change, if the operator declined it.
    pub(super) fn run(crossing: &'a Crossing) -> Option<String> {
        let mut trial = Trial::start(crossing);
        let cause = crossing.cause;
        let has_past = crossing.stakes.iter().any(|stake| !stake.older.is_empty());
        if has_past || cause.is_rollback() {
            trial.install(Version::Older);
            trial.wait_for_older_access();
        }

        let mut declined_question = None;
        let mut judge;
        if cause == Cause::FailedStep {
            judge = trial.fail_step();
        } else if cause == Cause::LostStore {
            judge = trial.lose_store();
        } else {
            trial.install(Version::Current);
            judge = Judge::new(crossing, trial.baseline());
            declined_question = trial.order_change(&mut judge);
        }

        if declined_question.is_none() {
            trial.decide_about_held_changes(&mut judge);
            if crossing.stakes.iter().any(|stake| stake.effect == Effect::LosesPassword) {
                trial.install(Version::Returned);
                judge.check(Stage::Returned, &trial.observe());
            }
        }
        if !crossing.violations.lock().expect("a lock").is_empty()
            || std::env::var_os("QUORATE_SEED").is_some()
        {
            trial.print_transcript();
        }
        declined_question
    }

    fn start(crossing: &'a Crossing) -> Trial<'a> {
        let mut trial = Trial {
            crossing,
            agent: None,
            voter_agent: None,
            machine: Machine::boot("m1").expect("a namespace"),
            voter: Machine::boot("h1").expect("a namespace"),
            transcript: String::new(),
        };

        let mut script = FUNCTIONS.to_owned();
        if crossing.stakes.iter().all(|stake| stake.effect != Effect::LocksOut) {
            script += "add_key root 'KEY_A'\n";
        }
        for stake in &crossing.stakes {
            script += &format!("{}\n", stake.by_hand);
        }
        trial.machine.shell(&with_keys(&script));

        if !crossing.cause.uses_apply() {
            trial.start_voter();
            let flags = format!("--no-server --seeds {}", trial.voter.host.client_url());
            trial.agent = Some(trial.machine.start_agent(&flags));
            wait_for("both hosts are online", || {
                let hosts = trial.voter.quorate("deploy status --json").out;
                (hosts.matches(r#""state":"converged""#).count() == 2).then_some(())
            });
        }
        match crossing.cause {
            Cause::RoleLabel => trial.insist_on("host label m1 role=app"),
            Cause::ExporterLabel => trial.insist_on("host label h1 role=app"),
            _ => {}
        }
        trial
    }

    fn start_voter(&mut self) {
        let host = &self.voter.host;
        let agent = self.voter.start_agent(&format!(
            "--client-urls {} --server-urls {} --ideal-cluster-size 1",
            host.client_url(),
            host.peer_url()
        ));
        healthy(&[&agent], 1);
        self.voter_agent = Some(agent);
    }

    /// The machine on which the operator works.
    fn workstation(&self) -> &Machine {
        if self.crossing.cause.uses_apply() { &self.machine } else { &self.voter }
    }

    fn command(&mut self, words: &str) -> Said {
        let said = self.workstation().quorate(words);
        self.transcript += &format!("$ quorate {words}\n{}", said.all());
        said
    }

    /// Runs a command that only prepares the trial, and confirms whatever it asks.
    fn insist_on(&mut self, words: &str) {
        let mut said = self.command(words);
        if let Some(confirming) = confirming_command(words, &said) {
            said = self.command(&confirming);
        }
        said.exits(0);
    }

    fn print_transcript(&self) {
        let Crossing { seed, cause, stakes, .. } = self.crossing;
        let names: Vec<&str> = stakes.iter().map(|stake| stake.name).collect();
        eprintln!("=== QUORATE_SEED={seed} {cause:?} with {names:?}\n{}", self.transcript);
    }

    /// Writes a version of the site, with further `exec` resources, and returns the command that
    /// submits it.
    fn write_site(&self, version: Version, execs: &[&str]) -> String {
        let cause = self.crossing.cause;
        let mut site = format!(
            "language: 3\ngraph: site\nresources:\n  \
             file: [{{name: /srv/version, hosts: [m1], content: {version:?}}}]\n  \
             exec: [{}]\n",
            execs.join(", ")
        );
        let hosts = match cause {
            Cause::RoleLabel => "{labels: {role: app}}",
            _ if cause.uses_rule() => "[h1]",
            _ => "[m1]",
        };
        site += &format!("roles: [{{role: stakes, hosts: {hosts}}}]\n");
        if cause.uses_rule() {
            site += &rules(cause, version);
        }

        let host = &self.workstation().host;
        fs::create_dir_all(host.path("site/roles/stakes")).expect("a directory");
        host.write("site/site.yaml", &site);
        host.write("site/roles/stakes/role.yaml", &role(self.crossing, version));
        if cause.uses_apply() {
            format!("apply --local --hostname m1 {FOLDER}/site")
        } else {
            format!("deploy {FOLDER}/site")
        }
    }

    fn install(&mut self, version: Version) {
        if version == Version::Returned && self.crossing.cause == Cause::RoleLabel {
            self.insist_on("host label m1 role=app");
        }
        let command = self.write_site(version, &[]);
        self.insist_on(&command);
        self.wait_until_applied(version);
        if self.crossing.cause == Cause::RoleLabel {
            self.wait_for_agent(|status| !status.roles.is_empty());
        }
    }

    /// Waits until m1 has converged in a state that meets the condition.
    fn wait_for_agent(&self, condition: impl Fn(&Status) -> bool) {
        if let Some(agent) = &self.agent {
            agent.until(|status| status.converged && condition(status));
        }
    }

    /// Waits for the harmless change of a version, which no held change may block.
    fn wait_until_applied(&self, version: Version) {
        self.wait_for_file("/srv/version", &format!("{version:?}"));
    }

    fn wait_for_file(&self, path: &str, content: &str) {
        wait_for(&format!("{path} contains `{content}`"), || {
            (self.machine.read(path)? == content).then_some(())
        });
        self.wait_for_agent(|_| true);
    }

    fn observe(&self) -> Observation {
        let mut script = FUNCTIONS.to_owned();
        for stake in &self.crossing.stakes {
            let probe = stake.probe;
            script += &format!("if found=$({probe}); then echo \"+$found\"; else echo; fi\n");
        }
        let answers = self.machine.shell(&with_keys(&script));
        answers.lines().map(|line| line.strip_prefix('+').map(str::to_owned)).collect()
    }

    /// Waits until each stake is in the state that `is_ready` accepts.
    fn wait_for_stakes(&self, is_ready: impl Fn(&Stake, bool) -> bool) -> Observation {
        let describe = || format!("the stakes are ready: {:?}", self.observe());
        wait_with(describe, || {
            let observation = self.observe();
            let mut answers = self.crossing.stakes.iter().zip(&observation);
            answers.all(|(stake, answer)| is_ready(stake, answer.is_some())).then_some(observation)
        })
    }

    /// Makes sure that the older site has really given the accesses that the current one revokes.
    fn wait_for_older_access(&self) {
        self.wait_for_stakes(|stake, is_safe| stake.older.is_empty() || !is_safe);
    }

    fn baseline(&self) -> Observation {
        self.wait_for_stakes(|_, is_safe| is_safe)
    }

    /// Gives the command that is the cause, and answers its questions. Returns the question that
    /// has stopped the change, if there is one.
    fn order_change(&mut self, judge: &mut Judge) -> Option<String> {
        let mut words = match self.crossing.cause {
            Cause::OrderedRollback => "deploy rollback --from 2".to_owned(),
            Cause::ExporterLabel => "host label h1 role-".to_owned(),
            Cause::RoleLabel => "host label m1 role-".to_owned(),
            _ => self.write_site(Version::Edited, &[]),
        };

        for _ in 0..=QUESTIONS_MAX {
            let said = self.command(&words);
            let is_refused = said.code == 1 && self.has_changed_nothing();
            if is_refused {
                judge.check(Stage::Refused, &self.observe());
            } else {
                self.wait_for_change();
                judge.check(Stage::Changed, &self.observe());
            }

            let Some(confirming) = confirming_command(&words, &said) else {
                if is_refused {
                    self.crossing.report("the command refuses the change, and offers no --confirm");
                } else if !self.crossing.cause.changes_label() {
                    judge.check_that_no_lockout_waits(&self.observe());
                }
                return is_refused.then(|| said.all());
            };
            let question = question_in(&said);
            if !self.crossing.operator_confirms {
                return is_refused.then_some(question);
            }
            judge.record_confirmation(&question);
            words = confirming;
        }
        self.crossing.report("the printed --confirm does not end the questions");
        Some(String::new())
    }

    fn has_changed_nothing(&self) -> bool {
        self.machine.read("/srv/version").as_deref() == Some("Current")
    }

    fn wait_for_change(&self) {
        match self.crossing.cause {
            Cause::OrderedRollback => self.wait_until_applied(Version::Older),
            Cause::ExporterLabel => self.wait_for_file("/srv/selected", "0"),
            Cause::RoleLabel => self.wait_for_agent(|status| status.roles.is_empty()),
            _ => self.wait_until_applied(Version::Edited),
        }
    }

    /// Waits until an unfinished deploy has created the stakes, and then lets it continue.
    fn judge_unfinished_deploy(&self) -> Judge<'a> {
        self.baseline();
        let agent = self.agent.as_ref().expect("a cluster");
        agent.until(|status| {
            let running = status.resources_in(State::Running);
            running.map(|resource| resource.id.as_str()).eq(["exec[pause]"])
        });
        let judge = Judge::new(self.crossing, self.baseline());
        self.machine.host.write("seen", "");
        judge
    }

    fn fail_step(&mut self) -> Judge<'a> {
        let deploy = self.write_site(Version::Current, &[PAUSE, FAILURE]);
        let words = format!("{deploy} --steps m1,all --wait 300");
        let (said, mut judge) = thread::scope(|scope| {
            let command = scope.spawn(|| self.voter.quorate(&words));
            let judge = self.judge_unfinished_deploy();
            (command.join().expect("the deploy ends"), judge)
        });
        self.transcript += &format!("$ quorate {words}\n{}", said.all());
        said.exits(6);

        self.wait_until_applied(Version::Older);
        judge.check(Stage::Changed, &self.observe());
        judge
    }

    fn lose_store(&mut self) -> Judge<'a> {
        let deploy = self.write_site(Version::Current, &[PAUSE, BEFORE_OUTAGE, DURING_OUTAGE]);
        self.command(&format!("{deploy} --return-after 5 --wait 0"));
        let mut judge = self.judge_unfinished_deploy();
        wait_for("the last resource starts", || self.machine.host.read("late"));

        self.voter_agent.take().expect("a running voter").kill();
        self.agent.as_ref().expect("a cluster").until(|status| status.lacks_quorum());
        self.machine.host.write("lost", "");
        self.wait_until_applied(Version::Older);
        judge.check(Stage::Changed, &self.observe());

        self.start_voter();
        wait_for("m1 is back", || (self.voter.quorate("undo --on m1").code == 0).then_some(()));
        self.wait_for_agent(Status::has_quorum);
        judge
    }

    fn holds_changes(&self) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.status().held_undos.unwrap_or(0) > 0)
    }

    /// Applies or forgets what `quorate undo` lists.
    fn decide_about_held_changes(&mut self, judge: &mut Judge) {
        if !self.holds_changes() {
            return;
        }
        if self.machine.quorate("status").code == 0 {
            self.crossing.report("the host holds a change, but `status` reports no problem");
        }

        if self.crossing.operator_confirms {
            // An undo that was held for a label may be held once more, as a lockout.
            for _ in 0..QUESTIONS_MAX {
                if self.holds_changes() {
                    judge.record_confirmation(&self.decide("--apply"));
                }
            }
        } else {
            self.decide("--forget");
        }
        judge.check(Stage::Changed, &self.observe());
    }

    /// Runs `quorate undo` with a flag, and returns the list of changes that it has decided about.
    fn decide(&mut self, flag: &str) -> String {
        let list = self.command("undo --on m1").exits(0).out;
        self.insist_on(&format!("undo --on m1 {flag}"));
        // A change that the site declares cannot be forgotten.
        let stays = flag == "--forget" && list.contains(": as declared (");
        wait_for("the list of held changes is another one", || {
            (stays || self.voter.quorate("undo --on m1").out != list).then_some(())
        });
        self.wait_for_agent(|_| true);
        list
    }
}

/// The text of the role that has the stakes.
fn role(crossing: &Crossing, version: Version) -> String {
    let cause = crossing.cause;
    let mut items_by_kind = BTreeMap::from([(
        "output",
        vec!["{name: random, cmd: cat /proc/sys/kernel/random/uuid, private: false}".to_owned()],
    )]);
    for stake in &crossing.stakes {
        let resources = match version {
            Version::Older => stake.older,
            Version::Edited if cause.is_explicit() => stake.absent,
            // With a rule, the edit changes the rule, and leaves the exports as they are.
            Version::Edited if !cause.uses_rule() => stake.edited,
            _ => stake.current,
        };
        let export = if cause.uses_rule() { ", hidden: true, export: true" } else { "" };
        for (kind, fields) in resources {
            items_by_kind.entry(kind).or_default().push(format!("{{{fields}{export}}}"));
        }
    }

    let mut text = "resources:\n".to_owned();
    for (kind, items) in items_by_kind {
        text += &format!("  '{kind}': [{}]\n", items.join(", "));
    }
    with_keys(&text)
}

/// The rules with which m1 collects the stakes. `/srv/selected` counts the selected exports, and so
/// shows when m1 has noticed a label.
fn rules(cause: Cause, version: Version) -> String {
    let condition = match (cause, version) {
        (Cause::RemovedRule, Version::Edited) => return String::new(),
        (Cause::NarrowedRule, Version::Edited) => "{host: h1, name: other}",
        (Cause::ExporterLabel, _) => "{host: h1, host_labels: {role: app}}",
        _ => "{host: h1}",
    };
    let selection = format!(
        "hosts: [m1], kind: [file, exec, mount, line, user, 'ssh:authorized_key'], \
         where: {condition}"
    );
    let count =
        "{kind: file, name: selected, path: /srv/selected, content: '{{ exports | length }}'}";
    format!(
        "collect:\n\
         - {{rule: stakes, {selection}, allow: [power, unauthenticated, remove], within: /}}\n\
         - {{rule: count, {selection}, allow: [power, unauthenticated], gather: {count}}}\n"
    )
}

/// The part of a command's output that a `--confirm` approves. The list of all undos and the quoted
/// lines of the site are no part of it, because a command also prints them when it asks nothing.
/// Nor is the forecast of what a host will hold.
fn question_in(said: &Said) -> String {
    let mut question = String::new();
    for line in said.all().split_inclusive('\n') {
        let quotes_site = line.split_whitespace().take(2).any(|word| word == "|" || word == "=");
        if !quotes_site && !line.starts_with("undoes ") && !line.starts_with("holds ") {
            question += line;
        }
    }
    question
}

/// The command with which the operator can confirm what `words` has asked or held.
fn confirming_command(words: &str, said: &Said) -> Option<String> {
    let output = said.all();
    // The advice to take a failed deploy back is no question.
    let offers_rollback =
        |line: &str| line.contains("deploy rollback") && !words.contains("rollback");
    let line =
        output.lines().rfind(|line| line.contains("--confirm ") && !offers_rollback(line))?;

    let printed =
        line.split('`').find(|part| part.starts_with("quorate ") && part.contains("--confirm "));
    if let Some(command) = printed {
        return Some(command.trim_start_matches("quorate ").to_owned());
    }
    let (_, rest) = line.rsplit_once("--confirm ")?;
    let code = rest.split(|char: char| !char.is_ascii_alphanumeric() && char != ',').next()?;
    let command = words.split(" --confirm ").next()?;
    Some(format!("{command} --confirm {}", code.trim_end_matches(',')))
}
