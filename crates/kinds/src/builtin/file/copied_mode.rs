//! Lets a copy that the agent has created follow the mode of its source.
//!
//! Git stores no mode besides the executable bit, so a new checkout turns 0600 into 0644. A wider
//! source therefore is a [`Risk::Exposes`]: [`find_widenings`] names it before the change, and the
//! copy keeps its readers until [`Widenings`] has the confirmation.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::tree::COPIED_BITS;
use super::wanted::Body;
use super::{KIND, content, fields};
use crate::kind::fields::flag;
use crate::kind::{GraphView, managed_paths};
use crate::ledger::Ledger;
use crate::ledger::private_paths::PrivatePaths;
use crate::shared::paths::job::FileJob;
use crate::shared::paths::privacy::without_new_readers;
use crate::shared::paths::private_content::PathFacts;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

const IS_UNCONFIRMED: &str = "stays private, although more users can read its source; declare its \
    `mode`, or confirm the wider one with `quorate apply` or `quorate deploy --again`";

fn gains_readers(now: u32, next: u32) -> bool {
    without_new_readers(next, now) != next
}

/// Whether a resource has paths that take their modes from a source.
pub fn follows_source(id: &ResourceId, fields: &Fields) -> bool {
    let is_copy = fields.contains_key("source") || fields.contains_key("fragments");
    // The `mode` of a directory does not apply to its entries.
    let has_open_mode = !fields.contains_key("mode") || flag(fields, "recurse");
    let has_no_copied_mode = flag(fields, "symlink") || flag(fields, "once");
    id.kind() == KIND.name && is_copy && has_open_mode && !has_no_copied_mode
}

/// Notes that a run changes the mode of an existing path from `now` to `next`.
pub(super) fn note_change(path: &Path, now: u32, next: u32, job: &FileJob<'_>) {
    if job.apply && gains_readers(next, now) {
        let mut state = job.in_graph.notes.widenings().state();
        if let Some(running) = state.history.running.clone() {
            state.narrowed_by.insert(path.to_owned(), running);
        }
    }
}

/// Whether an existing path with the mode `now` takes the whole mode of its source.
pub(super) fn may_follow(path: &Path, now: u32, copied: u32, job: &FileJob<'_>) -> bool {
    let facts = PathFacts::of_job(job);
    if job.recorder.is_none() || !facts.is_created_by_agent(path) {
        return false;
    }
    if !gains_readers(now, copied) {
        return true;
    }
    if facts.holds_private_value(path) || job.in_graph.mode_of(path).is_some() {
        return false;
    }

    let id = job.in_graph.id();
    let mut state = job.in_graph.notes.widenings().state();
    if state.allows(&id.to_string(), path) {
        return true;
    }
    // One warning is enough for a whole directory.
    if state.withheld.insert(id.clone()) {
        job.in_graph.warn(&format!("{} {IS_UNCONFIRMED}", path.display()));
    }
    false
}

/// Like [`may_follow`], but only for a mode that lets further users read.
pub(super) fn may_widen(path: &Path, now: u32, copied: u32, job: &FileJob<'_>) -> bool {
    gains_readers(now, copied) && may_follow(path, now, copied, job)
}

/// A private copy whose source has more readers.
struct Candidate {
    path: PathBuf,
    now: u32,
    copied: u32,
}

/// The copies that this graph would open to more users: for each resource, its changes in words.
/// This blocks.
pub fn find_widenings(
    graph: &dyn GraphView,
    ledger: &Ledger,
    state_dir: &Path,
) -> BTreeMap<String, Vec<String>> {
    let created = OnceCell::new();
    let managed = OnceCell::new();
    let private = PrivatePaths::default();
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();

    for vertex in graph.vertices().values() {
        if vertex.meta.noop || !follows_source(&vertex.id, &vertex.fields) {
            continue;
        }
        let Ok((root, wanted)) = fields::parse_wanted(&vertex.id, &vertex.fields) else { continue };
        for Candidate { path, now, copied } in candidates(&root, &wanted.body) {
            let created = created.get_or_init(|| created_paths(ledger));
            let is_of_other = path != root
                && managed.get_or_init(|| managed_paths(graph.vertices())).contains(&path);
            let is_free =
                graph.mode_of(&path).is_none() && private.writers(state_dir, &path).is_empty();
            if created.contains(&path) && !is_of_other && is_free {
                let change =
                    format!("{} gets the mode {copied:04o}, not {now:04o}", path.display());
                found.entry(vertex.id.to_string()).or_default().push(change);
            }
        }
    }
    found
}

fn created_paths(ledger: &Ledger) -> HashSet<PathBuf> {
    ledger.with(|entries| {
        let created = entries.values().filter(|entry| entry.is_open() && entry.is_creation());
        created.map(|entry| PathBuf::from(&entry.claim.object)).collect()
    })
}

fn candidates(root: &Path, body: &Body) -> Vec<Candidate> {
    let mut all = Vec::new();
    let Body::Tree { source: Some(source), .. } = body else {
        let shared_mode = || {
            let sources = content::sources(body).into_iter().flat_map(fs::metadata);
            sources.filter(fs::Metadata::is_file).map(|found| found.mode()).reduce(|a, b| a & b)
        };
        let copy = root.symlink_metadata().ok().filter(fs::Metadata::is_file);
        all.extend(copy.and_then(|copy| candidate(root, &copy, shared_mode)));
        return all;
    };

    let mut open = vec![(root.to_owned(), source.clone())];
    while let Some((path, source)) = open.pop() {
        let Ok(copy) = path.symlink_metadata() else { continue };
        // Only the source directory itself may be a link.
        let read = || if path == root { source.metadata() } else { source.symlink_metadata() };
        let original = || read().ok().filter(|found| found.file_type() == copy.file_type());

        all.extend(candidate(&path, &copy, || original().map(|found| found.mode())));
        if copy.is_dir() && original().is_some() {
            let entries = source.read_dir().into_iter().flatten().flatten();
            open.extend(entries.map(|entry| (path.join(entry.file_name()), entry.path())));
        }
    }
    all.sort_by(|left, right| left.path.cmp(&right.path));
    all
}

/// Most copies are open to all, and then their source need not be read.
fn candidate(
    path: &Path,
    copy: &fs::Metadata,
    source_mode: impl FnOnce() -> Option<u32>,
) -> Option<Candidate> {
    let now = copy.mode() & COPIED_BITS;
    if !gains_readers(now, COPIED_BITS) {
        return None;
    }
    let copied = source_mode()? & COPIED_BITS;
    gains_readers(now, copied).then(|| Candidate { path: path.to_owned(), now, copied })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;
    use crate::ledger::Deploy;
    use crate::ledger::history::{History, Notice, fingerprint_by_name};
    use crate::ledger::widenings::WideningState;

    #[test]
    fn only_the_last_deploy_or_rollback_confirms_a_widening() {
        let deploy = |id| Deploy::new(id, "ab");
        let notice =
            |follows| Notice { follows, confirmed: [fingerprint_by_name("file[f]")].into() };
        // Deploy 2 runs. Deploy 3 may have been rolled back, by hand or because it has failed.
        for (notices, is_rolled_back, has_failed, narrowed_by, is_allowed) in [
            (vec![], false, false, 2, false),
            (vec![notice(0..=1)], false, false, 1, true),
            (vec![notice(0..=0)], false, false, 1, false),
            (vec![notice(0..=1)], true, false, 3, false),
            (vec![notice(3..=3)], true, false, 3, true),
            (vec![], true, true, 3, true),
            (vec![], true, true, 1, false),
        ] {
            let history = History {
                running: Some(deploy(2)),
                rolled_back: BTreeSet::from_iter(is_rolled_back.then(|| deploy(3))),
                failed: BTreeSet::from_iter(has_failed.then(|| deploy(3))),
                notices: Some(notices),
                ..History::default()
            };
            let state = WideningState {
                history: Arc::new(history),
                narrowed_by: [("/f".into(), deploy(narrowed_by))].into(),
                ..WideningState::default()
            };
            assert_eq!(state.allows("file[f]", Path::new("/f")), is_allowed, "{state:?}");
        }
    }
}
