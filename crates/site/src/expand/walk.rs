//! Visits the declarations of a host, role by role. A declaration is expanded again only if one of
//! its inputs has changed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::declaration::{Body, Declaration, Open, What};
use super::evaluate::{Input, Names, Scope, Taint};
use super::expanded::{self, Expanded, Item, Made};
use super::fill::{self, Context};
use super::form::hash;
use super::limits::{self, ITEM_BYTES, RESOURCES_MAX};
use super::links::rule_id;
use super::patch::Assembled;
use super::placed::{Frame, Placed, Walk};
use super::role::Role;
use super::undo_policy;
use super::values::with_defaults;
use super::{Expansion, Host, OUTPUT, Secret, Source, assemble};
use crate::yaml::program::checks::Passed;
use quorate_base::diag::{self, Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::secrets::age::SecretFlaw;
use quorate_base::spec::UndoPolicy;
use quorate_engine::graph::{PackageOrder, ResourceSpec};
use quorate_kinds::kind::private;
use quorate_template::{Dialect, Value, Work};

/// The results of the last expansion. Use a memo with one [`Source`] only. Hosts can share it, and
/// then share the resources that they have in common.
#[derive(Default)]
pub struct Memo {
    /// For each use of a role, an entry for each of its declarations.
    entries: HashMap<String, RoleEntries>,
    /// The same from the site's previous version, until the first expansion.
    inherited: HashMap<String, RoleEntries>,
    last: Option<Assembled>,
    /// Counts the programs.
    pub version: u64,
    passed: Option<Passed>,
    /// What the last expansion says about undoing.
    pub undo: Arc<UndoPolicy>,
    /// The packages that the last expansion has above its commands and accounts.
    pub package_order: Arc<PackageOrder>,
    pub mcl: super::mcl::Uses,
    /// Terms of `groups` and `hosts` that count as matches, to see what a typo has caused.
    pub assumed_terms: Vec<String>,
    /// The roles that the site itself has given the host in the last expansion, in their order.
    pub roles: Vec<String>,
    /// The groups of that host.
    pub groups: Vec<String>,
}

impl Memo {
    /// Lets the first expansion use what the site's previous version has found out.
    pub fn inherit(&mut self, old: &Memo) {
        self.mcl.inherit(&old.mcl);
        if self.last.is_none() {
            self.inherited.clone_from(&old.entries);
        }
    }

    /// The indexes of the resources that have changed since `version`, if it is known that nothing
    /// else has.
    pub fn edited_since(&self, version: u64) -> Option<&[usize]> {
        if version == self.version {
            return Some(&[]);
        }
        let previous = self.last.as_ref()?.previous.as_ref()?;
        (version + 1 == self.version).then_some(&previous.outdated)
    }

    pub(super) fn assemble(&mut self, walk: &Walk<'_>, host: Host<'_>) -> Expansion {
        if let Some(last) = self.last.as_ref().filter(|last| last.is_of(walk)) {
            return last.expansion.clone();
        }

        self.version += 1;
        // A preview keeps the programs of all hosts, so it has none to update.
        let last = self.last.take().filter(|_| host.private.is_some());
        let patched = last.and_then(|last| last.patch(walk, self.passed.as_mut()?));
        let assembled = patched.unwrap_or_else(|| {
            self.undo = Arc::new(undo_policy::policy(walk));
            self.package_order = Arc::new(walk.package_order());
            Assembled::new(walk, assemble::of(walk, &mut self.passed))
        });
        self.last.insert(assembled).expansion.clone()
    }
}

/// A compiled role, and an entry for each of its declarations.
type RoleEntries = (Arc<Role>, Vec<Option<Entry>>);

#[derive(Clone)]
struct Entry {
    inputs: Arc<[Input]>,
    result: Arc<Expanded>,
    /// The last result without an error. Only the host itself keeps it.
    good: Option<Arc<Expanded>>,
}

impl Entry {
    /// Whether the result depends only on its declaration and its inputs, and not on the files or
    /// the other roles of one version of the site.
    fn outlasts_site(&self, declaration: &Declaration) -> bool {
        let What::Resource(kind) = declaration.what else { return false };
        let needs_no_file = |item: &Item| match &item.made {
            Made::Resource(ResourceSpec { fields, .. }) => {
                !kind.inputs(fields).iter().any(|field| fields.contains_key(field))
            }
            _ => false,
        };
        self.result.findings.is_empty() && self.result.items.iter().all(needs_no_file)
    }
}

impl Walk<'_> {
    /// The written order counts from language 3 on, and only in YAML.
    fn package_order(&self) -> PackageOrder {
        let mut order = PackageOrder::default();
        if self.source.dialect != Dialect::Site3 {
            return order;
        }

        let mut files: BTreeMap<usize, Vec<&ResourceId>> = BTreeMap::new();
        for placed in self.placed.iter().filter(|placed| placed.declaration.script().is_none()) {
            let written = files.entry(placed.frame).or_default();
            for item in placed.expanded.items.iter() {
                if let Made::Resource(spec) = &item.made {
                    written.push(&spec.id);
                }
            }
        }
        files.into_values().for_each(|written| order.add_file(written.into_iter()));
        order
    }
}

impl Source {
    /// Expands the site for one host.
    pub fn for_host(&self, host: Host<'_>, memo: &mut Memo) -> Expansion {
        let mut expansion = self.expand_once(host, memo);
        memo.inherited.clear();
        if host.private.is_some() {
            while expansion.program.is_none() && memo.mcl.reject(&expansion.findings) {
                expansion = self.expand_once(host, memo);
            }
            memo.mcl.settle(expansion.program.is_some());
        }
        expansion
    }

    fn expand_once(&self, host: Host<'_>, memo: &mut Memo) -> Expansion {
        let walk = match self.walk(host, memo) {
            Ok(walk) => walk,
            Err(found) => return Expansion { findings: vec![found], ..Expansion::default() },
        };
        memo.roles = walk.outer_roles();
        memo.groups = walk.values.groups.iter().map(|group| (*group).to_owned()).collect();
        let failures = super::assertions::failures(&walk);
        if !failures.is_empty() {
            return Expansion { findings: failures, ..Expansion::default() };
        }

        let mut expansion = memo.assemble(&walk, host);
        let waits = host.private.is_some() && !memo.mcl.awaited().is_empty();
        if !waits && !expansion.findings.iter().any(Diagnostic::is_error) {
            expansion.findings.extend(walk.warnings());
            let own = walk.values.secrets();
            let flaw_of = |secret: &Secret| match host.private {
                _ if !own.contains(&secret) => None,
                Some(private) => SecretFlaw::of(private.secrets.get(&secret.path)?.as_ref().ok()?),
                None => SecretFlaw::of_encrypted(&secret.encrypted),
            };
            expansion.findings.extend(self.secret_mistakes(&flaw_of));
        }
        expansion.findings.extend_from_slice(&walk.work.warnings);
        let key = |found: &Diagnostic| (found.span.start, found.message.clone());
        let mut seen: BTreeSet<_> = self.warnings.iter().map(key).collect();
        expansion.findings.retain(|found| found.is_error() || seen.insert(key(found)));
        diag::sort(&mut expansion.findings);
        let holders = &mut expansion.secret_holders;
        for placed in walk.placed.iter().filter(|placed| !placed.expanded.secrets.is_empty()) {
            let holds =
                |id: &ResourceId| placed.expanded.holders.as_ref().is_none_or(|it| it.contains(id));
            for item in placed.expanded.items.iter() {
                match &item.made {
                    Made::Resource(spec) if holds(&spec.id) => {
                        holders.resources.insert(spec.id.clone());
                    }
                    Made::Rule(rule) => holders.has_rule |= holds(&rule_id(&rule.id)),
                    _ => {}
                }
            }
        }
        expansion
    }

    /// Identifies the code that makes each resource of a host: its declaration, the branches of
    /// its templates, and the overrides of its variables. Hosts with the same signature try the
    /// same change, even if their names and addresses make the fields differ.
    pub fn signatures(&self, host: Host<'_>, memo: &mut Memo) -> BTreeMap<ResourceId, u64> {
        let Ok(walk) = self.walk(host, memo) else { return BTreeMap::new() };
        let mut all = BTreeMap::new();
        for Placed { declaration, frame, expanded, .. } in &walk.placed {
            let inputs = declaration.inputs();
            let variables =
                inputs.iter().filter(|read| read.root == "vars").flat_map(|it| &it.keys);
            let changes = variables.filter_map(|name| walk.values.changes.get(name.as_str()));
            let changes: Vec<usize> = changes.flatten().map(|it| it.change.span.start).collect();
            let signature = hash(&(declaration.span.start, expanded.trail, changes));
            all.extend(expanded.items.iter().filter_map(|item| match &item.made {
                Made::Resource(spec) if declaration.script().is_some() => {
                    Some((spec.id.clone(), hash(&(signature, spec.span.start))))
                }
                Made::Resource(spec) => Some((walk.qualified(*frame, &spec.id), signature)),
                Made::Rule(rule) => Some((rule.gather.as_ref()?.id.clone(), signature)),
                _ => None,
            }));
        }
        all
    }

    pub(super) fn walk(&self, host: Host<'_>, memo: &mut Memo) -> Result<Walk<'_>, Diagnostic> {
        let mut work = Work::default();
        let values = self.values_of(host, &memo.assumed_terms, &mut work)?;
        let (name, params, outputs) = Default::default();
        let frames = vec![Frame { role: 0, name, parent: None, params, outputs }];
        let (placed, skipped) = Default::default();
        let mut walk = Walk { source: self, values, frames, placed, skipped, work, items: 0 };
        memo.mcl.begin_walk();
        walk.visit(0, String::new(), host, memo)?;
        Ok(walk)
    }
}

impl Walk<'_> {
    pub(super) fn scope(&self, frame: usize) -> Scope<'_> {
        let Frame { params, outputs, role, .. } = &self.frames[frame];
        Scope {
            role: &self.source.roles[*role].name,
            params,
            outputs,
            ..self.values.scope(self.source)
        }
    }

    /// The roles that the site uses directly. The name of a use is left out, because a template
    /// can put a secret into it.
    fn outer_roles(&self) -> Vec<String> {
        let (mut names, mut seen) = (Vec::new(), BTreeSet::new());
        for frame in &self.frames {
            let name = &self.source.roles[frame.role].name;
            if matches!(frame.parent, Some((0, _))) && seen.insert(name) {
                names.push(name.clone());
            }
        }
        names
    }

    /// The name of a use, as `role:` writes it. Empty for the site.
    pub(super) fn path(&self, frame: usize) -> String {
        let Frame { role, name, .. } = &self.frames[frame];
        let role = &self.source.roles[*role].name;
        if role == name { role.clone() } else { format!("{role}/{name}") }
    }

    /// The ID of a resource in the graph. The name of an output starts with its role.
    pub(super) fn qualified(&self, frame: usize, id: &ResourceId) -> ResourceId {
        let own = &self.source.roles[self.frames[frame].role].outputs;
        if frame > 0 && id.kind() == OUTPUT && own.contains(id.name()) {
            return ResourceId::new(OUTPUT, format!("{}/{}", self.owner(frame), id.name()));
        }
        id.clone()
    }

    /// The start of the names of a frame's outputs. Parameters can make uses with the same name
    /// differ, so a role with parameters also names the uses around it.
    fn owner(&self, frame: usize) -> String {
        let Frame { role, parent, .. } = &self.frames[frame];
        match parent {
            Some((outer @ 1.., _)) if !self.source.roles[*role].params.is_empty() => {
                format!("{}/{}", self.owner(*outer), self.path(frame))
            }
            _ => self.path(frame),
        }
    }

    /// Expands the declarations of a frame. `key` identifies the frame in the memo.
    fn visit(
        &mut self,
        frame: usize,
        key: String,
        host: Host<'_>,
        memo: &mut Memo,
    ) -> Result<(), Diagnostic> {
        let compiled = &self.source.roles[self.frames[frame].role];
        let declarations = &compiled.declarations;
        let [mut entries, mut inherited] = [&mut memo.entries, &mut memo.inherited].map(|all| {
            let same = all.remove(&key).filter(|(role, _)| Arc::ptr_eq(role, compiled));
            same.map(|(_, entries)| entries).unwrap_or_default()
        });
        let mut uses = Vec::new();
        for (at, declaration) in declarations.iter().enumerate() {
            if declaration
                .selector
                .as_ref()
                .is_some_and(|it| !it.has(host.me, &self.values.groups, &memo.assumed_terms))
            {
                self.skipped.push((declaration, frame));
                continue;
            }
            let expanded = match &declaration.body {
                Body::Fixed(expanded) => expanded.clone(),
                Body::Mcl(script) => {
                    let mut work = std::mem::take(&mut self.work);
                    let context = Context {
                        source: self.source,
                        role: &self.source.roles[self.frames[frame].role],
                        scope: self.scope(frame),
                        is_preview: host.private.is_none(),
                    };
                    let expanded =
                        memo.mcl.expand(script, (&key, self.owner(frame)), context, &mut work);
                    self.work = work;
                    expanded
                }
                Body::Open(open) => {
                    entries.resize_with(declarations.len(), || None);
                    let inherited = inherited.get_mut(at).and_then(Option::take);
                    self.expand(declaration, open, frame, host, (&mut entries[at], inherited))
                }
            };
            self.count(&expanded, declaration.span)?;
            match (declaration.what, expanded.items.first().map(|item| &item.made)) {
                (What::Use(role), _) => uses.push((at, role, self.placed.len())),
                (What::Resource(kind), Some(Made::Resource(spec))) if kind.name() == OUTPUT => {
                    self.add_output(frame, spec, host);
                }
                _ => {}
            }
            self.placed.push(Placed { declaration, frame, expanded, frames: Vec::new() });
        }
        for (at, role, placed) in uses {
            let (expanded, mut seen) = (self.placed[placed].expanded.clone(), BTreeSet::new());
            for (number, item) in expanded.items.iter().enumerate() {
                let Made::Use(name, given, inside) = &item.made else {
                    self.placed[placed].frames.push(None);
                    continue;
                };
                let declared = &self.source.roles[role].params;
                let scope =
                    Scope { role: &self.source.roles[role].name, ..self.values.scope(self.source) };
                let params = with_defaults(declared, (**given).clone(), scope, &mut self.work);
                let (parent, outputs, inner) =
                    (Some((frame, placed)), Names::default(), self.frames.len());
                self.frames.push(Frame { role, name: name.clone(), parent, params, outputs });
                self.placed[placed].frames.push(Some(inner));
                if let Some(expanded) = inside.clone() {
                    self.placed.push(Placed {
                        declaration: &declarations[at],
                        frame: inner,
                        expanded,
                        frames: Vec::new(),
                    });
                }
                let number = if seen.insert(name) { 0 } else { number };
                self.visit(inner, format!("{key}\0{at}.{number}:{name}"), host, memo)?;
            }
        }
        memo.entries.insert(key, (compiled.clone(), entries));
        Ok(())
    }

    fn count(&mut self, expanded: &Expanded, span: Span) -> Result<(), Diagnostic> {
        self.items += expanded.items.len();
        // Even a declaration without a result takes time.
        self.work.keep(ITEM_BYTES / 8);
        // Edges, uses of roles and equal declarations count too, so leave room for them.
        let found = if self.items > 3 * RESOURCES_MAX {
            limits::too_many(span, RESOURCES_MAX, "resources")
        } else if self.work.is_spent() {
            Diagnostic::too_large(span, "the site needs too much time or memory")
        } else {
            return Ok(());
        };
        Err(found.with_help("use shorter loops and smaller texts"))
    }

    fn expand(
        &mut self,
        declaration: &Declaration,
        open: &Open,
        frame: usize,
        host: Host<'_>,
        (entry, inherited): (&mut Option<Entry>, Option<Entry>),
    ) -> Arc<Expanded> {
        let Frame { role, params, outputs, .. } = &self.frames[frame];
        let (source, role) = (self.source, &self.source.roles[*role]);
        let scope = Scope { role: &role.name, params, outputs, ..self.values.scope(source) };
        let inputs: Arc<[Input]> = open.inputs.iter().map(|read| scope.input(read)).collect();
        // With other inputs, an error must not fall back on the result of the previous site.
        if let Some(old) = inherited.filter(|old| old.inputs == inputs)
            && old.outlasts_site(declaration)
        {
            *entry = Some(old);
        }
        if let Some(same) = entry.as_ref().filter(|entry| entry.inputs == inputs) {
            return same.result.clone();
        }
        let context = Context { source, role, scope, is_preview: host.private.is_none() };
        let new = fill::expand(declaration, open, context, &mut self.work);
        let good = entry.take().and_then(|entry| entry.good);
        let (result, good) = match (new.error(), good) {
            (Some(error), Some(good)) => {
                let kept = Some(expanded::one_line(error, scope.sources));
                let (items, is_partial) = (good.items.clone(), good.is_partial);
                (Arc::new(Expanded { items, is_partial, kept, ..new }), Some(good))
            }
            (error, _) => {
                let waits =
                    |made: &Made| matches!(made, Made::Resource(spec) if spec.is_stand_in());
                let is_good = error.is_none() && !new.items.iter().any(|item| waits(&item.made));
                let new = Arc::new(new);
                (new.clone(), (is_good && host.private.is_some()).then_some(new))
            }
        };
        *entry = Some(Entry { inputs, result: result.clone(), good });
        result
    }

    fn add_output(&mut self, frame: usize, spec: &ResourceSpec, host: Host<'_>) {
        let id = self.qualified(frame, &spec.id);
        let known = host.private.and_then(|private| private.outputs.get(&id)).cloned();
        // `private` does not change the value, so a plan must not show its readers as changed.
        let stamp =
            hash(&Vec::from_iter(spec.fields.iter().filter(|(key, _)| *key != private::KEY)));
        let has_private_output = private::declared(&spec.fields)
            .unwrap_or_else(|| host.private.is_some_and(|it| it.private_outputs.contains(&id)));
        let (outputs, is_unknown) = (BTreeSet::from([id]), known.is_none());
        let taint = Taint { outputs, has_private_output, is_unknown, stamp, ..Taint::default() };
        let value = Value::Str(known.unwrap_or_else(|| taint.placeholder()));
        self.frames[frame].outputs.set(spec.id.name(), Ok((Some(Arc::new(value)), taint)));
    }

    /// The warnings about the host as a whole.
    fn warnings(&self) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        for secret in self.values.secrets() {
            let name = &secret.variable;
            if !self.placed.iter().any(|placed| placed.expanded.secrets.contains(name)) {
                let message = format!("this host receives the secret {name} but does not use it");
                let help = "select fewer hosts in this override";
                found.push(Diagnostic::warning(secret.span, message).with_help(help));
            }
        }
        let first_use = self.source.roles[0].declarations.iter().find(|it| it.role().is_some());
        let has_role = self.placed.iter().any(|placed| !placed.frames.is_empty());
        if let Some(first) = first_use.filter(|_| !has_role) {
            let warning = Diagnostic::warning(first.span, "this host gets no role");
            found.push(warning.with_help("add the host to a group, or give it a label"));
        }
        found
    }
}
