//! Keeps the catalog of Puppet in the running program up to date.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::graph_file::read::ParsedFile;
use quorate_base::ident::HostName;
use quorate_engine::graph::catalog::{self, Compilation, Splice};
use quorate_engine::graph::{Collected, Program};
use quorate_kinds::builtin::puppet::catalog::{Catalog, Inputs, Installation, Setup};
use quorate_kinds::builtin::puppet::{DATA, Exports, Worker};
use quorate_kinds::kind::str_field;
use quorate_kinds::names::PUPPET;
use quorate_template::matching::{Globs, ThisHost};

/// The state of a program that uses Puppet.
#[derive(Clone)]
pub(crate) struct Spliced {
    splice: Splice,
    /// The last catalog, and what it was compiled from.
    pub(super) catalog: Option<(Arc<Catalog>, Inputs)>,
    pub(super) result: Arc<Program>,
}

impl std::fmt::Debug for Spliced {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.splice.inputs.setup.fmt(f)
    }
}

impl Spliced {
    /// Whether the catalog is that of the newest uses.
    pub(crate) fn is_current(&self) -> bool {
        self.catalog.as_ref().is_some_and(|(_, inputs)| *inputs == self.splice.inputs)
    }

    pub(super) fn worker(&self) -> &Arc<Worker> {
        &self.splice.worker
    }
}

/// The program for the PATH of `quorate run puppet`.
pub fn program_at(path: &Path) -> Result<Program, String> {
    let cannot = |why: std::io::Error| format!("cannot read {}: {why}", path.display());
    let real = path.canonicalize().map_err(cannot)?;
    Ok(catalog::program_of(&real.to_string_lossy(), real.join("manifests").is_dir()))
}

/// The exports of other hosts that the rules have selected. Puppet finds its own by itself.
pub(super) fn exports_for(host: &HostName, collected: &[Collected]) -> Exports {
    let others = collected.iter().filter(|it| it.id.kind() == PUPPET && !it.from.contains(host));
    let data =
        others.filter_map(|it| Some((it.id.name().into(), str_field(&it.fields, DATA)?.into())));
    Arc::new(data.collect::<BTreeMap<_, _>>())
}

impl ParsedFile {
    /// Puts the last catalog into the program, if the program is new. `follows` watches the code.
    /// Returns whether the program has changed.
    pub(super) fn splice(
        &mut self,
        me: &ThisHost,
        installation: &Installation,
        follows: bool,
    ) -> bool {
        let before = self.puppet.take();
        let same = before.as_ref().filter(|it| Arc::ptr_eq(&it.result, &self.program));
        let declared = same.map_or(&self.program, |it| &it.splice.declared).clone();
        let source = self.site.as_ref().map(|site| &site.source);
        let groups = source.iter().flat_map(|source| source.groups());
        let groups =
            groups.filter(|(_, all)| Globs::new(all).is_ok_and(|it| it.matches(me.host.as_str())));
        let setup = Setup {
            installation: installation.clone(),
            host: me.host.to_string(),
            labels: me.labels.clone(),
            groups: groups.map(|(name, _)| name.to_owned()).collect(),
            ..Setup::default()
        };
        let Some(inputs) = catalog::inputs(&declared, setup) else {
            return false;
        };
        if same.is_some_and(|it| it.splice.inputs == inputs) {
            self.puppet = before;
            return false;
        }
        let same_inputs = before.as_ref().filter(|it| it.splice.inputs == inputs);
        let compilation = same_inputs.map_or(Compilation::Pending, |it| it.splice.compilation);
        let (worker, mut catalog) = match before.map(|it| *it) {
            Some(Spliced { splice, catalog, .. }) => (splice.worker, catalog),
            None => (Worker::new(follows), None),
        };
        let terms = source.map(|source| source.puppet_terms()).unwrap_or_default();
        let splice = Splice { declared, inputs, worker, terms, compilation };
        let program = catalog.as_ref().and_then(|(catalog, _)| splice.with(catalog).ok());
        // The old catalog does not fit the other roles, for example after a file has moved there.
        catalog.take_if(|_| program.is_none());
        self.program = Arc::new(program.unwrap_or_else(|| splice.without_catalog()));
        self.puppet = Some(Box::new(Spliced { splice, catalog, result: self.program.clone() }));
        true
    }

    /// Lets the old catalog go on after a compilation has failed.
    pub(super) fn keep_catalog(&mut self) {
        if let Some(Spliced { splice, catalog: Some((catalog, _)), result }) =
            self.puppet.as_deref_mut()
            && splice.compilation == Compilation::Pending
        {
            splice.compilation = Compilation::Failed;
            if let Ok(program) = splice.with(catalog) {
                *result = Arc::new(program);
                self.program = result.clone();
            }
        }
    }

    /// Puts a new catalog into the program, and returns the warnings that the last one lacked.
    pub(super) fn adopt_catalog(&mut self) -> Result<Vec<String>, String> {
        let Some(Spliced { splice, catalog, result }) = self.puppet.as_deref_mut() else {
            return Ok(Vec::new());
        };
        let holder = splice.worker.take_candidate().filter(|it| it.inputs == splice.inputs);
        let Some(holder) = holder else { return Ok(Vec::new()) };
        let done = Splice { compilation: Compilation::Done, ..splice.clone() };
        *result = match done.with(&holder.catalog) {
            Ok(program) => Arc::new(program),
            Err(found) => return Err(self.refusal(&[found]).summary),
        };
        self.program = result.clone();
        *splice = done;
        let old = catalog.replace((holder.catalog.clone(), splice.inputs.clone()));
        let known = old.map(|(old, _)| splice.warnings(&old)).unwrap_or_default();
        let mut warnings = splice.warnings(&holder.catalog);
        warnings.retain(|text| !known.contains(text));
        splice.worker.adopt(holder);
        Ok(warnings)
    }
}
