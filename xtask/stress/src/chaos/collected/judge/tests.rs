//! Tests the judge with short timelines.

use super::super::timeline::Goal;
use super::*;

/// The entries of a file in which all three hosts have their first edition.
const ALL: [(u8, u32); 3] = [(1, 1), (2, 1), (3, 1)];
const WITHOUT_H2: [(u8, u32); 2] = [(1, 1), (3, 1)];

/// A run of three hosts, of which h3 is watched. It starts with all files right.
struct Run {
    layout: Layout,
    recipe: Recipe,
    now: Duration,
    moments: Vec<Moment>,
}

impl Run {
    fn of(recipe: Recipe) -> Run {
        let mut run = Run::before_any_file(recipe);
        for file in run.layout.files() {
            let listed = ALL.into_iter().filter(|(host, _)| file.recipe.lists(file.host, *host));
            let text = file.recipe.render(&listed.collect());
            run = run.then(Event::Changed { file, text: Some(text.clone()) });
            run = run.then(Event::Reloaded { file, text });
        }
        run.then(Event::Awaited(Goal::Settled)).wait(10)
    }

    fn before_any_file(recipe: Recipe) -> Run {
        let layout = Layout { hosts: 3, voters: 1, older: Vec::new() };
        let mut run = Run { layout, recipe, now: Duration::ZERO, moments: Vec::new() };
        for host in 1..=3 {
            for recipe in Recipe::ALL {
                run = run.then(Event::Edited { host, recipe, edition: Some(1) });
            }
        }
        run
    }

    fn file(&self) -> CollectedFile {
        CollectedFile { host: 3, recipe: self.recipe }
    }

    fn then(mut self, event: Event) -> Run {
        self.moments.push(Moment { at: self.now, event });
        self
    }

    fn wait(mut self, seconds: u64) -> Run {
        self.now += Duration::from_secs(seconds);
        self
    }

    fn h2_exports(self, edition: Option<u32>) -> Run {
        let recipe = self.recipe;
        self.then(Event::Edited { host: 2, recipe, edition })
    }

    fn writes(self, entries: &[(u8, u32)]) -> Run {
        let file = self.file();
        let text = Some(file.recipe.render(&entries.iter().copied().collect()));
        self.then(Event::Changed { file, text })
    }

    fn reloads(self, entries: &[(u8, u32)]) -> Run {
        let file = self.file();
        let text = file.recipe.render(&entries.iter().copied().collect());
        self.then(Event::Reloaded { file, text })
    }

    /// The findings for the watched file.
    fn findings(&self) -> Vec<Finding> {
        let mut findings = judge(&self.layout, &self.moments);
        findings.retain(|finding| finding.file == self.file());
        findings
    }

    fn breaches(&self) -> Vec<Breach> {
        self.findings().iter().map(|finding| finding.breach).collect()
    }
}

#[test]
fn file_may_lag_and_skip_editions() {
    let run = Run::of(Recipe::Backends).h2_exports(Some(2)).h2_exports(None).h2_exports(Some(3));
    let run = run.h2_exports(Some(4)).writes(&WITHOUT_H2).writes(&[(1, 1), (2, 4), (3, 1)]);
    assert_eq!(judge(&run.layout, &run.moments), []);
}

#[test]
fn older_edition_after_a_newer_one_went_back() {
    let run = Run::of(Recipe::Backends).h2_exports(Some(2)).writes(&[(1, 1), (2, 2), (3, 1)]);
    assert_eq!(run.writes(&ALL).breaches(), [Breach::WentBack]);
}

#[test]
fn withdrawn_entry_that_returns_went_back() {
    let run = Run::of(Recipe::KnownHosts).h2_exports(None).writes(&WITHOUT_H2).writes(&ALL);
    assert_eq!(run.breaches(), [Breach::WentBack]);
}

#[test]
fn dropped_host_returns_only_if_it_runs_again() {
    let dropped = || Run::of(Recipe::Backends).then(Event::Killed(2)).wait(10).writes(&WITHOUT_H2);
    assert_eq!(dropped().writes(&ALL).breaches(), [Breach::WentBack]);
    assert_eq!(dropped().then(Event::Started(2)).writes(&ALL).breaches(), []);
}

#[test]
fn old_withdrawal_does_not_excuse_a_later_loss() {
    let run = Run::of(Recipe::Backends).h2_exports(None).h2_exports(Some(2));
    let run = run.writes(&[(1, 1), (2, 2), (3, 1)]).writes(&WITHOUT_H2);
    assert_eq!(run.breaches(), [Breach::LostRunningHost]);
}

#[test]
fn time_of_an_outage_does_not_count_as_absence() {
    let run = Run::of(Recipe::Backends).then(Event::OutageBegan).then(Event::Paused(2)).wait(70);
    let run = run.then(Event::Resumed(2)).then(Event::OutageEnded).wait(1).writes(&WITHOUT_H2);
    assert_eq!(run.breaches(), [Breach::LostRunningHost]);
}

#[test]
fn dead_host_may_leave_only_after_its_lifetime() {
    for (recipe, seconds, wanted) in [
        (Recipe::Backends, 1, &[Breach::LostRunningHost][..]),
        (Recipe::Backends, 7, &[]),
        (Recipe::Targets, 20, &[Breach::LostRunningHost]),
        (Recipe::Targets, 40, &[]),
        (Recipe::KnownHosts, 1000, &[Breach::LostRunningHost]),
    ] {
        let run = Run::of(recipe).then(Event::Killed(2)).wait(seconds).writes(&WITHOUT_H2);
        assert_eq!(run.breaches(), wanted, "{recipe:?} after {seconds} s");
    }
}

#[test]
fn absence_excuses_nothing_once_all_was_right_again() {
    let back = || {
        let run = Run::of(Recipe::Backends).then(Event::Killed(2)).wait(8).then(Event::Started(2));
        run.then(Event::Awaited(Goal::Settled))
    };
    assert_eq!(back().wait(2).writes(&WITHOUT_H2).breaches(), []);
    assert_eq!(back().wait(20).writes(&WITHOUT_H2).breaches(), [Breach::LostRunningHost]);
}

#[test]
fn grant_for_a_lost_key_must_stay() {
    for loss in [Event::LostStateDirectory(3), Event::LostKey(3)] {
        let run = Run::of(Recipe::Grants).then(loss).writes(&WITHOUT_H2);
        assert_eq!(run.breaches(), [Breach::LostUnusableEntry]);
    }
}

#[test]
fn first_version_needs_only_the_own_entry() {
    let first = |entries| Run::before_any_file(Recipe::KnownHosts).writes(entries).breaches();
    assert_eq!(first(&[(3, 1)]), []);
    assert_eq!(first(&[(1, 1)]), [Breach::LostOwnEntry]);
}

#[test]
fn dead_host_must_be_gone_when_it_is_due() {
    let dead = || Run::of(Recipe::Backends).then(Event::Killed(2)).wait(25);
    let due = Event::Awaited(Goal::Departed(vec![2]));
    assert_eq!(dead().then(due.clone()).breaches(), [Breach::KeptDeadHost]);
    assert_eq!(dead().writes(&WITHOUT_H2).then(due).breaches(), []);
}

#[test]
fn unknown_edition_or_host_is_invented() {
    for entries in [&[(1, 1), (2, 9), (3, 1)][..], &[(1, 1), (2, 1), (3, 1), (4, 1)]] {
        assert_eq!(Run::of(Recipe::Backends).writes(entries).breaches(), [Breach::Invented]);
    }
}

#[test]
fn only_the_test_may_delete_a_file_and_it_must_return() {
    let file = Run::of(Recipe::Mesh).file();
    let missing = Event::Changed { file, text: None };
    let deleted = || Run::of(Recipe::Mesh).then(Event::Deleted(file)).then(missing.clone());
    let due = Event::Awaited(Goal::Repaired(file));
    assert_eq!(deleted().writes(&[(1, 1), (2, 1)]).then(due.clone()).breaches(), []);
    assert_eq!(deleted().then(due).breaches(), [Breach::NotRepaired]);
    assert_eq!(Run::of(Recipe::Mesh).then(missing).breaches(), [Breach::LostRunningHost]);
}

#[test]
fn file_and_service_must_end_with_the_newest_exports() {
    let newest = [(1, 1), (2, 2), (3, 1)];
    let edited = || Run::of(Recipe::Targets).h2_exports(Some(2));
    let at_end = |run: Run| run.then(Event::Awaited(Goal::Settled)).breaches();
    assert_eq!(at_end(edited()), [Breach::EndedWrong]);
    assert_eq!(at_end(edited().writes(&newest)), [Breach::EndedWrong]);
    assert_eq!(at_end(edited().writes(&newest).reloads(&newest)), []);
}

#[test]
fn kill_excuses_only_the_reload_of_an_earlier_change() {
    let newest = [(1, 1), (2, 2), (3, 1)];
    let edited = || Run::of(Recipe::Targets).h2_exports(Some(2));
    let restarted = |run: Run| run.then(Event::Killed(3)).then(Event::Started(3));
    let at_end = |run: Run| run.then(Event::Awaited(Goal::Settled)).breaches();
    assert_eq!(at_end(restarted(edited().writes(&newest))), []);
    assert_eq!(at_end(restarted(edited()).writes(&newest)), [Breach::EndedWrong]);
}

#[test]
fn reload_reveals_a_version_that_was_not_recorded() {
    let run = Run::of(Recipe::Backends).reloads(&WITHOUT_H2);
    assert_eq!(run.breaches(), [Breach::LostRunningHost]);
}

#[test]
fn finding_names_file_host_time_and_faults() {
    let run = Run::of(Recipe::Backends).then(Event::OutageBegan).then(Event::Killed(3)).wait(1);
    let run = run.then(Event::Started(3)).wait(1).writes(&[(3, 1)]).reloads(&[(3, 1)]);
    let findings: Vec<String> = run.findings().iter().map(Finding::to_string).collect();
    let wanted = "went-back: backends on h3 at 12.00 s: h1 is missing, h2 is missing, and the \
                  service was reloaded; after 10.00 s store down, 10.00 s h3 killed, 11.00 s h3 \
                  started";
    assert_eq!(findings, [wanted]);
}
