//! Runs the machine against a small model of a cluster, in which deploy 2 is the new or bad one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::steps::Changes;
use super::*;
use quorate_base::spec::HostSelector;
use quorate_exchange::deploys::destructive::DestructiveChange;
use quorate_exchange::deploys::progress::{HostState, KnownHost, KnownHosts};
use quorate_exchange::deploys::{DeployRecord, Deploys, RolledBack};
use quorate_exchange::exports::convergence::{Ack, ConvergenceRecord};
use quorate_exchange::exports::{Address, Content, Export};
use quorate_exchange::locks::turns::{ServiceReport, TurnReport};
use quorate_kinds::risk::Risk;
use quorate_protocol::status::{DeployStatus, Pause};

const WAIT: Duration = Duration::from_secs(20);

/// How a host behaves. The tables write it after the host's letter.
#[derive(Clone, Copy, PartialEq)]
enum Habit {
    Works,
    /// On deploy 2, a resource fails.
    Fails,
    /// It never finishes deploy 2.
    Hangs,
    /// Deploy 2 takes it offline.
    Dies,
    /// It fails on deploy 2, but only while its health is watched.
    Sickens,
    /// It takes 100 seconds for deploy 2, and its probe allows 120.
    Slow,
    /// It reports the change of deploy 2 as stopped, but only from [`Model::stop_at`] on.
    Stops,
    /// It gains a service with deploy 2.
    Gains,
    /// It loses one.
    Loses,
    /// On deploy 2, it waits for its turn until the host `z` has that deploy too.
    Waits,
    Offline,
    Paused,
    /// It runs its own file, and collects the exports of the others.
    Collects,
    /// The same, but it fails on the exports of deploy 2.
    Chokes,
    /// The same, but it has always failed.
    Limps,
}

impl Habit {
    fn parse(mark: &str) -> Habit {
        match mark {
            "" => Habit::Works,
            ":fails" => Habit::Fails,
            ":hangs" => Habit::Hangs,
            ":dies" => Habit::Dies,
            ":sickens" => Habit::Sickens,
            ":slow" => Habit::Slow,
            ":stops" => Habit::Stops,
            ":gains" => Habit::Gains,
            ":loses" => Habit::Loses,
            ":waits" => Habit::Waits,
            ":offline" => Habit::Offline,
            ":paused" => Habit::Paused,
            ":collects" => Habit::Collects,
            ":chokes" => Habit::Chokes,
            ":limps" => Habit::Limps,
            _ => panic!("unknown habit {mark}"),
        }
    }

    fn collects(self) -> bool {
        matches!(self, Habit::Collects | Habit::Chokes | Habit::Limps)
    }
}

/// What happens to a command just before its effect with some number.
#[derive(Clone, Copy)]
enum Mishap {
    Killed,
    /// The effect fails, if it can.
    StoreFails,
}

#[derive(Clone)]
struct Model {
    habits: BTreeMap<HostName, Habit>,
    deploys: Deploys,
    now: Duration,
    is_locked: bool,
    is_watched: bool,
    /// Whether the watch has something to tell.
    has_news: bool,
    needs_lock: bool,
    mishap: Option<(usize, Mishap)>,
    /// Somebody else stores deploy 3 just before the effect whose `Debug` text starts like this,
    /// once the log has this many lines.
    rival: Option<(&'static str, usize)>,
    /// From its second check on, the deploy stops a service.
    turns_harmful: bool,
    /// The number of effects after which a host with [`Habit::Stops`] does so.
    stop_at: usize,
    checks: usize,
    effects: usize,
    /// The writes, and the questions to hosts.
    log: Vec<String>,
    reports: Vec<(Duration, RolloutProgress)>,
}

fn record(sha256: &str) -> DeployRecord {
    DeployRecord::new(sha256, 0, 0, "ann", 0)
}

fn address(from: &HostName) -> Address {
    Address { channel: "c".into(), kind: "file".into(), from: from.clone(), name: "n".into() }
}

impl Model {
    /// The hosts run deploy 1.
    fn new(hosts: &str) -> Model {
        let mut habits = BTreeMap::new();
        for word in hosts.split(' ') {
            let (name, mark) = word.split_at(1);
            habits.insert(HostName::parse(name).unwrap(), Habit::parse(mark));
        }
        Model {
            habits,
            deploys: Deploys::default().with([(1, record("old"))]),
            now: Duration::ZERO,
            is_locked: false,
            is_watched: false,
            has_news: false,
            needs_lock: false,
            mishap: None,
            rival: None,
            turns_harmful: false,
            stop_at: 0,
            checks: 0,
            effects: 0,
            log: Vec::new(),
            reports: Vec::new(),
        }
    }

    /// The hosts run deploy 2.
    fn deployed(hosts: &str) -> Model {
        let model = Model::new(hosts);
        Model { deploys: model.deploys.with([(2, record("new"))]), ..model }
    }

    fn runs(&self, name: &HostName) -> Option<u64> {
        match self.habits[name] {
            Habit::Offline | Habit::Paused => Some(1),
            habit if habit.collects() => None,
            _ => self.deploys.of_host(name).map(|(id, _)| id),
        }
    }

    fn host(&self, name: &HostName) -> KnownHost {
        let habit = self.habits[name];
        let is_on_new = self.runs(name) == Some(2);
        let mut status = DeployStatus {
            follows: !habit.collects(),
            id: self.runs(name),
            rolled_back: self.deploys.newest_rolled_back(name),
            paused: (habit == Habit::Paused).then(Pause::default),
            ..DeployStatus::default()
        };
        if habit == Habit::Fails && is_on_new {
            status.failures = 1;
        }

        let z = HostName::parse("z").unwrap();
        let is_waiting = habit == Habit::Waits && is_on_new && self.runs(&z) != Some(2);
        let is_slow = habit == Habit::Slow && self.now < Duration::from_secs(100);
        let is_busy = is_waiting || (is_on_new && (habit == Habit::Hangs || is_slow));
        let mut record = ConvergenceRecord::new(1, "digest", !is_busy);
        if is_waiting {
            let needs = [z.to_string()].into();
            record.turns = Some(TurnReport { is_waiting, needs, ..TurnReport::default() });
        }
        if habit == Habit::Stops && is_on_new && self.effects >= self.stop_at {
            let service = ServiceReport { stopped_deploys: [2].into(), ..Default::default() };
            record.turns = Some(TurnReport { services: vec![service], ..TurnReport::default() });
        }
        if habit.collects() {
            record.collects = [address(name).topic().to_string()].into();
            let has_new_exports = self.habits.keys().any(|host| self.runs(host) == Some(2));
            let fails = habit == Habit::Limps || (habit == Habit::Chokes && has_new_exports);
            let request = self.log.len() as i64;
            record.acks.push(Ack { request, done: true, failures: fails.into(), ..Ack::default() });
        }
        let is_offline = habit == Habit::Offline || (habit == Habit::Dies && is_on_new);
        KnownHost { online: !is_offline, record: Some(record.with_deploy(status)) }
    }

    fn hosts(&self) -> KnownHosts {
        self.habits.keys().map(|name| (name.clone(), self.host(name))).collect()
    }

    fn cluster(&self) -> RolloutEvent {
        let mut exports = Vec::new();
        for name in self.habits.keys() {
            let Some(id) = self.runs(name) else { continue };
            exports.push(Arc::new(Export {
                address: address(name),
                content: Content::Unknown(String::new()),
                revision: id as i64,
                labels: BTreeMap::new(),
                to: HostSelector::Names(Vec::new()),
            }));
        }
        RolloutEvent::Cluster(RolloutCluster {
            deploys: self.deploys.clone(),
            hosts: self.hosts(),
            exports: Arc::new(exports),
            digest: "digest".to_owned(),
            published: 0,
        })
    }

    fn check(&mut self, request: &CheckRequest) -> RolloutEvent {
        let mut prediction = RolloutPrediction::default();
        for (name, habit) in &self.habits {
            let gets = request.after.of_host(name).map(|(id, _)| id);
            if !habit.collects() && (request.new.is_none() || gets == request.new) {
                prediction.hosts.push(name.clone());
                prediction.tries.insert(name.clone(), Changes::from([String::new()]));
            }
            let shifts = &mut prediction.shifts;
            match (habit, request.new.is_some()) {
                (Habit::Gains, true) | (Habit::Loses, false) => shifts.gaining.insert(name.clone()),
                (Habit::Gains, false) | (Habit::Loses, true) => shifts.losing.insert(name.clone()),
                _ => false,
            };
            if *habit == Habit::Slow {
                prediction.probe_timeouts.insert(name.clone(), Duration::from_secs(120));
            }
        }

        self.checks += 1;
        if self.turns_harmful && self.checks > 1 {
            prediction.harms.changes.insert(DestructiveChange {
                effect: Risk::StopsService,
                subject: "svc[web]".to_owned(),
                host: prediction.hosts[0].clone(),
                needs_consent: true,
            });
        }
        RolloutEvent::Checked(Box::new(prediction))
    }

    /// Logs a record as its number and the hosts that should run it, or as `back` and these hosts.
    fn write(&mut self, records: Vec<(u64, DeployRecord)>) -> RolloutEvent {
        for (id, record) in &records {
            let names = self.habits.iter().filter(|(_, habit)| !habit.collects());
            let names = names.map(|(name, _)| name).filter(|name| record.is_for(name));
            let has_left = |name: &&HostName| record.is_rolled_back_for(name);
            self.log.push(match record.rolled_back {
                Some(_) => {
                    format!(
                        "back:{}",
                        String::from_iter(names.filter(has_left).map(HostName::as_str))
                    )
                }
                None => format!("{id}:{}", String::from_iter(names.map(HostName::as_str))),
            });
        }
        self.deploys = self.deploys.with(records);
        RolloutEvent::Stored
    }

    fn carry_out(&mut self, effect: RolloutEffect) -> Option<RolloutEvent> {
        let answer = match effect {
            RolloutEffect::ReadCluster => self.cluster(),
            RolloutEffect::ReadDeploys(_) => RolloutEvent::Deploys(self.deploys.clone()),
            RolloutEffect::ReadDigest => RolloutEvent::Digest("digest".to_owned()),
            RolloutEffect::Check(request) => self.check(&request),
            RolloutEffect::Confirm(seen) => RolloutEvent::Confirmed(seen),
            RolloutEffect::TryStore(_) if self.needs_lock => RolloutEvent::NeedsLock,
            RolloutEffect::TryStore(upload) => self.write(vec![(upload.id, upload.record)]),
            RolloutEffect::Lock => {
                self.is_locked = true;
                self.cluster()
            }
            RolloutEffect::Store(upload) => {
                assert!(self.is_locked);
                self.write(vec![(upload.id, upload.record)])
            }
            RolloutEffect::StoreRecords(records) => {
                assert!(self.is_locked);
                self.write(records)
            }
            RolloutEffect::Watch(_) => {
                assert!(!self.is_locked, "nobody waits with the lock");
                self.is_watched = true;
                self.has_news = true;
                RolloutEvent::Watching
            }
            RolloutEffect::AskCollectors(request, _) => {
                self.is_watched = true;
                self.has_news = true;
                self.log.push(format!("ask:{}", String::from_iter(request.collectors)));
                RolloutEvent::Asked(self.log.len() as i64)
            }
            RolloutEffect::WakeAt(_) if std::mem::take(&mut self.has_news) => {
                RolloutEvent::Hosts(self.hosts())
            }
            RolloutEffect::WakeAt(time) => {
                assert!(self.is_watched && time > self.now);
                self.now = time;
                self.has_news = self.habits.values().any(|habit| *habit == Habit::Slow);
                RolloutEvent::Due
            }
            RolloutEffect::WatchHealth { hosts, time, .. } => {
                self.log.push(format!(
                    "health:{}",
                    String::from_iter(hosts.iter().map(HostName::as_str))
                ));
                let Some(sick) = hosts.iter().find(|name| self.habits[*name] == Habit::Sickens)
                else {
                    self.now += time;
                    return Some(self.cluster());
                };
                self.habits.insert(sick.clone(), Habit::Fails);
                let state = HostState::Failed { count: 1, names: Vec::new() };
                RolloutEvent::Unhealthy([(sick.clone(), state)].into())
            }
            RolloutEffect::AskErrors(hosts) => {
                self.log.push(format!(
                    "errors:{}",
                    String::from_iter(hosts.iter().map(HostName::as_str))
                ));
                RolloutEvent::Errors(Vec::new())
            }
            RolloutEffect::Unlock => {
                self.is_locked = false;
                return None;
            }
            RolloutEffect::Unwatch => {
                self.is_watched = false;
                return None;
            }
            RolloutEffect::NoteOutcomes(records) => {
                for (id, noted) in records {
                    let mut stored = self.deploys.get(id).unwrap().clone();
                    stored.failed.extend(noted.failed);
                    stored.recovered = noted.recovered;
                    stored.health.merge(noted.health);
                    self.deploys = self.deploys.with([(id, stored)]);
                }
                return None;
            }
            RolloutEffect::Report(progress) => {
                self.reports.push((self.now, progress));
                return None;
            }
            RolloutEffect::Clean | RolloutEffect::Finish(_) => return None,
        };
        Some(answer)
    }

    /// A watch keeps trying instead.
    fn can_fail(&self, effect: &RolloutEffect) -> bool {
        !matches!(effect, RolloutEffect::Watch(_))
            && self.clone().carry_out(effect.clone()).is_some()
    }

    /// Runs a command such as `deploy 1,all healthy`. Returns `None` if it is killed.
    fn run(&mut self, command: &str) -> Option<Result<RolloutOutcome, RolloutError>> {
        let mut machine = machine(command);
        let mut next = Some(self.cluster());
        self.effects = 0;
        loop {
            let event = next.take().expect("the last effect has an answer");
            for effect in machine.step(self.now, event) {
                assert!(next.is_none(), "{effect:?} follows an effect with an answer");
                if let RolloutEffect::Finish(result) = effect {
                    assert!(!self.is_locked && !self.is_watched, "{result:?}");
                    return Some(*result);
                }
                if let Some((start, lines)) = self.rival
                    && self.log.len() >= lines
                    && format!("{effect:?}").starts_with(start)
                {
                    self.rival = None;
                    self.deploys = self.deploys.with([(3, record("rival"))]);
                }

                self.effects += 1;
                let mishap = self.mishap.take_if(|(number, _)| *number == self.effects);
                next = match mishap {
                    Some((_, Mishap::Killed)) => {
                        self.is_locked = false;
                        self.is_watched = false;
                        return None;
                    }
                    Some(_) if self.can_fail(&effect) => {
                        Some(RolloutEvent::Failed("no answer".to_owned()))
                    }
                    _ => self.carry_out(effect),
                };
            }
        }
    }

    /// The log of a command, and how it has ended.
    fn story(&mut self, command: &str) -> String {
        let end = match self.run(command).unwrap() {
            Ok(RolloutOutcome::Deployed(result)) if result.has_failed() => "failed".to_owned(),
            Ok(RolloutOutcome::Deployed(_)) => "deployed".to_owned(),
            Ok(RolloutOutcome::TurnedBack(..)) => "turned back".to_owned(),
            Ok(RolloutOutcome::RolledBack(result)) => format!("rolled back {:?}", result.ids),
            Ok(other) => format!("{other:?}"),
            Err(error) => {
                let cause = format!("{:?}", error.cause);
                let word = cause.split(['(', ' ']).next().unwrap();
                let left = error.unfinished_deploy.map(|id| format!(", {id} unfinished"));
                format!("{word}{}", left.unwrap_or_default())
            }
        };
        format!("{} > {end}", std::mem::take(&mut self.log).join(" ")).trim_start().to_owned()
    }

    /// The deploy that each host should run.
    fn assignment(&self) -> Vec<u64> {
        self.habits.keys().map(|name| self.deploys.of_host(name).unwrap().0).collect()
    }
}

fn machine(command: &str) -> RolloutMachine {
    let mut settings = RolloutSettings { wait: WAIT, ..RolloutSettings::default() };
    let mut deploy = DeployRequest::new(record("new"));
    let mut rollback = RollbackRequest::default();
    for word in command.split(' ').skip(1) {
        match word {
            "healthy" => deploy.healthy_for = Some(Duration::from_secs(60)),
            "online" => deploy.require_online = true,
            "no-wait" => settings.wait = Duration::ZERO,
            "default-wait" => settings.waits_for_probes = true,
            "quiet" => settings.quiet_time = Duration::from_secs(10),
            "from-2" => rollback.from = Some(2),
            "dry" => rollback.is_dry_run = true,
            steps => settings.steps = steps.split(',').map(|step| step.parse().unwrap()).collect(),
        }
    }
    if command.starts_with("deploy") {
        RolloutMachine::new(RolloutGoal::Deploy(Box::new(deploy)), settings)
    } else {
        RolloutMachine::new(RolloutGoal::Rollback(rollback), settings)
    }
}

#[test]
fn deploy_goes_on_only_after_a_good_step() {
    for (command, hosts, wanted) in [
        ("deploy", "a b", "2:ab > deployed"),
        ("deploy", "a b:fails", "2:ab errors:b > failed"),
        ("deploy no-wait", "a b", "2:ab > failed"),
        ("deploy online", "a b:offline", "> Offline"),
        ("deploy 1,2,all", "a b c", "2:a 2:ab 2:abc > deployed"),
        ("deploy 1,all", "a:fails b", "2:a errors:a back:a > turned back"),
        ("deploy 1,all", "a:hangs b", "2:a back:a > turned back"),
        ("deploy 1,all", "a:dies b", "2:a back:a > turned back"),
        ("deploy 1,all", "a b c:fails", "2:a 2:abc errors:c back:c back:ac back:abc > turned back"),
        ("deploy 1,all", "a:offline b:paused c d", "2:c 2:abcd > deployed"),
        ("deploy 1,all", "a:offline b:paused", "> NoSteps"),
    ] {
        assert_eq!(Model::new(hosts).story(command), wanted, "{command} for {hosts}");
    }
}

#[test]
fn step_waits_for_its_collectors_and_then_for_health() {
    for (command, hosts, wanted) in [
        ("deploy", "a z:chokes", "2:a > deployed"),
        ("deploy 1,all", "a b z:collects", "ask:z 2:a ask:z 2:ab ask:z > deployed"),
        ("deploy 1,all", "a b z:limps", "ask:z 2:a ask:z 2:ab ask:z > deployed"),
        ("deploy 1,all", "a b z:chokes", "ask:z 2:a ask:z errors:z back:a ask:z > turned back"),
        ("deploy 1 healthy", "a z:collects", "ask:z 2:a ask:z health:a > deployed"),
        ("deploy healthy", "a b:sickens", "2:ab health:ab errors:b > failed"),
        ("deploy healthy", "a:fails", "2:a errors:a > failed"),
        ("deploy 1,all healthy", "a:sickens b", "2:a health:a errors:a back:a > turned back"),
    ] {
        assert_eq!(Model::new(hosts).story(command), wanted, "{command} for {hosts}");
    }
}

#[test]
fn rollback_takes_broken_hosts_first_and_never_stops() {
    for (command, hosts, wanted) in [
        ("rollback", "a b", "back:ab > rolled back [2]"),
        ("rollback 1", "a b c", "back:a back:ab back:abc > rolled back [2]"),
        ("rollback 1", "a b c:fails", "back:c back:ac back:abc > rolled back [2]"),
        ("rollback 1", "a b z:limps", "back:a ask:z back:ab ask:z > rolled back [2]"),
        ("rollback 1 dry", "a b", r#"> Planned { ids: [2], steps: [["a"], ["b"]] }"#),
    ] {
        assert_eq!(Model::deployed(hosts).story(command), wanted, "{command} for {hosts}");
    }
}

#[test]
fn steps_add_a_service_before_they_take_it_away() {
    let mut model = Model::new("a:loses b c:gains");
    assert_eq!(model.story("deploy 1,all"), "2:c 2:bc 2:abc > deployed");
    assert_eq!(model.story("rollback 1"), "back:a back:ab back:abc > rolled back [2]");
}

#[test]
fn named_steps_go_in_their_order_and_back_in_reverse() {
    for (command, hosts, wanted) in [
        ("deploy c,a,b", "a b c d", "2:c 2:ac 2:abc > deployed"),
        (
            "deploy c,b,a",
            "a:fails b c",
            "2:c 2:bc 2:abc errors:a back:a back:ab back:abc > turned back",
        ),
        (
            "deploy a,b,all",
            "a b c d:fails",
            "2:a 2:ab 2:abcd errors:d back:d back:cd back:bcd back:abcd > turned back",
        ),
        ("deploy b,a", "a:offline b", "> NoSteps"),
        ("deploy 1,all", "a:waits b z", "2:a 2:az 2:abz > deployed"),
        ("deploy a,z", "a:waits z", "2:a > WrongOrder, 2 unfinished"),
    ] {
        assert_eq!(Model::new(hosts).story(command), wanted, "{command} for {hosts}");
    }

    for (rollback, wanted) in [
        ("rollback", "back:cd back:acd back:abcd"),
        ("rollback 1", "back:c back:cd back:acd back:abcd"),
        ("rollback b,a", "back:b back:ab back:abcd"),
        ("rollback all", "back:abcd"),
        ("rollback no-wait", "back:abcd"),
    ] {
        let mut model = Model::new("a b c d");
        model.story("deploy b,a,all");
        assert_eq!(model.story(rollback), format!("{wanted} > rolled back [2]"), "{rollback}");
    }
}

#[test]
fn wrong_order_can_be_continued_with_the_right_one() {
    let mut model = Model::new("a:waits z");
    model.story("deploy a,z");
    assert_eq!(model.story("deploy a,z"), "> WrongOrder, 2 unfinished");
    assert_eq!(model.story("deploy z,a"), "2:az > deployed");
}

#[test]
fn stop_at_any_moment_turns_the_deploy_back() {
    let command = "deploy 1,2,all healthy";
    let start = Model { stop_at: usize::MAX, ..Model::new("a:stops b c z:collects") };
    let mut undisturbed = start.clone();
    assert!(undisturbed.story(command).ends_with("> deployed"));

    // The last two effects only wait for news and end the watch.
    for stop_at in 0..undisturbed.effects - 1 {
        let mut model = Model { stop_at, ..start.clone() };
        let story = model.story(command);
        assert!(
            story.ends_with("> turned back") && story.contains(" back:a"),
            "{stop_at}: {story}"
        );
    }
}

#[test]
fn stop_does_not_wait_for_a_busy_host() {
    let mut model = Model::new("a:stops b:hangs c");
    assert_eq!(model.story("deploy 2,all"), "2:ab back:a back:ab > turned back");
    assert!(model.now < WAIT, "{:?}", model.now);
    assert_eq!(Model::new("a:stops b").story("deploy"), "2:ab > failed");
}

#[test]
fn default_wait_outlasts_the_timeout_of_a_probe() {
    for (command, hosts, wanted) in [
        ("deploy 1 default-wait", "a:slow", "2:a > deployed"),
        ("deploy default-wait", "a:slow", "2:a > deployed"),
        ("deploy 1", "a:slow", "2:a back:a > turned back"),
    ] {
        assert_eq!(Model::new(hosts).story(command), wanted, "{command} for {hosts}");
    }

    let mut model = Model::new("a:hangs b:slow");
    model.story("deploy 1 default-wait");
    assert_eq!(model.now, WAIT, "the probes of other hosts do not count");
}

#[test]
fn command_continues_from_what_the_store_has() {
    let on_b = || DeployRecord { on: Some(vec!["b".into()]), ..record("new") };
    let back = |later: &[&str]| {
        let later = later.iter().map(|host| vec![host.to_string()]).collect();
        let rolled_back = Some(RolledBack { later, ..RolledBack::default() });
        DeployRecord { rolled_back, ..record("new") }
    };
    for (stored, command, hosts, wanted) in [
        (record("new"), "deploy 1,all", "a b", "> deployed"),
        (on_b(), "deploy 2,all", "a b c", "2:ab 2:abc > deployed"),
        (on_b(), "deploy 2,all", "a b:fails c", "errors:b back:b > turned back"),
        (on_b(), "deploy 2,all", "a b:dies c", "> LostHost"),
        (back(&[]), "deploy", "a", "> Refused"),
        (back(&[]), "rollback from-2", "a", "> AlreadyRolledBack(2)"),
        (back(&["c", "b"]), "rollback", "a b c", "back:ac back:abc > rolled back [2]"),
        (back(&["c", "b"]), "rollback all", "a b c", "back:abc > rolled back [2]"),
        (back(&["c", "b"]), "rollback no-wait", "a b c", "> StepsNeedWait"),
    ] {
        let mut model = Model::new(hosts);
        model.deploys = model.deploys.with([(2, stored)]);
        assert_eq!(model.story(command), wanted, "{command} for {hosts}");
    }
}

#[test]
fn rollout_overrides_nothing_that_others_have_stored() {
    for (command, hosts, rival, wanted) in [
        ("deploy", "a", ("Lock", 0), "4:a > deployed"),
        ("deploy 1,all", "a b", ("Report(StepEnded", 1), "2:a > Refused, 2 unfinished"),
        ("deploy 1,all", "a b", ("Lock", 1), "2:a > Refused, 2 unfinished"),
        ("deploy 1", "a:fails", ("AskErrors", 1), "2:a errors:a > DeployOvertaken, 2 unfinished"),
        ("deploy 1", "a:fails", ("Lock", 2), "2:a errors:a > RollbackOvertaken, 2 unfinished"),
    ] {
        let mut model = Model { needs_lock: true, rival: Some(rival), ..Model::new(hosts) };
        assert_eq!(model.story(command), wanted, "{command} with {rival:?}");
    }
}

#[test]
fn step_stores_no_harm_that_the_operator_has_not_seen() {
    let mut model = Model { turns_harmful: true, ..Model::new("a b") };
    assert_eq!(model.story("deploy 1,all"), "> UnseenHarm");
}

#[test]
fn wait_reports_each_change_once_and_ends_at_its_limit() {
    for (command, wanted) in [
        ("deploy", "1 a b, 15 a b with a reason, 20 end"),
        ("deploy quiet", "10 a b, 15 a b with a reason, 20 end"),
        ("deploy no-wait", ""),
    ] {
        let mut model = Model::new("a:hangs b:paused c");
        model.run(command);

        let mut lines = Vec::new();
        for (time, progress) in model.reports {
            let text = match progress {
                RolloutProgress::WaitingForHosts { hosts, reason: None } => hosts.join(" "),
                RolloutProgress::WaitingForHosts { hosts, .. } => {
                    hosts.join(" ") + " with a reason"
                }
                RolloutProgress::WaitEnded(_) => "end".to_owned(),
                _ => continue,
            };
            lines.push(format!("{} {text}", time.as_secs()));
        }
        assert_eq!(lines.join(", "), wanted, "{command}");
    }
}

/// The commands that the next two tests disturb at each of their effects.
fn long_commands() -> [(&'static str, Model); 4] {
    [
        ("deploy 1,2,all healthy", Model::new("a b c z:collects")),
        ("deploy 1,2,all", Model { needs_lock: true, ..Model::new("a b c") }),
        ("deploy 1,2,all", Model::new("a b:fails c z:collects")),
        ("rollback 1 from-2", Model::deployed("a b c z:collects")),
    ]
}

#[test]
fn command_that_is_killed_at_any_effect_can_be_finished() {
    for (command, start) in long_commands() {
        let mut undisturbed = start.clone();
        undisturbed.run(command).unwrap().unwrap();

        for number in 1..=undisturbed.effects {
            let mut model = Model { mishap: Some((number, Mishap::Killed)), ..start.clone() };
            assert!(model.run(command).is_none());

            let has_turned = model.deploys.get(2).is_some_and(|new| new.rolled_back.is_some());
            model.run(if has_turned { "rollback from-2" } else { command }).unwrap().unwrap();
            assert_eq!(model.assignment(), undisturbed.assignment(), "{command}, effect {number}");
        }
    }
}

#[test]
fn error_at_any_effect_names_what_is_left_in_the_store() {
    for (command, start) in long_commands() {
        let mut undisturbed = start.clone();
        undisturbed.run(command);

        for number in 1..=undisturbed.effects {
            let mut model = Model { mishap: Some((number, Mishap::StoreFails)), ..start.clone() };
            let Err(error) = model.run(command).unwrap() else {
                assert_eq!(model.assignment(), undisturbed.assignment(), "{command}, {number}");
                continue;
            };

            let is_deployed = command.starts_with("deploy") && model.deploys.is_known(2);
            let wanted = RolloutError {
                cause: StopCause::Failed("no answer".to_owned()),
                unfinished_deploy: is_deployed.then_some(2),
                unfinished_rollback: model.deploys.unfinished_rollback(&model.hosts()),
            };
            assert_eq!(error, wanted, "{command}, effect {number}");
        }
    }
}
