//! Judges each reload and each restart in the journal, and the state after each action.
//!
//! The journal has the true order of events, because all hosts append to one file. Each action
//! begins when all services are right, so only that action can explain a change.

use std::collections::{BTreeMap, BTreeSet};

use super::intent::Intent;
use super::plan::{Action, Pace};
use super::site::{Service, parse_entries, parse_entry};
use crate::chaos::collected::Breach;
use crate::chaos::collected::timeline::Layout;
use crate::chaos::recipes::Entries;

/// How many steps of [`Pace::InSteps`] have a single host.
const SINGLE_STEPS: usize = 2;

/// The entries of each service of each host.
pub(super) type Lists = BTreeMap<(u8, Service), Entries>;

pub(super) struct Judge {
    layout: Layout,
    pub(super) intent: Intent,
    /// The intent before the present action.
    before: Intent,
    /// `None` during the first deploy, in which the lists fill up.
    action: Option<Action>,
    loaded: Lists,
    /// The hosts that have begun to restart with the wanted release during this action, in order.
    restarting: Vec<u8>,
    /// Those of them that are up again.
    restarted: BTreeSet<u8>,
    /// The hosts whose application is down now, with any release.
    down: BTreeSet<u8>,
    pub(super) reloads: usize,
    pub(super) findings: Vec<(Breach, String)>,
}

impl Judge {
    pub(super) fn new(layout: &Layout) -> Judge {
        Judge {
            layout: layout.clone(),
            intent: Intent::default(),
            before: Intent::default(),
            action: None,
            loaded: Lists::new(),
            restarting: Vec::new(),
            restarted: BTreeSet::new(),
            down: BTreeSet::new(),
            reloads: 0,
            findings: Vec::new(),
        }
    }

    pub(super) fn begin(&mut self, action: &Action) {
        self.before = self.intent.clone();
        self.intent.apply(action);
        self.action = Some(action.clone());
        self.restarting.clear();
        self.restarted.clear();
        if let Action::Kill(host) = action {
            self.down.remove(host);
        }
    }

    pub(super) fn report(&mut self, breach: Breach, detail: &str) {
        let action = self.action.as_ref().map_or("the first deploy".to_owned(), Action::to_string);
        self.findings.push((breach, format!("{}: {detail}; after: {action}", breach.name())));
    }

    pub(super) fn read_line(&mut self, line: &str) {
        if self.try_line(line).is_none() {
            self.report(Breach::Invented, &format!("the journal has {line:?}"));
        }
    }

    fn try_line(&mut self, line: &str) -> Option<()> {
        self.check_lock(line);
        match line.split_once(' ')? {
            ("#", _) => {}
            ("down" | "up", entry) if parse_entry(entry)?.1 != self.intent.site.release => {}
            ("down", entry) => self.check_restart(parse_entry(entry)?.0),
            ("up", entry) => drop(self.restarted.insert(parse_entry(entry)?.0)),
            (name, rest) => {
                let service = Service::ALL.into_iter().find(|it| it.name() == name)?;
                let (host, text) = rest.strip_prefix('h')?.split_once(' ')?;
                let host = host.parse().ok()?;
                let entries = parse_entries(text)?;
                if let Some(breach) = self.breach_of_reload(host, service, &entries) {
                    self.report(
                        breach,
                        &format!("{name} on h{host} has loaded {}", listed(&entries)),
                    );
                }
                self.loaded.insert((host, service), entries);
                self.reloads += 1;
            }
        }
        Some(())
    }

    fn check_lock(&mut self, line: &str) -> Option<()> {
        let (word, entry) = line.split_once(' ')?;
        let (host, _) = parse_entry(entry)?;
        self.down.remove(&host);
        if word == "down" {
            if let Some(other) = self.down.first() {
                let detail = format!("h{host} restarts while h{other} is down");
                self.report(Breach::RestartedTogether, &detail);
            }
            self.down.insert(host);
        }
        Some(())
    }

    fn guard_min(&self) -> usize {
        usize::from(self.layout.hosts) - 1
    }

    fn breach_of_reload(&self, host: u8, service: Service, entries: &Entries) -> Option<Breach> {
        // During the first deploy, the lists fill up.
        self.action.as_ref()?;
        let is_guarded = Service::GUARDED.contains(&service);
        // The operator confirms each change that deselects hosts.
        let is_confirmed = !self.before.selects_all() || !self.intent.selects_all();
        if is_guarded && !is_confirmed && entries.len() < self.guard_min() {
            return Some(Breach::BrokeGuard);
        }

        let wanted = self.intent.selected(self.layout.hosts);
        let last = self.loaded.get(&(host, service))?;
        if entries.keys().any(|it| !wanted.contains_key(it) && !last.contains_key(it)) {
            return Some(Breach::WentBack);
        }
        // While old and new names do not match, only the guard keeps entries.
        let is_renamed =
            is_guarded && self.before.site.export_suffix != self.intent.site.export_suffix;
        // Labels return one by one, so a hold can end before a kept host is selected again.
        let earlier = self.before.selected(self.layout.hosts);
        let must_stay = |it: &u8| earlier.contains_key(it) && wanted.contains_key(it);
        let has_lost = last.keys().any(|it| must_stay(it) && !entries.contains_key(it));
        (has_lost && !is_renamed).then_some(Breach::LostRunningHost)
    }

    fn check_restart(&mut self, host: u8) {
        let broken = match self.action {
            Some(Action::Deploy(_, Pace::InSteps) | Action::RollBack(Pace::InSteps)) => None,
            Some(Action::FailRollout(broken)) if broken != host => Some(broken),
            _ => return,
        };
        let earlier: Vec<u8> = self.restarting.iter().copied().take(SINGLE_STEPS).collect();
        self.restarting.push(host);

        if let Some(other) = broken.iter().chain(&earlier).find(|it| !self.restarted.contains(it)) {
            return self
                .report(Breach::SkippedStep, &format!("h{host} restarts before h{other} is back"));
        }
        for other in earlier {
            let lagging = self
                .loaded
                .iter()
                .find(|(_, entries)| entries.get(&other) != Some(&self.intent.site.release));
            if let Some(((collector, service), _)) = lagging {
                let name = service.name();
                let detail =
                    format!("h{host} restarts before {name} on h{collector} has loaded h{other}");
                return self.report(Breach::SkippedStep, &detail);
            }
        }
    }

    /// The services that are not right yet, if their directories have these entries.
    pub(super) fn shortfalls(&self, files: &Lists) -> Vec<(Breach, String)> {
        let wanted = self.intent.selected(self.layout.hosts);
        let mut all = Vec::new();
        for (&(host, service), written) in files {
            if self.intent.dead.contains(&host) {
                continue;
            }
            // Two changes can exceed `max_drop` together, although neither has needed confirmation.
            let is_held = service == Service::Monitor
                && wanted.len() < self.guard_min()
                && !self.intent.accepted.contains(&host);
            let place = format!("{} on h{host} has {} on disk", service.name(), listed(written));
            let loaded = self.loaded.get(&(host, service));

            // What a guard holds was judged when the service loaded it.
            if !is_held && *written != wanted {
                all.push((Breach::EndedWrong, format!("{place} instead of {}", listed(&wanted))));
            } else if loaded != Some(written) {
                let loaded = loaded.map_or("nothing".to_owned(), listed);
                all.push((Breach::NotReloaded, format!("{place}, but has loaded {loaded}")));
            }
        }
        all
    }
}

fn listed(entries: &Entries) -> String {
    let words: Vec<String> =
        entries.iter().map(|(host, release)| format!("h{host}:{release}")).collect();
    format!("[{}]", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::super::plan::Edit;
    use super::*;

    /// Judges a journal of three hosts. Before the actions, two services on h1 have loaded all.
    fn judged(actions: &[Action], journal: &[&str]) -> Judge {
        let mut judge = Judge::new(&Layout { hosts: 3, voters: 1, older: Vec::new() });
        judge.read_line("balancer h1 h1:0 h2:0 h3:0");
        judge.read_line("firewall h1 h1:0 h2:0 h3:0");
        actions.iter().for_each(|action| judge.begin(action));
        journal.iter().for_each(|line| judge.read_line(line));
        judge
    }

    fn breaches(actions: &[Action], journal: &[&str]) -> Vec<Breach> {
        judged(actions, journal).findings.into_iter().map(|(breach, _)| breach).collect()
    }

    #[test]
    fn guard_gives_way_only_to_a_confirmed_loss() {
        let release = [Action::Deploy(Edit::Release, Pace::AtOnce)];
        assert_eq!(breaches(&release, &["balancer h1 h1:0"]), [Breach::BrokeGuard]);
        let confirmed = [Action::Mislabel(vec![2, 3])];
        assert_eq!(breaches(&confirmed, &["balancer h1 h1:0"]), []);
        let returned = ["balancer h1 h1:0", "balancer h1 h1:0 h2:0"];
        assert_eq!(breaches(&confirmed, &returned), [Breach::WentBack]);
    }

    #[test]
    fn only_a_renamed_export_may_shrink_a_list_to_its_guard() {
        let after = |edit, line| breaches(&[Action::Deploy(edit, Pace::InSteps)], &[line]);
        assert_eq!(after(Edit::RenameExport, "balancer h1 h1:0 h2:0"), []);
        assert_eq!(after(Edit::RenameExport, "balancer h1 "), [Breach::BrokeGuard]);
        assert_eq!(after(Edit::RenameExport, "balancer h1 h1:0 h1:0"), [Breach::Invented]);
        assert_eq!(after(Edit::RenameRules, "balancer h1 h1:0 h2:0"), [Breach::LostRunningHost]);
    }

    #[test]
    fn deselected_host_must_leave_the_disk_and_the_service() {
        let shortfall = |on_disk, journal| {
            let files = Lists::from([((1, Service::Firewall), parse_entries(on_disk).unwrap())]);
            judged(&[Action::Mislabel(vec![2, 3])], journal).shortfalls(&files).pop().map(|it| it.0)
        };
        assert_eq!(shortfall("h1:0 h2:0 h3:0", &[]), Some(Breach::EndedWrong));
        assert_eq!(shortfall("h1:0", &[]), Some(Breach::NotReloaded));
        assert_eq!(shortfall("h1:0", &["firewall h1 h1:0"]), None);
    }

    #[test]
    fn step_waits_for_its_host_and_for_each_reload() {
        let release = [Action::Deploy(Edit::Release, Pace::InSteps)];
        let journal = [
            "down h1:1",
            "up h1:1",
            "balancer h1 h1:1 h2:0 h3:0",
            "firewall h1 h1:1 h2:0 h3:0",
            "down h2:1",
        ];
        assert_eq!(breaches(&release, &journal), []);
        for skipped in 1..=3 {
            let mut journal = journal.to_vec();
            journal.remove(skipped);
            assert_eq!(breaches(&release, &journal).last(), Some(&Breach::SkippedStep));
        }
    }

    #[test]
    fn broken_host_goes_back_first() {
        let failure = [Action::FailRollout(3)];
        let journal = ["down h1:1", "up h1:1", "down h3:0", "up h3:0", "down h1:0"];
        assert_eq!(breaches(&failure, &journal), []);
        assert_eq!(breaches(&failure, &["down h1:0"]), [Breach::SkippedStep]);
    }

    #[test]
    fn hosts_restart_one_at_a_time() {
        let release = [Action::Deploy(Edit::Release, Pace::AtOnce)];
        assert_eq!(breaches(&release, &["down h1:1", "up h1:1", "down h3:1"]), []);
        assert_eq!(breaches(&release, &["down h1:1", "down h3:1"]), [Breach::RestartedTogether]);
    }
}
