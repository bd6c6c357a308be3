//! What happened in one run: the edits, the faults, and each version of each collected file.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use crate::chaos::programs::Programs;
use crate::chaos::recipes::Recipe;
use crate::chaos::schedule::hosts;

/// The hosts of a run. They are numbered from 1, and the voters come first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::chaos) struct Layout {
    pub(super) hosts: u8,
    pub(super) voters: u8,
    /// The hosts that run the agent of `--older-agent`.
    pub(super) older: Vec<u8>,
}

impl Layout {
    pub(super) fn all(&self) -> Vec<u8> {
        (1..=self.hosts).collect()
    }

    pub(super) fn voters(&self) -> Vec<u8> {
        (1..=self.voters).collect()
    }

    /// The hosts without an etcd.
    pub(super) fn clients(&self) -> Vec<u8> {
        (self.voters + 1..=self.hosts).collect()
    }

    /// The hosts that collect the grants.
    pub(super) fn databases(&self) -> [u8; 2] {
        [self.hosts - 1, self.hosts]
    }

    /// The recipes whose files this host gathers. Every host exports for all recipes.
    pub(super) fn collected_by(&self, host: u8) -> Vec<Recipe> {
        let is_database = self.databases().contains(&host);
        Recipe::ALL.into_iter().filter(|recipe| *recipe != Recipe::Grants || is_database).collect()
    }

    pub(super) fn files(&self) -> Vec<CollectedFile> {
        let of_host = |host| {
            self.collected_by(host).into_iter().map(move |recipe| CollectedFile { host, recipe })
        };
        self.all().into_iter().flat_map(of_host).collect()
    }

    pub(super) fn agent_of<'a>(&self, host: u8, programs: &'a Programs) -> &'a Path {
        match &programs.older_agent {
            Some(older) if self.older.contains(&host) => older,
            _ => &programs.agent,
        }
    }
}

/// The file that one host gathers for one recipe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CollectedFile {
    pub(super) host: u8,
    pub(super) recipe: Recipe,
}

impl fmt::Display for CollectedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on h{}", self.recipe.name(), self.host)
    }
}

/// A state of the files that the test waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Goal {
    /// All hosts run. Each file has the newest exports, and its service was reloaded with them.
    Settled,
    /// No running host has these dead hosts among its backends.
    Departed(Vec<u8>),
    /// The file exists again.
    Repaired(CollectedFile),
}

/// Something that the test did or saw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// The graph file of a host is about to change. Without an edition, the export is withdrawn.
    Edited {
        host: u8,
        recipe: Recipe,
        edition: Option<u32>,
    },
    Killed(u8),
    Stopped(u8),
    /// The agent has exited by itself.
    Exited(u8),
    Started(u8),
    Paused(u8),
    Resumed(u8),
    LostStateDirectory(u8),
    LostKey(u8),
    /// All voters are about to be paused or killed.
    OutageBegan,
    /// The store has answered again.
    OutageEnded,
    LeasesRevoked,
    /// The test is about to delete the file.
    Deleted(CollectedFile),
    /// The file has a new version. Without a text, it is missing.
    Changed {
        file: CollectedFile,
        text: Option<String>,
    },
    /// The service of the file was reloaded, and read this text.
    Reloaded {
        file: CollectedFile,
        text: String,
    },
    /// The goal was reached, or the time for it is over.
    Awaited(Goal),
}

impl Event {
    /// Whether the event begins or ends a fault.
    pub(super) fn is_fault(&self) -> bool {
        !matches!(
            self,
            Event::Edited { .. }
                | Event::Changed { .. }
                | Event::Reloaded { .. }
                | Event::Awaited(_)
        )
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Edited { host, recipe, edition: Some(edition) } => {
                write!(f, "h{host} exports edition {edition} for {}", recipe.name())
            }
            Event::Edited { host, recipe, edition: None } => {
                write!(f, "h{host} withdraws its export for {}", recipe.name())
            }
            Event::Killed(host) => write!(f, "h{host} killed"),
            Event::Stopped(host) => write!(f, "h{host} stopped"),
            Event::Exited(host) => write!(f, "h{host} exited"),
            Event::Started(host) => write!(f, "h{host} started"),
            Event::Paused(host) => write!(f, "h{host} paused"),
            Event::Resumed(host) => write!(f, "h{host} resumed"),
            Event::LostStateDirectory(host) => write!(f, "h{host} lost its state directory"),
            Event::LostKey(host) => write!(f, "h{host} lost its key"),
            Event::OutageBegan => f.write_str("store down"),
            Event::OutageEnded => f.write_str("store back"),
            Event::LeasesRevoked => f.write_str("leases revoked"),
            Event::Deleted(file) => write!(f, "{file} deleted"),
            Event::Changed { file, text: Some(text) } => write!(f, "{file} is {text:?}"),
            Event::Changed { file, text: None } => write!(f, "{file} is missing"),
            Event::Reloaded { file, text } => write!(f, "{file} reloaded with {text:?}"),
            Event::Awaited(Goal::Settled) => f.write_str("all files are due"),
            Event::Awaited(Goal::Departed(dead)) => write!(f, "{} due to leave", hosts(dead)),
            Event::Awaited(Goal::Repaired(file)) => write!(f, "{file} is due to be repaired"),
        }
    }
}

/// An event, and its time since the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Moment {
    pub(super) at: Duration,
    pub(super) event: Event,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} s {}", self.at.as_secs_f64(), self.event)
    }
}
