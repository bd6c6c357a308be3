//! A site in a running agent. The agent expands it again whenever a label, a fact
//! or an output changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::read::{Destination, Extras, FileRefused, ParsedFile, duplicate_name};
use super::warn_each;
use crate::agent::private_files;
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_base::secrets::age;
use quorate_base::spec::{CollectRule, UndoPolicy};
use quorate_exchange::deploy::sealed::Sealed;
use quorate_resources::graph::{Graph, Program};
use quorate_resources::kind::ledger::digest;
use quorate_site::expand::mcl::{Answers, Mode, Queries};
use quorate_site::expand::{
    Expansion, Host, Memo, OUTPUT, Private, Reading, SecretHolders, Source,
};
use quorate_template::matching::ThisHost;

/// A compiled site, and the result of its last expansion. Clones share the site.
#[derive(Clone)]
pub(crate) struct LoadedSite {
    pub(in crate::agent) source: Arc<Source>,
    /// A digest of the files. Only a host with a ledger needs it.
    digest: OnceLock<Arc<str>>,
    secrets: Secrets,
    /// The rules from `--collect`.
    pub(super) rules: Vec<CollectRule>,
    memo: Arc<Mutex<Memo>>,
    /// The last expansion that had a program.
    last: Option<Box<Expansion>>,
    /// What that expansion says about undoing, and the facts that it has read.
    undo: Arc<UndoPolicy>,
    facts: Arc<Facts>,
    /// Why the newest expansion had no program.
    error: Option<String>,
    /// The queries of mcl that had no answer in the newest expansion.
    awaited: Vec<String>,
}

#[derive(Clone)]
pub(crate) enum Secrets {
    /// The secrets of a deploy.
    Sealed(Arc<Sealed>),
    /// The text of each age file, or why the host cannot decrypt it.
    Decrypted(Arc<BTreeMap<String, Result<String, String>>>),
}

impl fmt::Debug for LoadedSite {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

impl Secrets {
    /// Decrypts all age files of a site. A failure matters only where the secret is read.
    pub(super) fn decrypt(source: &Source, extras: &Extras) -> Self {
        let given =
            extras.secrets.iter().map(|(path, text)| (path.clone(), Ok(text.expose().into())));
        let mut all: BTreeMap<_, _> = given.collect();
        for secret in source.secrets() {
            all.entry(secret.path.clone()).or_insert_with(|| match &extras.identity {
                Some(identity) => age::decrypt(&secret.encrypted, identity),
                None => Err("start the agent with `--age-identity FILE`".to_owned()),
            });
        }
        Secrets::Decrypted(Arc::new(all))
    }
}

/// The first error with its place, and the number of further ones.
fn summary(sources: &Sources, findings: &[Diagnostic]) -> String {
    let mut errors = findings.iter().filter(|found| found.is_error());
    let first = errors.next().map_or_else(String::new, |first| match first.span.line {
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
    pub(crate) fn new(source: Source, secrets: Secrets, rules: Vec<CollectRule>) -> Self {
        let (digest, memo, last, undo, facts, error) = Default::default();
        LoadedSite {
            source: Arc::new(source),
            secrets,
            rules,
            digest,
            memo,
            last,
            undo,
            facts,
            error,
            awaited: Vec::new(),
        }
    }

    fn memo(&self) -> MutexGuard<'_, Memo> {
        self.memo.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the mcl roles their results in `old`.
    pub(super) fn inherit(&self, old: &LoadedSite) {
        if !Arc::ptr_eq(&self.memo, &old.memo) {
            self.memo().mcl.inherit(&old.memo().mcl);
        }
    }

    /// Whether a site that was just read would give the same result as this one.
    pub(super) fn is_same(&self, other: &Source, rules: &[CollectRule]) -> bool {
        let has_error = |last: &Expansion| last.findings.iter().any(Diagnostic::is_error);
        self.source.sources() == other.sources()
            && self.source.secrets().eq(other.secrets())
            && self.rules == rules
            && self.source.has_the_files_that_it_read()
            // An error may be due to an input file or a key that exists by now.
            && !self.last.as_deref().is_some_and(has_error)
    }

    /// The summary and the report of errors in this site.
    pub(in crate::agent) fn describe(&self, findings: &[Diagnostic]) -> (String, String) {
        let sources = self.source.sources();
        (summary(sources, findings), sources.render_for_log(findings))
    }

    /// Logs what an expansion has found, unless the one before had found it too. A failed resource
    /// reports its error itself.
    fn log(&self, new: &Expansion) {
        let last = self.last.as_ref();
        let is_new = |found: &&Diagnostic| !last.is_some_and(|last| last.findings.contains(found));
        let warnings = new.findings.iter().filter(|found| !found.is_error()).filter(is_new);
        warn_each(&self.describe(&warnings.cloned().collect::<Vec<_>>()).1);
        for why in new.kept.iter().filter(|why| !last.is_some_and(|last| last.kept.contains(why))) {
            tracing::error!("a declaration keeps its last result. Cause: {why}");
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

    /// The facts that the program was made of.
    pub(crate) fn facts(&self) -> Arc<Facts> {
        self.site.as_ref().map(|site| site.facts.clone()).unwrap_or_default()
    }

    /// Identifies the files of a deploy or of a site.
    pub(crate) fn digest(&self) -> Arc<str> {
        let of_site = |source: &Source| {
            let texts = source.sources().texts().map(digest);
            digest(
                texts.chain(source.secrets().map(|it| digest(&it.encrypted))).collect::<String>(),
            )
            .into()
        };
        match (&self.deploy, &self.site) {
            (Some(deploy), _) => deploy.sha256.as_str().into(),
            (None, Some(site)) => site.digest.get_or_init(|| of_site(&site.source)).clone(),
            (None, None) => Arc::default(),
        }
    }

    /// The files that an edit of `graph` must create for their owner alone.
    pub(crate) fn private_files(&self, graph: &Graph) -> BTreeSet<PathBuf> {
        let is_new = self.site.as_ref().is_some_and(|site| site.source.language() >= 3);
        let holders = self.secret_holders().filter(|_| is_new);
        holders.map(|it| private_files::of(graph, &self.program, it)).unwrap_or_default()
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
                .is_none_or(|site| site.last.as_ref().is_some_and(|last| last.is_whole))
    }

    fn lacks_its_catalog(&self) -> bool {
        self.puppet.as_ref().is_some_and(|spliced| !spliced.is_current())
    }

    /// Whether a declaration has failed without a last result, so that its exports are not known.
    pub(crate) fn lacks_a_result(&self) -> bool {
        let last = self.site.as_ref().and_then(|site| site.last.as_ref());
        self.lacks_its_catalog()
            || last.is_some_and(|last| {
                !last.is_whole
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
        let kept = self.site.iter().flat_map(|site| &site.last).flat_map(|last| &last.kept);
        self.site.iter().flat_map(|site| &site.error).chain(kept)
    }

    /// Expands the site, and returns whether the program has changed. Forgets the outputs that the
    /// new program lacks.
    pub(crate) fn expand(
        &mut self,
        (me, facts): (&ThisHost, &Facts),
        outputs: &mut BTreeMap<ResourceId, String>,
        (answers, mode): (Arc<Answers>, Mode),
    ) -> Result<bool, Vec<Diagnostic>> {
        let Some(site) = &mut self.site else { return Ok(false) };
        let secrets = match (&site.secrets, &me.key) {
            (Secrets::Decrypted(all), _) => BTreeMap::clone(all),
            (Secrets::Sealed(sealed), Some(key)) => sealed
                .open(&me.host, key)
                .into_iter()
                .map(|(path, text)| (path, Ok(text)))
                .collect(),
            (Secrets::Sealed(_), None) => BTreeMap::new(),
        };
        for (secret, text) in
            site.source.secrets().filter_map(|it| Some((it, secrets.get(&it.path)?.as_ref().ok()?)))
        {
            // Each version of the file is its own owner, so that previews cannot push one out.
            quorate_base::secrets::keep(&String::from_utf8_lossy(&secret.encrypted), text);
        }
        let private = Private { secrets, outputs: outputs.clone() };
        let host = Host { me, facts, private: Some(&private) };
        let mut memo = site.memo();
        memo.mcl.answers = answers;
        memo.mcl.mode = mode;
        let new = site.source.for_host(host, &mut memo);
        let awaited = memo.mcl.awaited();
        let undo = memo.undo.clone();
        drop(memo);
        site.awaited = awaited;
        let Some(program) = new.program.clone() else { return Err(new.findings) };
        let before = site.last.as_ref().and_then(|last| last.program.as_ref());
        let is_new = before.is_none_or(|before| *before != program);
        if is_new {
            self.program = site.with_rules(&program)?;
            let own = program.resources.iter().filter(|spec| spec.id.kind() == OUTPUT);
            *outputs = own.filter_map(|spec| outputs.remove_entry(&spec.id)).collect();
        }
        site.log(&new);
        site.undo = undo;
        site.facts = Arc::new(facts.clone());
        (site.last, site.error) = (Some(Box::new(new)), None);
        Ok(is_new)
    }

    /// Records that an expansion has failed, and logs a new reason.
    pub(crate) fn keep_program(&mut self, findings: &[Diagnostic]) {
        let Some(site) = &mut self.site else { return };
        let (summary, report) = site.describe(findings);
        if site.error.as_ref() != Some(&summary) {
            warn_each(&report);
        }
        site.error = Some(summary);
    }
}
