//! Generates the operator's actions from a random seed. Each episode begins and ends with all hosts
//! running and selected.

use std::fmt;
use std::time::Duration;

use dice::Dice;

use crate::chaos::schedule::{Frame, Kind, hosts};

/// About how long an episode takes on an idle machine.
const EPISODE_DURATION: Duration = Duration::from_secs(10);

/// One thing that the operator does. The test then waits until all services are right.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Deploy(Edit, Pace),
    /// Deploys a release in steps that fails on this host, and so is rolled back.
    FailRollout(u8),
    RollBack(Pace),
    /// Gives these hosts a label that the rules do not select.
    Mislabel(Vec<u8>),
    CorrectLabels,
    /// Runs `quorate collect accept` for the guarded services of this host.
    Accept(u8),
    Kill(u8),
    Start(u8),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Edit {
    Release,
    RenameExport,
    RenameRules,
    /// The group gets all hosts but these.
    GroupWithout(Vec<u8>),
    /// The group gets a name that no host has yet.
    ExtendGroup,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    AtOnce,
    /// One host, a second one, and then all others.
    InSteps,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Deploy(edit, Pace::AtOnce) => write!(f, "deploy {edit}"),
            Action::Deploy(edit, Pace::InSteps) => write!(f, "deploy {edit} in steps"),
            Action::FailRollout(host) => write!(f, "deploy a release that fails on h{host}"),
            Action::RollBack(Pace::AtOnce) => f.write_str("roll back"),
            Action::RollBack(Pace::InSteps) => f.write_str("roll back in steps"),
            Action::Mislabel(all) => write!(f, "mislabel {}", hosts(all)),
            Action::CorrectLabels => f.write_str("correct the labels"),
            Action::Accept(host) => write!(f, "accept the drop on h{host}"),
            Action::Kill(host) => write!(f, "kill h{host}"),
            Action::Start(host) => write!(f, "start h{host}"),
        }
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edit::Release => f.write_str("a release"),
            Edit::RenameExport => f.write_str("a renamed export"),
            Edit::RenameRules => f.write_str("renamed rules"),
            Edit::GroupWithout(all) if all.is_empty() => f.write_str("the whole group"),
            Edit::GroupWithout(all) => write!(f, "the group without {}", hosts(all)),
            Edit::ExtendGroup => f.write_str("a longer group"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::chaos::collected) struct EditEpisode {
    pub(in crate::chaos::collected) kind: Kind,
    pub(super) actions: Vec<Action>,
}

impl fmt::Display for EditEpisode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let actions: Vec<String> = self.actions.iter().map(Action::to_string).collect();
        write!(f, "{}: {}", self.kind.name(), actions.join(", "))
    }
}

/// The episodes of a seed.
pub(in crate::chaos::collected) fn episodes(seed: u64, frame: &Frame) -> Vec<EditEpisode> {
    let kinds: Vec<Kind> = frame.kinds.iter().copied().filter(|kind| kind.is_edit()).collect();
    let mut planner = Planner { dice: Dice::new(seed), hosts: frame.nodes };

    let mut episodes = Vec::new();
    let mut planned = Duration::ZERO;
    for index in planner.dice.order(kinds.len()).into_iter().cycle() {
        let kind = kinds[index];
        episodes.push(EditEpisode { kind, actions: planner.actions(kind) });
        planned += EPISODE_DURATION;
        if planned >= frame.over {
            break;
        }
    }
    episodes
}

struct Planner {
    dice: Dice,
    hosts: u8,
}

impl Planner {
    fn actions(&mut self, kind: Kind) -> Vec<Action> {
        match kind {
            Kind::RenameExport => {
                vec![
                    Action::Deploy(Edit::RenameExport, Pace::InSteps),
                    Action::RollBack(self.pace()),
                ]
            }
            Kind::RenameRule => self.rename_rules(),
            Kind::EditGroup => self.edit_group(),
            Kind::EditLabels => self.edit_labels(),
            // The last step has this host, so that healthy hosts must go back too.
            Kind::FailRollout => vec![Action::FailRollout(self.hosts)],
            _ => {
                vec![Action::Deploy(Edit::Release, Pace::InSteps), Action::RollBack(Pace::InSteps)]
            }
        }
    }

    fn pace(&mut self) -> Pace {
        if self.dice.one_in(2) { Pace::AtOnce } else { Pace::InSteps }
    }

    /// Any host but h1, which runs the store.
    fn client(&mut self) -> u8 {
        let clients: Vec<u8> = (2..=self.hosts).collect();
        clients[self.dice.index(clients.len())]
    }

    /// More hosts than a guard lets leave, and perhaps all.
    fn too_many(&mut self) -> Vec<u8> {
        let mut chosen: Vec<u8> = (1..=self.hosts).collect();
        for _ in 0..self.dice.index(chosen.len() - 1) {
            chosen.remove(self.dice.index(chosen.len()));
        }
        chosen
    }

    fn during_hold(&mut self) -> Vec<Action> {
        let host = self.client();
        let mut actions = Vec::new();
        if self.dice.one_in(2) {
            actions.extend([Action::Kill(host), Action::Start(host)]);
        }
        if self.dice.one_in(2) {
            actions.push(Action::Accept(host));
        }
        actions
    }

    fn rename_rules(&mut self) -> Vec<Action> {
        let mut actions = vec![Action::Mislabel(self.too_many())];
        actions.push(Action::Deploy(Edit::RenameRules, self.pace()));
        actions.extend(self.during_hold());
        actions.push(Action::CorrectLabels);
        actions
    }

    fn edit_group(&mut self) -> Vec<Action> {
        let mut outside = self.too_many();
        // A group needs a member.
        outside.truncate(usize::from(self.hosts) - 1);
        let mut actions = vec![Action::Deploy(Edit::GroupWithout(outside), self.pace())];
        actions.extend(self.during_hold());
        if self.dice.one_in(2) {
            actions.push(Action::RollBack(self.pace()));
        } else {
            actions.push(Action::Deploy(Edit::ExtendGroup, self.pace()));
            actions.push(Action::Deploy(Edit::GroupWithout(Vec::new()), self.pace()));
        }
        actions
    }

    fn edit_labels(&mut self) -> Vec<Action> {
        let chosen = self.too_many();
        let mut actions = vec![Action::Mislabel(chosen[..1].to_vec())];
        let rest = Action::Mislabel(chosen[1..].to_vec());
        if self.dice.one_in(2) {
            let host = self.client();
            actions.extend([Action::Kill(host), rest, Action::Start(host)]);
        } else {
            actions.push(rest);
        }
        actions.extend(self.during_hold());
        actions.push(Action::CorrectLabels);
        actions
    }
}
