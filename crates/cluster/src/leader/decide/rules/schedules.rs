//! Tests the decisions by running random sequences of events on the cluster model. Such a sequence
//! is called a history. Hosts die and return, ask to leave, or are added manually. A membership
//! change can get stuck or be cancelled. It can also succeed even though etcd's response is lost.
//!
//! `QUORATE_SCHEDULES=N` tests N histories. `QUORATE_SCHEDULE=S` repeats the history with seed S. A
//! failed test prints its seed.

use dice::Dice;

use super::super::Action;
use super::model::{
    Health, Host, Model, PLAIN, Policy, check_allowed, check_removed, check_step, host_of, leaders,
    model,
};
use super::next;
use crate::records::keys::ChangeKind;

/// How many random steps the test simulates for each seed.
const STEPS: u64 = 40;

/// Prints the seed when an invariant is broken.
struct Named(u64);

impl Drop for Named {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("QUORATE_SCHEDULE={}", self.0);
        }
    }
}

/// A cluster with one voter and some spares.
fn begin(dice: &mut Dice) -> Model {
    let mut hosts = vec![Host::Voter(Health::Up, false)];
    hosts.resize(2 + dice.index(8), Host::Spare);
    let zones = dice.index(4) as u8;
    let policy = Policy {
        desired: 1 + dice.index(7) as u16,
        floor: 1 + dice.index(8).saturating_sub(5) as u16,
        allow_even: dice.index(4) == 0,
        strict: dice.index(4) == 0,
    };
    let mut begun = model(&hosts, policy);
    for zone in &mut begun.zones {
        *zone = if zones == 0 { 0 } else { 1 + dice.index(usize::from(zones)) as u8 };
    }
    begun
}

/// Applies a random outside event, such as a failure, to a host.
fn misfortune(model: &mut Model, dice: &mut Dice) {
    if dice.index(12) == 0 {
        model.policy.desired = 1 + dice.index(7) as u16;
    }
    let n = dice.index(model.hosts.len());
    let lucky = dice.index(3) > 0;
    model.hosts[n] = match model.hosts[n] {
        Host::Voter(Health::Up, _) if !lucky => Host::Voter(Health::Down, false),
        Host::Voter(Health::Up, _) => Host::Voter(Health::Up, true),
        Host::Voter(Health::Down, leaving) if !lucky => Host::Voter(Health::Dead, leaving),
        Host::Voter(_, leaving) => Host::Voter(Health::Up, leaving),
        Host::Stranger(Health::Up) => Host::Stranger(Health::Down),
        Host::Stranger(_) => Host::Stranger(Health::Up),
        Host::Learner { lost: true, .. } => return,
        Host::Learner { ready: false, .. } if lucky => {
            Host::Learner { ready: true, stable: dice.index(2) == 0, lost: false }
        }
        Host::Learner { ready, stable, .. } => {
            Host::Learner { ready: ready && lucky, stable: stable && lucky, lost: !lucky }
        }
        Host::Spare => Host::Barred,
        // Simulate an operator who manually adds a voter that is down. The extra voter can raise
        // the quorum by one, but cannot vote. So the test adds the voter only if the cluster can
        // tolerate a failure.
        Host::Absent if dice.index(6) == 0 && model.observe().votes().tolerance() > 0 => {
            Host::Stranger(Health::Down)
        }
        Host::Barred | Host::Absent => Host::Spare,
    };
}

/// If the leader is down, picks a random running voter as the new leader. If all voters are down,
/// `Model::observe` reports no leader.
fn elect(model: &mut Model, dice: &mut Dice) {
    let able = leaders(&model.hosts);
    if !able.contains(&model.leader) && !able.is_empty() {
        model.leader = able[dice.index(able.len())];
    }
}

/// Simulates one round of the controller. In a round, the controller either starts a membership
/// change or continues an unfinished change.
fn turn(model: &mut Model, dice: &mut Dice) {
    let before = model.observe();
    let Some(action) = model.ticket.clone() else {
        let Some(action) = next(&before) else { return };
        check_allowed(&before, &action);
        match action {
            Action::MoveLeader { .. } => model.obey(&action),
            _ => model.ticket = Some(action),
        }
        return;
    };
    assert_eq!(next(&before), None, "I3: decides although a change is open");
    let (kind, member) = match &action {
        Action::AddLearner { .. } => (ChangeKind::Add, 0),
        Action::Promote { id } => (ChangeKind::Promote, *id),
        Action::Remove { id, .. } => (ChangeKind::Remove, *id),
        Action::MoveLeader { .. } => return,
    };
    let made = match &action {
        Action::AddLearner { host } => {
            matches!(model.hosts[host.parse::<usize>().unwrap()], Host::Learner { .. })
        }
        Action::Promote { id } => before.voters.iter().any(|v| v.id == *id),
        _ => {
            !before.voters.iter().any(|v| v.id == member)
                && !before.learners.iter().any(|l| l.id == member)
        }
    };
    // The membership change may have become impossible since it began, for example because the
    // learner is no longer ready. etcd or the controller then rejects the change.
    let fits = match &action {
        Action::AddLearner { host } => {
            let strict = model.policy.strict && before.voters_up() < before.voters.len();
            model.hosts[host.parse::<usize>().unwrap()] == Host::Spare && !strict
        }
        Action::Promote { id } => {
            let host = model.hosts[host_of(*id)];
            matches!(host, Host::Learner { ready: true, lost: false, .. })
        }
        _ => true,
    };
    if made || !fits || !before.is_still_safe(kind, member) {
        model.ticket = None;
        return;
    }
    match dice.index(4) {
        // The request gets lost.
        0 => {}
        luck => {
            if kind == ChangeKind::Remove {
                check_removed(&before, member);
            }
            model.obey(&action);
            elect(model, dice);
            let mut after = model.observe();
            after.leader = before.leader;
            check_step(&before, &after, &action);
            // If `luck` is above 1, etcd's response arrives and the change is finished. Otherwise
            // the response gets lost. The controller then learns only in a later round that the
            // change was made.
            if luck > 1 {
                model.ticket = None;
            }
        }
    }
}

fn live(seed: u64) {
    let _named = Named(seed);
    let dice = &mut Dice::new(seed);
    let mut model = begin(dice);
    for _ in 0..STEPS {
        match dice.index(3) {
            0 => misfortune(&mut model, dice),
            1 => drop(model.learner_goes_on()),
            _ => turn(&mut model, dice),
        }
        elect(&mut model, dice);
    }
    model.ticket = None;
    if !leaders(&model.hosts).is_empty() {
        model.run();
    }
}

#[test]
fn random_schedules_of_a_cluster_violate_nothing() {
    let asked = |name| {
        let text = std::env::var(name).ok()?;
        Some(text.parse::<u64>().unwrap_or_else(|_| panic!("{name} is a number, not {text}")))
    };
    let seeds = match asked("QUORATE_SCHEDULE") {
        Some(seed) => seed..seed + 1,
        None => dice::shifted(0..asked("QUORATE_SCHEDULES").unwrap_or(2_000)),
    };
    println!("seeds {seeds:?}");
    seeds.for_each(live);
}

#[test]
fn change_that_became_unsafe_is_not_made() {
    let up = Host::Voter(Health::Up, false);
    let down = Host::Voter(Health::Down, false);
    let dead = Host::Voter(Health::Dead, false);
    let safe =
        |hosts: &[Host], kind, member| model(hosts, PLAIN).observe().is_still_safe(kind, member);
    assert!(safe(&[up, up, dead], ChangeKind::Remove, 3));
    assert!(!safe(&[up, up, down], ChangeKind::Remove, 3), "the voter is not dead");
    assert!(!safe(&[up, up, dead], ChangeKind::Remove, 2), "the voter is not leaving");
    let going = Host::Voter(Health::Up, true);
    assert!(safe(&[up, going, up], ChangeKind::Remove, 2));
    assert!(!safe(&[up, going, dead], ChangeKind::Remove, 2), "another voter died");
    assert!(!safe(&[going, up, up], ChangeKind::Remove, 1), "it leads");
    let ready = Host::Learner { ready: true, stable: true, lost: false };
    let unready = Host::Learner { ready: false, stable: false, lost: false };
    assert!(safe(&[up, ready], ChangeKind::Promote, 2));
    assert!(!safe(&[up, unready], ChangeKind::Promote, 2));
    assert!(!safe(&[up, ready], ChangeKind::Add, 0), "one learner at a time");
    assert!(!safe(&[up, down, down], ChangeKind::Remove, 3), "no quorum");
}
