//! Turns observations into steps. Pure: the caller passes the time in.
//!
//! Observations that follow each other closely are a burst. `causes` sorts a burst into groups, one
//! for each cause. `world` applies a group and returns the news, and `words` makes a sentence of
//! them. `entries` describes the world as keys and values; a step has those that have changed.
//! `exports` knows what is in the store, and why a host collects.
//! A snapshot of a real cluster is complete, so it waits for no burst. `store` finds its news.

mod buttons;
mod causes;
mod entries;
mod exports;
mod store;
#[cfg(test)]
mod tests;
mod words;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::Value;

pub use self::buttons::Button;
use self::words::{News, Travel};
use self::world::World;
use super::observation::{Observation, What};

/// A burst ends with a silence of this many milliseconds. An agent sends its status at most every
/// 250 ms, so the status that follows an event is in the same burst.
const SILENCE: u64 = 300;
/// On a busy machine, observations arrive late. The story waits at most this many milliseconds for
/// the rest of their burst.
const LATENESS: u64 = 1_000;

/// The keys and values that the dashboard draws, such as `host/h1` with its role.
type DashboardEntries = BTreeMap<String, Value>;

/// One change of the dashboard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The number of the step, from 1.
    pub n: u64,
    /// The time, in milliseconds.
    pub t: u64,
    /// The commands that have caused the step, one in each line, if they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// What has happened. A step without a sentence only completes the step before it.
    pub say: String,
    /// The keys that have changed. Null removes a key.
    pub set: DashboardEntries,
    /// What travels between the hosts and the store.
    pub go: Vec<Travel>,
    /// The hosts that the step concerns. The page reads their details again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub about: Vec<String>,
    /// Whether the step sets the whole dashboard, so that earlier steps do not count.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
}

/// The story of one cluster.
#[derive(Debug, Default)]
pub struct Story {
    world: World,
    has_buttons: bool,
    /// Observations before this time are history, and are not told.
    began: u64,
    /// The observations that are not told yet, sorted by time.
    waiting: Vec<Observation>,
    /// The times at which the first and the last of them have arrived.
    arrivals: Option<(u64, u64)>,
    /// The observations that belong to no burst, and are told at once.
    immediate: Vec<Observation>,
    /// The commands that no step has named yet, with their times.
    commands: Vec<(u64, String)>,
    /// The number and the time of the last step.
    last: (u64, u64),
    /// The sum of all steps: the resources by host, and everything else under the empty name.
    shown: BTreeMap<String, DashboardEntries>,
}

impl Story {
    /// Begins a story at the time `now`. The first step sets everything that is `known`.
    pub fn begin(mut known: Vec<Observation>, now: u64, has_buttons: bool) -> (Story, Step) {
        let mut story = Story { has_buttons, began: now, ..Story::default() };
        // The files of a host count only once that host is known.
        known.sort_by_key(|it| (it.t, matches!(it.what, What::Collected(_))));
        story.world.look_ahead(&known);
        for observation in &known {
            story.world.apply(observation, false);
        }
        story.world.forget_history();
        let hosts = story.world.hosts.keys().cloned().collect();
        let step = Step { say: words::opening(&story.world), ..Step::default() };
        let step = story.complete(step, now, &hosts);
        (story, step)
    }

    /// Tells a whole recording. Its observations with the time 0 are what was known before.
    pub fn of_recording(observations: Vec<Observation>) -> (Story, Vec<Step>) {
        let (known, later) = observations.into_iter().partition(|it| it.t == 0);
        let (mut story, first) = Story::begin(known, 0, false);
        Vec::into_iter(later).for_each(|observation| story.push(observation, 0));
        let steps = std::iter::once(first).chain(story.steps(u64::MAX)).collect();
        (story, steps)
    }

    /// Adds an observation that has arrived at the time `now`.
    pub fn push(&mut self, observation: Observation, now: u64) {
        match observation.what {
            What::Command(command) => self.commands.push((observation.t, command)),
            What::Store(_) | What::Banner(_) | What::Ports(_) => self.immediate.push(observation),
            What::Event(_) if observation.t < self.began => {}
            _ => {
                let place = self.waiting.partition_point(|it| it.t <= observation.t);
                self.waiting.insert(place, observation);
                self.arrivals = Some((self.arrivals.map_or(now, |(first, _)| first), now));
            }
        }
    }

    /// The time at which [`Story::steps`] has something to tell.
    pub fn due(&self) -> Option<u64> {
        if !self.immediate.is_empty() {
            return Some(0);
        }
        let end = self.waiting[..self.burst_length()].last()?.t + SILENCE;
        let complete = self.arrivals.map(|(first, last)| (last + SILENCE).min(first + LATENESS));
        Some(end.max(complete.unwrap_or_default()))
    }

    /// Tells the bursts that have ended by the time `now`.
    pub fn steps(&mut self, now: u64) -> Vec<Step> {
        let mut steps = Vec::new();
        for observation in &std::mem::take(&mut self.immediate) {
            steps.extend(self.tell(&[causes::Member { observation, is_outdated: false }]));
        }
        while self.due().is_some_and(|due| due <= now) {
            let burst = Vec::from_iter(self.waiting.drain(..self.burst_length()));
            self.world.look_ahead(&burst);
            for group in causes::groups(&burst, &self.world) {
                steps.extend(self.tell(&group));
            }
            self.arrivals = None;
        }
        steps
    }

    /// The buttons that the page offers now.
    pub fn buttons(&self) -> Vec<Button> {
        let hosts = self.world.hosts.keys().flat_map(|host| buttons::of_host(&self.world, host));
        hosts.chain(buttons::of_cluster(&self.world)).collect()
    }

    /// Describes what every run of the same commands ends with: roles, deploys and failures.
    pub fn outcome(&self) -> Vec<String> {
        entries::outcome(&self.world)
    }

    /// Whether nothing is known to be under way, such as an election or a rollback.
    pub fn is_at_rest(&self) -> bool {
        self.world.is_at_rest()
    }

    /// The longer a burst lasts, the shorter is the silence that ends it. So a busy cluster is told
    /// too.
    fn burst_length(&self) -> usize {
        let start = self.waiting.first().map_or(0, |first| first.t);
        let ends = |pair: &[Observation]| {
            let silence = match pair[1].t - start {
                0..1_000 => SILENCE,
                1_000..1_500 => 50,
                _ => 0,
            };
            pair[1].t - pair[0].t >= silence
        };
        self.waiting.windows(2).position(ends).map_or(self.waiting.len(), |last| last + 1)
    }

    fn tell(&mut self, group: &[causes::Member<'_>]) -> Option<Step> {
        let t = group.first()?.observation.t;
        let mut news: Vec<(News, String)> = Vec::new();
        for member in group {
            news.extend(self.world.apply(member.observation, member.is_outdated));
        }
        let run = news.iter().any(|(news, _)| news.follows_a_command()).then(|| {
            let earlier = self.commands.partition_point(|(began, _)| *began <= t);
            self.commands.drain(..earlier).next_back().map(|(_, command)| command)
        });
        let step = Step {
            run: run.flatten().filter(|command| !command.is_empty()),
            say: words::sentence(&news, &self.world),
            go: words::travels(&news),
            ..Step::default()
        };
        let hosts = if self.world.is_real() {
            self.world.hosts.keys().chain(self.shown.keys()).cloned().collect()
        } else {
            group.iter().map(|member| member.observation.host.clone()).collect()
        };
        let last = self.last;
        let step = self.complete(step, t, &hosts);
        if step.say.is_empty() && step.set.is_empty() {
            self.last = last;
            return None;
        }
        Some(step)
    }

    /// Gives a step its number, its time, and the changes of the dashboard. Only the resources of
    /// `hosts` can have changed.
    fn complete(&mut self, step: Step, t: u64, hosts: &BTreeSet<String>) -> Step {
        let hosts = hosts.iter().filter(|host| !host.is_empty());
        let about =
            if self.world.is_real() { Vec::new() } else { hosts.clone().cloned().collect() };
        let resources = hosts.map(|host| (host.as_str(), entries::resources(&self.world, host)));
        let mut set = DashboardEntries::new();
        for (part, new) in resources.chain([("", entries::cluster(&self.world, self.has_buttons))])
        {
            let old = self.shown.entry(part.to_owned()).or_default();
            let removed = old.keys().filter(|key| !new.contains_key(*key));
            set.extend(removed.map(|key| (key.clone(), Value::Null)));
            let changed = new.iter().filter(|(key, value)| old.get(*key) != Some(value));
            set.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
            *old = new;
        }
        // The status at the end of a burst is later than the first events of the next one can be.
        let t = if step.say.is_empty() { self.last.1 } else { t.max(self.last.1) };
        self.last = (self.last.0 + 1, t);
        Step { n: self.last.0, t, set, about, whole: self.last.0 == 1, ..step }
    }
}
