//! Lets the edits of one file share one read and one write.
//!
//! The edits run one after the other, each on the draft that the previous one has left. Their
//! results count only if the draft is then written. Otherwise each edit runs again alone, which
//! gets past a race with another program, or finds the cause.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use super::Outcome;
use super::file_edit::{
    Edit, EditPlan, FileContent, Location, SaveHook, has_other_names, prepare, read, replace,
};
use super::refreshes::await_records;
use quorate_machine::atomic_write::{NewFile, hard_link_note};
use quorate_machine::path_lock;

/// Returns whether the draft is in its file.
pub(crate) type DraftWriter = Box<dyn FnOnce(Draft) -> bool + Send>;

/// What the edits of one group share.
#[derive(Default)]
pub struct EditGroup {
    draft: Mutex<Option<(Draft, DraftWriter)>>,
    /// What the first edit has read. A plan runs while the draft is locked, so this is apart.
    content_on_disk: OnceLock<Vec<u8>>,
    is_dissolved: AtomicBool,
    /// Whether a line has found none of the later lines in the file. Nor will those.
    pub(crate) appends: AtomicBool,
}

/// A file with the edits so far.
pub(crate) struct Draft {
    path: PathBuf,
    on_disk: Option<FileContent>,
    /// `None` before the first change.
    content: Option<Vec<u8>>,
    new_file: NewFile,
}

impl EditGroup {
    /// Plans an edit, and applies it to the draft.
    pub(crate) fn change(
        &self,
        at: &impl Location,
        new_file: NewFile,
        apply: bool,
        plan: &dyn Fn(&[u8]) -> EditPlan,
        save: &SaveHook<'_>,
    ) -> Result<Outcome, String> {
        let mut slot = self.draft.lock().unwrap_or_else(PoisonError::into_inner);
        let (draft, _) = match &mut *slot {
            Some(begun) => begun,
            None => {
                let path = at.path().to_owned();
                let draft = Draft { path, on_disk: read(at)?, content: None, new_file };
                self.content_on_disk.get_or_init(|| draft.content().unwrap_or_default().to_vec());
                slot.insert((draft, at.writer()))
            }
        };
        // A link at the path has got another target.
        if draft.path != at.path() {
            self.dissolve();
            return Ok(Outcome::Unchanged);
        }

        let Some(Edit { content, step }) = prepare(at, draft.content(), plan, save)? else {
            return Ok(Outcome::Unchanged);
        };
        let unlinks = draft.content.is_none() && has_other_names(draft.on_disk.as_ref());
        let words = step.to_owned() + hard_link_note(unlinks);
        if !apply {
            return Ok(Outcome::WouldChange(words));
        }
        draft.content = Some(content);
        // One private edit keeps the whole of a new file private.
        draft.new_file.mode &= new_file.mode;
        Ok(Outcome::Changed(words))
    }

    /// The content of the draft, or nothing if no edit has read the file yet.
    pub(crate) fn content(&self) -> Option<Vec<u8>> {
        let slot = self.draft.lock().unwrap_or_else(PoisonError::into_inner);
        Some(slot.as_ref()?.0.content().unwrap_or_default().to_vec())
    }

    /// The content that the first edit has read.
    pub(crate) fn content_on_disk(&self) -> Option<&[u8]> {
        self.content_on_disk.get().map(Vec::as_slice)
    }

    /// The path and the content that [`EditGroup::write`] would write.
    pub(crate) fn changed_file(&self) -> Option<(PathBuf, Vec<u8>)> {
        let slot = self.draft.lock().unwrap_or_else(PoisonError::into_inner);
        let (draft, _) = slot.as_ref()?;
        Some((draft.path.clone(), draft.content.clone()?))
    }

    /// Makes all edits run again alone.
    pub(crate) fn dissolve(&self) {
        self.is_dissolved.store(true, Ordering::Relaxed);
    }

    /// Writes the draft, and returns whether the results of the edits count. This blocks.
    pub fn write(&self) -> bool {
        let draft = self.draft.lock().unwrap_or_else(PoisonError::into_inner).take();
        !self.is_dissolved.load(Ordering::Relaxed)
            && draft.is_none_or(|(draft, writer)| writer(draft))
    }
}

impl Draft {
    fn content(&self) -> Option<&[u8]> {
        self.content.as_deref().or(self.on_disk.as_ref().map(|file| &*file.bytes))
    }

    pub(crate) fn write(self, at: &impl Location) -> bool {
        let Some(content) = &self.content else { return true };
        let write = || {
            await_records()?;
            let now = read(at)?;
            Ok::<_, String>(
                self.still_fits(now.as_ref())
                    && replace(at, now.as_ref(), self.new_file, content, None)?,
            )
        };
        path_lock::alone(at.path(), write).unwrap_or(false)
    }

    /// Whether the file is as the edits have seen it. One of them may have narrowed its mode.
    fn still_fits(&self, now: Option<&FileContent>) -> bool {
        match (&self.on_disk, now) {
            (Some(old), Some(now)) => {
                old.bytes == now.bytes && now.found.mode() & !old.found.mode() == 0
            }
            (old, now) => old.is_none() && now.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::kind::test_run::{build, context};
    use crate::kind::{Context, EditCache};
    use crate::ledger::{Entries, Ledger, Owner, Recorder};
    use quorate_base::ident::ResourceId;

    type Declaration = (&'static str, &'static [(&'static str, &'static str)]);

    const EDITS: [Declaration; 12] = [
        ("line", &[("content", "one")]),
        ("line", &[("content", "a = 1")]),
        ("line", &[("content", "one"), ("state", "absent")]),
        ("line", &[("content", "two"), ("regexp", "^(one|two)$")]),
        ("line", &[("content", "top"), ("insertbefore", "BOF")]),
        ("line", &[("content", "x\ny"), ("marker", "# {mark}")]),
        ("line", &[("content", r"\1\1"), ("regexp", "^(o.*)"), ("backrefs", "true")]),
        ("setting", &[("key", "a"), ("value", "2")]),
        ("setting", &[("key", "a"), ("state", "absent")]),
        ("setting", &[("key", "b"), ("value", "3")]),
        ("setting", &[("key", "b"), ("value", "4"), ("section", "s")]),
        ("setting", &[("key", "c"), ("value", "5"), ("section", "s")]),
    ];
    const FILES: [Option<&str>; 5] =
        [None, Some(""), Some("one\na = 1"), Some("a=1\r\n[s]\r\nb=1\r\n"), Some("# BEGIN\nq\n")];

    /// The results, the file, and the ledger, from which each undo follows.
    async fn run(
        path: &Path,
        old: Option<&str>,
        edits: &[Declaration],
        group: Option<Arc<EditGroup>>,
    ) -> (Vec<Result<Outcome, String>>, Option<String>, Entries) {
        drop(fs::remove_file(path));
        old.into_iter().for_each(|old| fs::write(path, old).unwrap());
        let state = tempfile::tempdir().unwrap();
        let ledger = Arc::new(Ledger::empty(state.path()));

        let shared_cache = group.as_ref().map(|_| EditCache::default());
        let mut results = Vec::new();
        for (number, (kind, fields)) in edits.iter().enumerate() {
            let resource = format!("{kind}[{number}]");
            let recorder = Recorder {
                ledger: ledger.clone(),
                deploy: None,
                fields: Default::default(),
                owner: Box::new(move |_| {
                    Owner { resource: resource.clone(), ..Owner::default() }.into()
                }),
                is_collected: false,
                may_adopt: false,
                new_entries: Mutex::default(),
            };
            let recorder = Some(Arc::new(recorder));
            let cache = shared_cache.clone().unwrap_or_default();
            let cx = Context { recorder, edits: group.clone(), cache, ..context() };
            let fields = [fields, &[("file", path.to_str().unwrap())][..]].concat();
            results.push(build(kind, "edit", &fields).unwrap().run(&cx).await);
        }
        if let Some(group) = group {
            assert_eq!(fs::read_to_string(path).ok().as_deref(), old, "nothing is written yet");
            assert!(group.write());
        }
        (results, fs::read_to_string(path).ok(), ledger.with(Entries::clone))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn group_gives_the_same_file_results_and_undos(
            old in prop::sample::select(&FILES[..]),
            edits in prop::collection::vec(prop::sample::select(&EDITS[..]), 1..8),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("f");
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let alone = runtime.block_on(run(&path, old, &edits, None));
            let together = runtime.block_on(run(&path, old, &edits, Some(Arc::default())));
            prop_assert_eq!(alone, together);
        }
    }

    #[tokio::test]
    async fn copy_of_a_replaced_file_is_never_a_draft() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "a\nb\n").unwrap();
        let mut cx = Context { edits: Some(Arc::default()), ..context() };
        cx.in_graph.id = ResourceId::new("line", "l");
        for content in ["a", "b"] {
            let fields = [("content", content), ("state", "absent")];
            build("line", file.path().to_str().unwrap(), &fields).unwrap().run(&cx).await.unwrap();
            let (_, _, replaced) = cx.outbox.take_all();
            assert_eq!(replaced[0].content, b"a\nb\n", "{content}");
        }
    }

    #[tokio::test]
    async fn group_does_not_overwrite_the_work_of_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let group = Arc::new(EditGroup::default());
        let line = build("line", path.to_str().unwrap(), &[("content", "ours")]).unwrap();
        line.run(&Context { edits: Some(group.clone()), ..context() }).await.unwrap();

        fs::write(&path, "theirs\n").unwrap();
        assert!(!group.write());
        assert_eq!(fs::read_to_string(&path).unwrap(), "theirs\n");
    }
}
