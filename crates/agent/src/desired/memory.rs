//! What the collect rules must remember across a restart, and when it is saved.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Effect, Inputs};
use quorate_engine::graph::Collected;
use quorate_exchange::desired::Planner;
use quorate_exchange::exports::collector::{
    FirstResults, SavedGuards, read_removals, write_removals,
};

/// The lines of [`StateFile::Heard`].
const FROM_OTHERS: &str = "others";
const BY_RULES_FILE: &str = "--collect";

/// A file in the state directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateFile {
    /// The changes that `expect` holds back.
    Guards,
    /// Whether the host has ever collected an export.
    Heard,
    /// What `gone: remove` must do if an export is withdrawn while the agent is stopped.
    Removals,
    /// The rules that have had their first result.
    Results,
}

impl StateFile {
    pub const ALL: [StateFile; 4] =
        [StateFile::Guards, StateFile::Heard, StateFile::Removals, StateFile::Results];

    pub fn name(self) -> &'static str {
        match self {
            StateFile::Guards => "guards.json",
            StateFile::Heard => "heard",
            StateFile::Removals => "removes.json",
            StateFile::Results => "results.json",
        }
    }
}

#[derive(Debug)]
pub struct Damaged;

/// The content of all [`StateFile`]s.
#[derive(Default)]
pub struct Memory {
    /// The Unix time at which the agent has started.
    start: Duration,
    guards: SavedGuards,
    heard: Vec<&'static str>,
    removals: Vec<Collected>,
    results: FirstResults,
    /// The files whose last write has failed, with a message for the status.
    pub(super) unsaved: BTreeMap<StateFile, Option<String>>,
}

impl Memory {
    pub fn new(start: Duration) -> Self {
        Memory { start, ..Memory::default() }
    }

    /// Lets the rules of the first graph count as old, unless [`StateFile::Results`] is recalled.
    pub fn assume_results(&mut self) {
        self.results = FirstResults::unknown();
    }

    /// Takes a file that an earlier agent has saved.
    pub fn recall(&mut self, file: StateFile, bytes: &[u8]) -> Result<(), Damaged> {
        match file {
            StateFile::Guards => {
                self.guards = SavedGuards::decode(bytes, self.start).ok_or(Damaged)?
            }
            StateFile::Removals => self.removals = read_removals(bytes).ok_or(Damaged)?,
            StateFile::Results => self.results = FirstResults::decode(bytes).ok_or(Damaged)?,
            StateFile::Heard => {
                let text = String::from_utf8_lossy(bytes);
                self.heard = vec![FROM_OTHERS, BY_RULES_FILE];
                self.heard.retain(|known| text.lines().any(|line| line == *known));
            }
        }
        Ok(())
    }

    pub(super) fn planner(&self) -> Planner {
        let mut planner = Planner::new(self.removals.clone(), self.guards.clone());
        planner.first_results().clone_from(&self.results);
        planner
    }

    /// False if the graph may lack files that this host has collected earlier: `--collect` is
    /// missing now, or the state directory may have been lost.
    pub(super) fn knows_collected_files(&self, collects: bool, has_rules_file: bool) -> bool {
        (has_rules_file || !self.heard.contains(&BY_RULES_FILE))
            && (!collects || self.heard.contains(&FROM_OTHERS))
    }

    /// Takes the state of a new plan, and returns the writes that it needs.
    pub(super) fn update(
        &mut self,
        guards: SavedGuards,
        results: FirstResults,
        removals: Vec<Collected>,
        collected: &[Collected],
        inputs: &Inputs,
    ) -> Vec<Effect> {
        let Inputs { options, me, .. } = inputs;
        let mut changed = std::mem::take(&mut self.unsaved);
        let mut heard = Vec::new();
        let mut exporters = collected.iter().flat_map(|resource| &resource.from);
        if self.heard.contains(&FROM_OTHERS) || exporters.any(|host| *host != me.host) {
            heard.push(FROM_OTHERS);
        }
        if self.heard.contains(&BY_RULES_FILE) || (options.has_rules_file && !collected.is_empty())
        {
            heard.push(BY_RULES_FILE);
        }

        if heard != self.heard {
            self.heard = heard;
            changed.insert(StateFile::Heard, None);
        }
        if options.has_lasting_store && guards != self.guards {
            self.guards = guards;
            changed.insert(StateFile::Guards, None);
        }
        if options.has_lasting_store && removals != self.removals {
            self.removals = removals;
            changed.insert(StateFile::Removals, None);
        }
        if options.has_lasting_store && results != self.results {
            self.results = results;
            changed.insert(StateFile::Results, None);
        }
        if options.overrides.noop {
            return Vec::new();
        }
        changed.into_keys().map(|file| Effect::Save(file, self.encode(file))).collect()
    }

    fn encode(&self, file: StateFile) -> Option<Vec<u8>> {
        match file {
            StateFile::Guards if self.guards == SavedGuards::default() => None,
            StateFile::Guards => Some(self.guards.encode(self.start)),
            StateFile::Heard => Some((self.heard.join("\n") + "\n").into()),
            StateFile::Removals => Some(write_removals(&self.removals)),
            StateFile::Results => self.results.encode(),
        }
    }
}
