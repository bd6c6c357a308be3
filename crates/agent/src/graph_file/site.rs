//! A site in a running agent. The agent expands it again whenever a label, a fact
//! or an output changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use serde_json::{Map, Value};

use super::read::{Destination, FileRefused, ParsedFile, duplicate_name};
use quorate_base::diag::{self, Diagnostic, Sources, Span};
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_base::spec::UndoPolicy;
use quorate_engine::graph::{PackageOrder, Program, ResourceSpec};
use quorate_exchange::deploys::sealed::Sealed;
use quorate_kinds::ledger::digest;
use quorate_site::expand::mcl::{Answers, Mode, Queries};
use quorate_site::expand::{Expansion, Host, Memo, Private, Reading, SecretHolders, Source};
use quorate_template::CollectRule;
use quorate_template::matching::ThisHost;

/// A compiled site, and the result of its last expansion. Clones share the site.
#[derive(Clone)]
pub struct LoadedSite {
    pub(crate) source: Arc<Source>,
    /// A digest of the files. Only a host with a ledger needs it.
    digest: OnceLock<Arc<str>>,
    /// See [`LoadedSite::copied_paths`].
    copied_paths: OnceLock<Arc<BTreeSet<PathBuf>>>,
    secrets: Secrets,
    /// The findings about the files alone.
    pub(super) findings: Vec<Diagnostic>,
    /// Whether the files differ from those that the host has run. A mistake is then an error.
    pub(crate) is_changed: bool,
    /// The rules from `--collect`.
    pub(super) rules: Vec<CollectRule>,
    memo: Arc<Mutex<Memo>>,
    /// The last expansion that had a program.
    last: Option<Arc<Expansion>>,
    /// Its number in the memo.
    version: u64,
    /// What that expansion says about undoing, and the facts that it has read.
    undo: Arc<UndoPolicy>,
    facts: Arc<Map<String, Value>>,
    package_order: Arc<PackageOrder>,
    /// The roles and the groups of the host in that expansion.
    roles: Vec<String>,
    groups: Vec<String>,
    /// Why the newest expansion had no program.
    error: Option<FileRefused>,
    /// The queries of mcl that had no answer in the newest expansion.
    awaited: Vec<String>,
}

#[derive(Clone)]
pub enum Secrets {
    /// The secrets of a deploy.
    Sealed(Arc<Sealed>),
    /// The text of each age file, or why the host cannot decrypt it.
    Decrypted(Arc<BTreeMap<String, Result<String, String>>>),
}

/// The values of a host that a site can read.
#[derive(Clone, Copy)]
pub(crate) struct SiteInputs<'a> {
    pub(crate) me: &'a ThisHost,
    pub(crate) facts: &'a Arc<Facts>,
    pub(crate) outputs: &'a BTreeMap<ResourceId, String>,
    pub(crate) private_outputs: &'a BTreeSet<ResourceId>,
    pub(crate) answers: &'a Arc<Answers>,
    pub(crate) mode: Mode,
}

/// How an expansion differs from the one before.
pub(crate) enum ProgramChange {
    None,
    /// Only these resources differ, and they have kept their names and the terms of their exports.
    Edited(Vec<ResourceSpec>),
    Whole,
}

impl fmt::Debug for LoadedSite {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

/// The first error with its place, and the number of further ones.
fn summary(sources: &Sources, findings: &[Diagnostic]) -> String {
    let mut errors = findings.iter().filter(|found| found.is_error());
    let first = errors.next().map_or_default(|first| match first.span.line {
        0 => first.message.clone(),
        _ => format!("{}:{}: {}", sources.place(first.span), first.span.column, first.message),
    });
    match errors.count() {
        0 => first,
        more => format!("{first} (first of {} errors)", more + 1),
    }
}

/// Accepts a site without errors. Also returns the formatted warnings.
pub(crate) fn accept(reading: Reading, to: Destination) -> Result<(Source, String), FileRefused> {
    let Reading { source, findings, sources } = reading;
    let report = to.render(&sources, &findings);
    match source {
        Some(source) => Ok((source, report)),
        None => Err(FileRefused { summary: summary(&sources, &findings), report }),
    }
}

impl LoadedSite {
    pub fn new(source: Arc<Source>, secrets: Secrets, rules: Vec<CollectRule>) -> Self {
        LoadedSite {
            source,
            secrets,
            findings: Vec::new(),
            is_changed: false,
            rules,
            digest: OnceLock::new(),
            copied_paths: OnceLock::new(),
            memo: Arc::default(),
            last: None,
            version: 0,
            undo: Arc::default(),
            package_order: Arc::default(),
            facts: Arc::default(),
            roles: Vec::new(),
            groups: Vec::new(),
            error: None,
            awaited: Vec::new(),
        }
    }

    /// The directories that a local site copies from its own folder, and all paths below them, as
    /// they were at the first call. The digest of a deploy covers its directories already.
    pub(crate) fn copied_paths(&self) -> &BTreeSet<PathBuf> {
        self.copied_paths.get_or_init(|| {
            let mut paths = BTreeSet::new();
            for directory in self.source.editable_directories() {
                let walk = ignore::WalkBuilder::new(directory).standard_filters(false).build();
                paths.extend(walk.flatten().map(ignore::DirEntry::into_path));
            }
            Arc::new(paths)
        })
    }

    fn memo(&self) -> MutexGuard<'_, Memo> {
        self.memo.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a site that was just read would give the same result as this one.
    pub(super) fn is_same(&self, other: &Source, rules: &[CollectRule]) -> bool {
        self.has_texts_of(other)
            && self.rules == rules
            && self.source.has_the_files_that_it_read()
            && !self.has_error()
    }

    pub(super) fn has_texts_of(&self, other: &Source) -> bool {
        self.source.sources() == other.sources() && self.source.secrets().eq(other.secrets())
    }

    /// Like [`LoadedSite::is_same`], but it compiles nothing, and may miss that a site is the same.
    pub(super) fn is_current(&self, text: &str) -> bool {
        !self.has_error() && self.source.is_current(text)
    }

    /// An error may be due to an input file or a key that exists by now.
    fn has_error(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.findings.iter().any(Diagnostic::is_error))
    }

    /// Decrypts the secrets, and hides them in all later messages.
    fn open_secrets(&self, me: &ThisHost) -> BTreeMap<String, Result<String, String>> {
        let secrets = match (&self.secrets, &me.key) {
            (Secrets::Decrypted(all), _) => BTreeMap::clone(all),
            (Secrets::Sealed(sealed), Some(key)) => sealed
                .open(&me.host, key)
                .into_iter()
                .map(|(path, text)| (path, Ok(text)))
                .collect::<BTreeMap<_, _>>(),
            (Secrets::Sealed(_), None) => BTreeMap::new(),
        };
        for (secret, text) in
            self.source.secrets().filter_map(|it| Some((it, secrets.get(&it.path)?.as_ref().ok()?)))
        {
            // Each version of the file is its own owner, so that previews cannot push one out.
            quorate_base::secrets::keep(&String::from_utf8_lossy(&secret.encrypted), text);
        }
        for secret in self.source.secret_maps() {
            let Some(Ok(text)) = secrets.get(&secret.path) else { continue };
            let version = digest(&secret.encrypted);
            for (at, value) in quorate_site::expand::values_of_secret(text).iter().enumerate() {
                quorate_base::secrets::keep(&format!("{version} {at}"), value);
            }
        }
        secrets
    }

    /// Compares the newest program of the memo with that of the last expansion.
    fn change_to(&self, program: &Program) -> ProgramChange {
        let Some(before) = self.last.as_ref().and_then(|last| last.program.as_ref()) else {
            return ProgramChange::Whole;
        };
        match self.memo().edited_since(self.version) {
            Some([]) => ProgramChange::None,
            Some(indexes) => {
                let edited = indexes.iter().map(|index| program.resources[*index].clone());
                ProgramChange::Edited(edited.collect())
            }
            None if **before == *program => ProgramChange::None,
            None => {
                program.edited_since(before).map_or(ProgramChange::Whole, ProgramChange::Edited)
            }
        }
    }

    /// Appends the rules from `--collect`.
    fn with_rules(&self, program: &Arc<Program>) -> Result<Arc<Program>, Vec<Diagnostic>> {
        if let Some(twice) = self.rules.iter().find_map(|rule| duplicate_name(rule, program)) {
            let message = format!("the collect rule `{twice}` is also in the file of `--collect`");
            return Err(vec![Diagnostic::error(Span::default(), message)]);
        }
        let mut program = program.clone();
        if !self.rules.is_empty() {
            Arc::make_mut(&mut program).collect.extend(self.rules.iter().cloned());
        }
        Ok(program)
    }
}

impl ParsedFile {
    /// Whether the file is a site that has no program yet.
    pub(crate) fn is_unexpanded(&self) -> bool {
        self.site.as_ref().is_some_and(|site| site.last.is_none())
    }

    pub(crate) fn undo_policy(&self) -> Option<&Arc<UndoPolicy>> {
        Some(&self.site.as_ref()?.undo)
    }

    pub(crate) fn package_order(&self) -> Arc<PackageOrder> {
        self.site.as_ref().map(|site| site.package_order.clone()).unwrap_or_default()
    }

    pub(crate) fn roles(&self) -> &[String] {
        self.site.as_ref().map_or(&[], |site| &site.roles)
    }

    pub(crate) fn groups(&self) -> &[String] {
        self.site.as_ref().map_or(&[], |site| &site.groups)
    }

    /// The facts that the program was made of.
    pub(crate) fn facts(&self) -> Arc<Map<String, Value>> {
        self.site.as_ref().map(|site| site.facts.clone()).unwrap_or_default()
    }

    /// Identifies the files of a deploy or of a site.
    pub(crate) fn digest(&self) -> Arc<str> {
        let of_site = |site: &LoadedSite| {
            let mut parts = String::new();
            parts.extend(site.source.sources().texts().map(digest));
            parts.extend(site.source.secrets().map(|secret| digest(&secret.encrypted)));
            parts
                .extend(site.copied_paths().iter().map(|path| digest(path.as_os_str().as_bytes())));
            digest(parts).into()
        };
        match (&self.deploy, &self.site) {
            (Some(deploy), _) => deploy.sha256.as_str().into(),
            (None, Some(site)) => site.digest.get_or_init(|| of_site(site)).clone(),
            (None, None) => Arc::default(),
        }
    }

    /// The parts of a site that contain secrets.
    pub(crate) fn secret_holders(&self) -> Option<&SecretHolders> {
        Some(&self.site.as_ref()?.last.as_ref()?.secret_holders)
    }

    /// Whether the program has the real fields of all resources.
    pub(crate) fn is_whole(&self) -> bool {
        !self.lacks_its_catalog()
            && self
                .site
                .as_ref()
                .is_none_or(|site| site.last.as_ref().is_some_and(|last| last.knows_all_resources))
    }

    fn lacks_its_catalog(&self) -> bool {
        self.puppet.as_ref().is_some_and(|spliced| !spliced.is_current())
    }

    /// Whether a declaration has failed without a last result, so that its exports are not known.
    pub(crate) fn lacks_a_result(&self) -> bool {
        let last = self.site.as_ref().and_then(|site| site.last.as_ref());
        // A host that cannot ask the store runs nothing, but its deploy may well have exports.
        let lacks_its_deploy = self.deploy.is_none() && self.history.is_fallback;
        lacks_its_deploy
            || self.lacks_its_catalog()
            || last.is_some_and(|last| {
                !last.knows_all_resources
                    && (!self.awaited().is_empty()
                        || last.findings.iter().any(Diagnostic::is_error))
            })
    }

    /// What the mcl roles have asked in the newest expansion.
    pub(crate) fn queries(&self) -> Queries {
        self.site.as_ref().map(|site| site.memo().mcl.queries.clone()).unwrap_or_default()
    }

    /// Whether a role that runs now would have to wait for answers in this version of the site.
    pub(crate) fn would_interrupt(&self) -> bool {
        self.site.as_ref().is_some_and(|site| site.memo().mcl.would_interrupt())
    }

    /// The names of those queries that had no answer.
    pub(crate) fn awaited(&self) -> &[String] {
        self.site.as_ref().map_or(&[], |site| &site.awaited)
    }

    /// The errors because of which the program, or a part of it, is that of an earlier expansion.
    pub(crate) fn stale(&self) -> impl Iterator<Item = &String> {
        let kept =
            self.site.iter().flat_map(|site| &site.last).flat_map(|last| &last.fallback_errors);
        self.site.iter().flat_map(|site| &site.error).map(|error| &error.summary).chain(kept)
    }

    pub(crate) fn uses_puppet(&self) -> bool {
        self.puppet.is_some() || self.site.as_ref().is_some_and(|site| site.source.uses_puppet())
    }

    /// A copy that can use the catalog of `old`, and the results of its roles.
    pub(crate) fn as_successor_of(&self, old: &ParsedFile) -> ParsedFile {
        if let Some((new, old)) = self.site.as_ref().zip(old.site.as_ref())
            && !Arc::ptr_eq(&new.memo, &old.memo)
        {
            new.memo().inherit(&old.memo());
        }
        let mut successor = self.clone();
        successor.puppet.clone_from(&old.puppet);
        successor
    }

    /// Expands the site. After an error, it keeps its program and counts as stale.
    pub(crate) fn expand(
        &mut self,
        inputs: SiteInputs<'_>,
    ) -> Result<ProgramChange, Vec<Diagnostic>> {
        let expanded = self.try_to_expand(inputs);
        let error = expanded.as_ref().err().map(|findings| self.refusal(findings));
        if let Some(site) = &mut self.site {
            site.error = error;
        }
        expanded
    }

    fn try_to_expand(&mut self, inputs: SiteInputs<'_>) -> Result<ProgramChange, Vec<Diagnostic>> {
        let Some(site) = &mut self.site else { return Ok(ProgramChange::None) };
        let SiteInputs { me, facts, outputs, private_outputs, answers, mode } = inputs;
        let private = Private {
            secrets: site.open_secrets(me),
            outputs: outputs.clone(),
            private_outputs: private_outputs.clone(),
        };

        let mut memo = site.memo.lock().unwrap_or_else(PoisonError::into_inner);
        memo.mcl.answers = answers.clone();
        memo.mcl.mode = mode;
        let new = site.source.for_host(Host { me, facts, private: Some(&private) }, &mut memo);
        site.awaited = memo.mcl.awaited();
        let undo = memo.undo.clone();
        let package_order = memo.package_order.clone();
        let version = memo.version;
        let roles = memo.roles.clone();
        let groups = memo.groups.clone();
        drop(memo);

        let Some(program) = &new.program else { return Err(new.findings) };
        // Later labels, facts and outputs must not stop a site that runs.
        if site.is_changed && site.last.is_none() {
            let mut findings = [&site.findings[..], &new.findings].concat();
            if diag::refuse_mistakes(&mut findings) {
                return Err(findings);
            }
        }
        let change = site.change_to(program);
        if !matches!(change, ProgramChange::None) {
            self.program = site.with_rules(program)?;
        }
        site.undo = undo;
        site.package_order = package_order;
        site.roles = roles;
        site.groups = groups;
        site.version = version;
        site.facts = Arc::new(site.source.relevant_facts(facts));
        site.last = Some(Arc::new(new));
        Ok(change)
    }

    /// Formats the errors that keep this file from running.
    pub(crate) fn refusal(&self, findings: &[Diagnostic]) -> FileRefused {
        match self.site.as_ref().map(|site| site.source.sources()) {
            Some(sources) => FileRefused {
                summary: summary(sources, findings),
                report: sources.render_for_log(findings),
            },
            None => FileRefused {
                summary: findings.first().map(|first| first.message.clone()).unwrap_or_default(),
                report: diag::render_for_log("graph", &self.text, findings),
            },
        }
    }

    /// Formats what the newest expansion has found, unless `old` had found it in the same files. A
    /// failed resource reports its error itself.
    pub(crate) fn findings_since(&self, old: &ParsedFile) -> String {
        let Some(site) = &self.site else { return String::new() };
        let old = old.site.as_ref().filter(|old| Arc::ptr_eq(&old.source, &site.source));
        if let Some(error) = &site.error {
            let old = old.and_then(|old| old.error.as_ref());
            let is_new = old.is_none_or(|old| old.summary != error.summary);
            return if is_new { error.report.clone() } else { String::new() };
        }

        let old = old.and_then(|old| old.last.clone()).unwrap_or_default();
        let new = site.last.clone().unwrap_or_default();
        let warnings =
            new.findings.iter().filter(|it| !it.is_error() && !old.findings.contains(it));
        let mut report = site.source.sources().render_for_log(&Vec::from_iter(warnings.cloned()));
        for why in new.fallback_errors.iter().filter(|why| !old.fallback_errors.contains(why)) {
            report += &format!("\nerror: a declaration keeps its last result. Cause: {why}");
        }
        report
    }
}
