//! Keeps a run from writing too early: below a mount that is still to come, or a file that a
//! package may bring.
//!
//! Edges cannot express this. A mount need not be in the graph, and a failure must not block the
//! changes of files and users that exist.

mod packages;

use std::collections::{BTreeMap, BTreeSet};

use self::packages::PackageWaits;
use super::Executor;
use super::run::RunEnd;
use super::run_queue::QueuedRun;
use quorate_engine::scheduler::{Event, RunId, VertexId};
use quorate_kinds::builtin::mount::awaited::AwaitedMounts;
use quorate_kinds::builtin::mount::table::MOUNTINFO;
use quorate_kinds::kind::{Outcome, Resource, Vertex};
use quorate_machine::kernel_file::KernelFile;

const PACKAGE: &str = "pkg";
const MOUNT: &str = "mount";
const USER: &str = "user";

/// Packages install no files elsewhere.
const PLACES_OF_PACKAGES: [&str; 6] = ["/etc", "/usr", "/lib", "/opt", "/var/lib", "/var/www"];

#[derive(Default)]
pub(super) struct Prerequisites {
    pub(super) mounts: AwaitedMounts,
    pub(super) parked: ParkedRuns,
    /// Whether one of those has ended its run since the parked runs were tried.
    has_news: bool,
    /// The runs that only check. Each fails with this reason if it finds something to change.
    pub(super) checking: BTreeMap<RunId, String>,
    /// The resources that have failed in this way.
    pub(super) refused: BTreeSet<VertexId>,
    /// Open from the first missing mount until the next change of the mounts.
    pub(super) mount_changes: Option<KernelFile>,
}

/// The runs that have not begun, because a package or a mount is on its way.
#[derive(Default)]
pub(super) struct ParkedRuns {
    /// Those that the engine counts as running.
    pub(super) runs: Vec<QueuedRun>,
    for_packages: PackageWaits,
}

impl ParkedRuns {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.for_packages.is_empty()
    }

    pub(super) fn push(&mut self, run: QueuedRun) {
        self.runs.push(run);
    }
}

/// What keeps a resource from writing.
pub(super) struct Obstacle {
    pub(super) why: String,
    /// Whether another run may remove the obstacle.
    pub(super) is_temporary: bool,
}

fn waiting(parked: &[QueuedRun]) -> impl Iterator<Item = &VertexId> {
    parked.iter().map(|queued| &queued.vertex)
}

impl Executor {
    pub(super) fn find_obstacle(
        &mut self,
        vertex: &VertexId,
        resource: &dyn Resource,
    ) -> Option<Obstacle> {
        let Prerequisites { mounts, mount_changes, parked, .. } = &mut self.prerequisites;
        let parked = &parked.runs;
        let why = if let Some(why) = mounts.above(|| resource.writes_at()) {
            *mount_changes = mount_changes.take().or_else(|| KernelFile::open(MOUNTINFO).ok());
            if vertex.resource.kind() != USER {
                return Some(Obstacle { why, is_temporary: false });
            }
            why
        } else if vertex.resource.kind() == USER {
            let home = resource.writes_at()?;
            let is_above = |mount: &Vertex| home.starts_with(mount.id.name());
            let mount =
                self.engine.unfinished_beside(vertex, waiting(parked), (MOUNT, is_above))?;
            format!("the home directory needs {mount} first")
        } else {
            let file = resource.partly_managed_file()?;
            PLACES_OF_PACKAGES.iter().find(|place| file.starts_with(place) && !file.exists())?;
            let installs = |it: &Vertex| it.resource.relations().is_none_or(|it| !it.absent);
            let package =
                self.engine.unfinished_beside(vertex, waiting(parked), (PACKAGE, installs))?;
            format!(
                "{} does not exist, and {package} may still bring it; if no package does, add \
                 `meta: {{autoedge: false}}`",
                file.display()
            )
        };
        let is_temporary =
            !self.engine_state.is_ending && self.engine.has_more_work_than(parked.len() + 1);
        Some(Obstacle { why, is_temporary })
    }

    /// Tries the parked runs again after news, and when nothing else can happen any more.
    pub(super) async fn resume_parked(&mut self) -> Vec<Event> {
        // The resources that go on now are further work, which the parked runs may wait for.
        if let Some(event) = self.end_waits_for_packages() {
            return vec![event];
        }

        let Prerequisites { parked, has_news, .. } = &mut self.prerequisites;
        let parked = &parked.runs;
        let mut events = Vec::new();
        if std::mem::take(has_news)
            || self.engine_state.is_ending
            || !self.engine.has_more_work_than(parked.len())
        {
            for _ in 0..parked.len() {
                let queued = self.prerequisites.parked.runs.remove(0);
                events.extend(self.start_if_current(queued).await);
            }
        }
        events
    }

    /// Fails a run that was not allowed its change. Returns whether the run may have removed the
    /// obstacle of a refused resource.
    pub(super) fn note_prerequisites(&mut self, ended: &mut RunEnd) -> bool {
        let all = &mut self.prerequisites;
        if !all.checking.is_empty()
            && let Some(why) = all.checking.remove(&ended.run)
            && ended.result != Ok(Outcome::Unchanged)
        {
            ended.result = Err(why);
            ended.replaced.clear();
            all.refused.insert(ended.vertex.clone());
        }
        let is_news =
            matches!(ended.vertex.resource.kind(), PACKAGE | MOUNT) && ended.result.is_ok();
        all.has_news |= is_news;
        is_news
    }

    pub(super) async fn retry_refused_runs(&mut self) {
        for vertex in std::mem::take(&mut self.prerequisites.refused) {
            self.feed(Event::Touched(vertex)).await;
        }
    }
}
