//! Connects the [`Brake`] to the watches and the runs, and tells the user what it finds.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use super::Executor;
use super::run::RunEnd;
use quorate_base::events::Cause;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::catalog;
use quorate_engine::scheduler::brake::{Alarm, End, Nature, Reach, Start};
use quorate_engine::scheduler::{Event, Timestamp, VertexId};
use quorate_kinds::kind::{self, Outcome, Power, Resource};
use quorate_machine::obstacle;
use quorate_protocol::verdict::loop_reason;

/// Changes with each write to a path.
fn digest(path: &Path) -> u64 {
    let mut hasher = DefaultHasher::new();
    let found = path.symlink_metadata().ok();
    found.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec())).hash(&mut hasher);
    hasher.finish()
}

fn nature(id: &ResourceId, resource: &dyn Resource) -> Nature {
    let is_compiler = catalog::is_compiler(id);
    let is_powerful = kind::find(id.kind()).is_some_and(|kind| kind.power() == Power::Powerful);
    let reach =
        match resource.writes_at().or_else(|| resource.partly_managed_file().map(Path::to_owned)) {
            _ if resource.is_border() || is_compiler => Reach::Nothing,
            Some(path) => Reach::Path(path),
            None if is_powerful => Reach::Anywhere,
            None => Reach::Nothing,
        };
    Nature { reach, wakes_itself: resource.refresh_writes_anywhere(), watches_code: is_compiler }
}

impl Executor {
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp(self.uptime())
    }

    /// The time since the agent has started.
    pub(crate) fn uptime(&self) -> Duration {
        self.clock.start.elapsed()
    }

    /// Gives the event of a watch to the engine, now or when its turn has come.
    pub(super) async fn wake(&mut self, vertex: VertexId, event: fn(VertexId) -> Event) {
        let now = self.now();
        let Some(found) = self.engine.vertex(&vertex) else { return };
        // `limit` is the user's own brake.
        if found.meta.limit.is_some()
            || self.brake.admits(now, &vertex, || found.resource.watches())
        {
            self.feed(event(vertex)).await;
        }
    }

    pub(super) async fn release_braked_events(&mut self) {
        for vertex in self.brake.release(self.now()) {
            self.feed(Event::Touched(vertex)).await;
        }
    }

    pub(super) fn begin_braked_run(
        &mut self,
        vertex: &VertexId,
        is_refresh: bool,
        resource: &dyn Resource,
    ) -> Start {
        let (now, id) = (self.now(), &vertex.resource);
        let Some(found) = self.engine.vertex(vertex).cloned() else { return Start::default() };
        // A catalog that writes its own facts leads to the next catalog.
        let compiler = found.is_of_catalog().then(catalog::compiler);
        let senders = found.receives.values().map(|receive| &receive.from).chain(&compiler);
        let senders = self.engine.notifiers_of(id).chain(senders);
        self.brake.begin(now, (id, is_refresh), senders, || nature(id, resource), digest)
    }

    pub(super) fn brake_end(&mut self, ended: &RunEnd) {
        let (vertex, id) = (&ended.vertex, &ended.vertex.resource);
        let is_changed = matches!(ended.result, Ok(Outcome::Changed(_)));
        let rival = if is_changed && !ended.refreshed { self.rival(ended) } else { None };
        let end = match &ended.result {
            Ok(Outcome::Unchanged) if catalog::is_compiler(id) => End::Changed,
            Ok(Outcome::Unchanged) => End::Unchanged,
            Ok(Outcome::WouldChange(_) | Outcome::NotYet(_)) => End::Differs,
            Ok(Outcome::Changed(_)) if rival.is_some() => End::Repaired,
            Ok(Outcome::Changed(_)) => End::Changed,
            Err(_) => End::Failed,
        };
        match self.brake.end(self.now(), vertex, end, digest) {
            Some(Alarm::Fight(times)) => {
                let rival = rival.unwrap_or_default();
                tracing::warn!("{id} had to be corrected {times} times in a row: {rival}");
            }
            Some(Alarm::Loop) => {
                let reason = loop_reason(&id.to_string(), &self.loop_of(vertex), Duration::ZERO);
                tracing::warn!("{}; fix that, or run `quorate retry`", reason.summary());
            }
            None => {}
        }
    }

    /// What may have changed the thing that a run has just corrected. Returns `None` if the run may
    /// have followed an input, such as `recv` or a `source`.
    fn rival(&mut self, ended: &RunEnd) -> Option<&'static str> {
        let vertex = self.engine.vertex(&ended.vertex).filter(|it| it.receives.is_empty())?;
        if ended.replaced.iter().any(|file| !file.is_outdated) {
            return Some(obstacle::OTHER_WRITER);
        }
        let cause = kind::find(vertex.id.kind())?.flapping_cause(&vertex.fields);
        cause.filter(|_| !ended.resource.acts_each_time() && !ended.resource.is_border())
    }

    /// The members of the loop in which a resource only checks.
    pub(crate) fn loop_of(&self, vertex: &VertexId) -> Vec<String> {
        let vertices = &self.running.graph.vertices;
        let is_shown =
            |id: &&ResourceId| vertices.get(id).is_some_and(|it| !it.resource.is_border());
        let members = self.brake.loop_of(vertex).into_iter().flatten();
        members.filter(is_shown).map(ToString::to_string).collect()
    }

    /// Runs the commands of a catalog again that come after a changed resource. They may check it.
    pub(super) async fn wake_followers(&mut self, changed: &VertexId) {
        for follower in self.engine.chosen_after(changed, |it| it.resource.follows_changes()) {
            self.brake.follows(&follower.resource, &changed.resource);
            self.causes.set_next_cause(&follower.resource, Cause::Refresh);
            self.feed(Event::Touched(follower)).await;
        }
    }
}
