//! Compiles only the roles that a deploy has changed.
//!
//! The compiler of a role asks questions about files, and knows the site's language, groups and
//! names of variables. If all that is the same as last time, so is the role. Only a role without
//! findings is kept, and none that uses other roles or is a program in mcl.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::{Arc, Mutex, PoisonError};

use super::declaration::{Declaration, DeclarationKind};
use super::files::{Files, SourceFlaw};
use super::hosts::HostTerms;
use super::reader::Reader;
use super::role::Role;
use super::{Reading, Roles, Secret, Source};
use crate::yaml::findings::FOUND_MAX;
use quorate_base::diag::Span;
use quorate_template::Dialect;

/// A role contains spans, which count the bytes of all earlier files. So the files of each role
/// start at a multiple of this offset, and an edit of another role seldom moves them.
const ROLE_ALIGNMENT: usize = 1 << 18;

/// The roles of the last site, for [`Source::read_changed`].
#[derive(Clone, Default)]
pub struct CompiledRoles {
    outline: SiteOutline,
    roles: BTreeMap<String, Arc<CompiledRole>>,
}

/// What the compiler of a role knows about the site.
#[derive(Clone, Default, PartialEq)]
struct SiteOutline {
    dialect: Dialect,
    variables: BTreeSet<String>,
    groups: Vec<(String, Vec<String>)>,
}

struct CompiledRole {
    role: Arc<Role>,
    answers: Vec<FileAnswer>,
    /// The texts that it has loaded, by their places among the sources.
    texts: BTreeMap<Span, String>,
    notes: SiteNotes,
}

/// What roles note for the whole site.
#[derive(Clone, Default)]
struct SiteNotes {
    uses_puppet: bool,
    read_variables: BTreeSet<String>,
    read_by_key: BTreeSet<String>,
    read_facts: BTreeSet<&'static str>,
    host_terms: HostTerms,
    paths: BTreeSet<String>,
}

/// A question to [`Files`], with its answer.
enum FileAnswer {
    Content(String, Result<Vec<u8>, String>),
    Place(String, Result<String, String>),
    Names(String, Vec<String>),
    Flaw(String, Option<SourceFlaw>),
    Roles(Vec<String>),
}

impl FileAnswer {
    /// The question for a place also makes the input available to the resources.
    fn still_holds(&self, files: &dyn Files) -> bool {
        match self {
            FileAnswer::Content(path, content) => files.read(path) == *content,
            FileAnswer::Place(path, place) => files.locate(path) == *place,
            FileAnswer::Names(directory, names) => files.names_in(directory) == *names,
            FileAnswer::Flaw(place, flaw) => files.flaw_of(place) == *flaw,
            FileAnswer::Roles(names) => files.roles() == *names,
        }
    }
}

/// Passes the questions on, and notes their answers.
struct NotedFiles {
    files: Arc<dyn Files>,
    answers: Mutex<Vec<FileAnswer>>,
}

impl NotedFiles {
    fn note(&self, answer: FileAnswer) {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner).push(answer);
    }

    fn take_answers(&self) -> Vec<FileAnswer> {
        take(&mut *self.answers.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Files for NotedFiles {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        let content = self.files.read(path);
        self.note(FileAnswer::Content(path.to_owned(), content.clone()));
        content
    }

    fn roles(&self) -> Vec<String> {
        let names = self.files.roles();
        self.note(FileAnswer::Roles(names.clone()));
        names
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        let place = self.files.locate(path);
        self.note(FileAnswer::Place(path.to_owned(), place.clone()));
        place
    }

    fn names_in(&self, directory: &str) -> Vec<String> {
        let names = self.files.names_in(directory);
        self.note(FileAnswer::Names(directory.to_owned(), names.clone()));
        names
    }

    fn flaw_of(&self, place: &str) -> Option<SourceFlaw> {
        let flaw = self.files.flaw_of(place);
        self.note(FileAnswer::Flaw(place.to_owned(), flaw.clone()));
        flaw
    }

    fn outline_of(&self, secret: &Secret) -> Option<serde_json::Value> {
        self.files.outline_of(secret)
    }

    fn shown(&self, path: &str) -> String {
        self.files.shown(path)
    }
}

/// The state of [`Source::read_changed`].
pub(super) struct Reuse<'a> {
    files: &'a NotedFiles,
    old: CompiledRoles,
    new: CompiledRoles,
    /// The texts that the present role has loaded.
    texts: BTreeMap<Span, String>,
    /// The role that has the last file of the sources.
    last_role: Option<String>,
}

impl Reuse<'_> {
    /// The alignment for the next file of the sources.
    pub(super) fn alignment(&mut self, path: &str) -> usize {
        let role = path.strip_prefix("roles/").and_then(|rest| rest.split('/').next());
        if role == self.last_role.as_deref() {
            return 1;
        }
        self.last_role = role.map(str::to_owned);
        ROLE_ALIGNMENT
    }

    /// Notes that the present role depends on a text, which another one may have loaded.
    pub(super) fn note_text(&mut self, path: &str, span: Span) {
        self.texts.insert(span, path.to_owned());
    }
}

impl Source {
    /// Like [`Source::read`] with [`Roles::Used`], but takes the unchanged roles from `compiled`.
    /// That then gets the roles of this site.
    pub fn read_changed(
        name: &str,
        text: String,
        files: Arc<dyn Files>,
        compiled: &mut CompiledRoles,
    ) -> Reading {
        let noted = NotedFiles { files: files.clone(), answers: Mutex::default() };
        let mut reader = Reader::new(&noted);
        reader.reuse = Some(Reuse {
            files: &noted,
            old: take(compiled),
            new: CompiledRoles::default(),
            texts: BTreeMap::new(),
            last_role: None,
        });

        let site = reader.read_graph_file(name, text, Roles::Used);
        *compiled = reader.reuse.take().map(|reuse| reuse.new).unwrap_or_default();
        reader.finish(site, files)
    }
}

impl Reader<'_> {
    /// Drops the roles of the last site if the language, the names of the variables or the groups
    /// differ. Call this before the first role, when the variables and the groups are known.
    pub(super) fn discard_cached_roles_if_outdated(&mut self) {
        let Some(reuse) = &mut self.reuse else { return };
        let groups = self.groups.iter().map(|(name, it)| (name.clone(), it.patterns.clone()));
        reuse.new.outline = SiteOutline {
            dialect: self.dialect,
            variables: self.variables.clone(),
            groups: groups.collect(),
        };
        if reuse.new.outline != reuse.old.outline {
            reuse.old.roles.clear();
        }
    }

    /// Takes a role from the last site, or else compiles it.
    pub(super) fn reuse_or_compile(&mut self, name: &str, named: Span) -> Option<Arc<Role>> {
        if self.reuse.is_none() {
            return self.compile_role(name, named).map(Arc::new);
        }
        self.reused_role(name).or_else(|| self.compile_and_keep(name, named))
    }

    fn reused_role(&mut self, name: &str) -> Option<Arc<Role>> {
        let reuse = self.reuse.as_mut()?;
        let old = reuse.old.roles.remove(name)?;
        if !old.answers.iter().all(|answer| answer.still_holds(&*reuse.files.files)) {
            return None;
        }
        // If a text has moved, the compiler loads the same ones in the same order.
        for (span, path) in &old.texts {
            if self.try_load(path) != Ok(*span) {
                return None;
            }
        }

        self.add_notes(old.notes.clone());
        self.reuse.as_mut()?.new.roles.insert(name.to_owned(), old.clone());
        Some(old.role.clone())
    }

    fn compile_and_keep(&mut self, name: &str, named: Span) -> Option<Arc<Role>> {
        let reuse = self.reuse.as_mut()?;
        reuse.files.take_answers();
        reuse.texts.clear();
        let earlier_notes = self.replace_notes(SiteNotes::default());
        let earlier_results = self.other_results();

        let role = self.compile_role(name, named).map(Arc::new);
        let notes = self.replace_notes(earlier_notes);
        self.add_notes(notes.clone());

        let role = role?;
        // A full list of findings would not show those of this role.
        let has_too_many = self.sink.found.len() == FOUND_MAX;
        let is_nested =
            |it: &Declaration| matches!(it.kind, DeclarationKind::Use(_) | DeclarationKind::Mcl);
        if has_too_many
            || self.other_results() != earlier_results
            || role.declarations.iter().any(is_nested)
        {
            return Some(role);
        }

        let reuse = self.reuse.as_mut()?;
        let texts = take(&mut reuse.texts);
        let mut answers = reuse.files.take_answers();
        // A text that was loaded earlier has caused no question, so each gets its answer here.
        let paths = BTreeSet::from_iter(texts.values());
        answers.retain(|it| !matches!(it, FileAnswer::Content(path, _) if paths.contains(path)));
        for (span, path) in &texts {
            let text = self.sources.locate(*span).1.as_bytes().to_vec();
            answers.push(FileAnswer::Content(path.clone(), Ok(text)));
        }

        let compiled = CompiledRole { role: role.clone(), answers, texts, notes };
        reuse.new.roles.insert(name.to_owned(), Arc::new(compiled));
        Some(role)
    }

    /// Counts the results that a kept role could not repeat. None of them may grow.
    fn other_results(&self) -> [usize; 4] {
        let reindented_texts = self.sources.texts().count() - self.file_spans.len();
        [
            self.sink.found.len(),
            self.sink.errors,
            self.export_mistakes.found.len(),
            reindented_texts,
        ]
    }

    fn replace_notes(&mut self, new: SiteNotes) -> SiteNotes {
        // This names each field, so that nobody adds one without a look at this module.
        let Reader {
            read_variables,
            read_by_key,
            read_facts,
            host_terms,
            paths,
            sink: _,
            puppet,
            // The role only reads these, or restores them.
            undo: _,
            files: _,
            dialect: _,
            variables: _,
            groups: _,
            checks_copied_files: _,
            frame: _,
            template: _,
            open_roles: _,
            // A kept role loads its texts again, and changes none of the others.
            sources: _,
            file_spans: _,
            export_mistakes: _,
            roles: _,
            known_roles: _,
            role_folders: _,
            reuse: _,
        } = self;

        SiteNotes {
            uses_puppet: replace(&mut puppet.is_used, new.uses_puppet),
            read_variables: replace(read_variables, new.read_variables),
            read_by_key: replace(read_by_key, new.read_by_key),
            read_facts: replace(read_facts, new.read_facts),
            host_terms: replace(host_terms, new.host_terms),
            paths: replace(paths, new.paths),
        }
    }

    fn add_notes(&mut self, notes: SiteNotes) {
        self.puppet.is_used |= notes.uses_puppet;
        // Unlike `append`, `extend` does not visit the notes of all earlier roles.
        self.read_variables.extend(notes.read_variables);
        self.read_by_key.extend(notes.read_by_key);
        self.read_facts.extend(notes.read_facts);
        self.paths.extend(notes.paths);
        for (term, first_use) in notes.host_terms {
            self.host_terms.entry(term).or_insert(first_use);
        }
    }
}
