//! Puts a catalog of Puppet into the program of a host.
//!
//! The program has one resource for each *use* of Puppet: the class of a role, or the manifest of
//! `quorate run puppet`. This module adds `puppet[catalog]`, whose run compiles the code, and the
//! vertices of the last catalog:
//!
//! ```text
//! puppet[catalog] ──▶ use ──▶ begin of its class ──▶ … ──▶ end of its class ──▶ its successors
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use super::{Built, EdgeSpec, Program, ResourceSpec};
use crate::graph;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::{ResourceId, listed};
use quorate_base::spec::rule::{Reference, Terms};
use quorate_base::spec::{Export, Fields, Meta, Semaphore, Value};
use quorate_kinds::builtin::puppet::catalog::{
    Catalog, Declared, Exported, Inputs, Setup, Vertex, Work,
};
use quorate_kinds::builtin::puppet::{
    Applied, Compiler, DATA, Idle, OBJECT, SENSITIVE, TWIN, Worker, id, native, texts, twin_field,
};
use quorate_kinds::kind::{self, Resource, str_field};
use quorate_kinds::names::PUPPET;
use quorate_template::CollectRule;

/// The fields of a use.
const CLASS: &str = "class";
const PARAMS: &str = "params";
pub(crate) const ENVIRONMENT: &str = "environment";
const MANIFEST: &str = "manifest";
const COMPILER: &str = "catalog";

/// The resource that compiles the catalog.
pub fn compiler() -> ResourceId {
    id(COMPILER)
}

/// What runs in the place of the compiler while each catalog would change the facts again.
pub fn outdated() -> Arc<dyn Resource> {
    Arc::new(Idle::Outdated)
}

pub fn is_compiler(id: &ResourceId) -> bool {
    id.kind() == PUPPET && id.name() == COMPILER
}

fn spec(id: ResourceId, fields: Fields, resource: Arc<dyn Resource>) -> ResourceSpec {
    ResourceSpec {
        id,
        built: Built::new(&fields, resource),
        fields,
        meta: Arc::default(),
        receives: BTreeMap::new(),
        export: None,
        hosts: None,
        span: Span::default(),
        field_spans: Vec::new(),
    }
}

fn edge(from: &ResourceId, to: &ResourceId, notify: bool) -> EdgeSpec {
    let span = Span::default();
    EdgeSpec {
        name: None,
        from: from.clone(),
        to: to.clone(),
        notify,
        from_span: span,
        to_span: span,
    }
}

/// The use of a class with a valid name. `params` is JSON.
pub fn use_of_class(
    class: &str,
    params: &str,
    environment: Option<&str>,
    span: Span,
) -> ResourceSpec {
    let parts: Vec<String> =
        class.split("::").map(|it| it[..1].to_uppercase() + &it[1..]).collect();
    let fields = [(CLASS, class), (PARAMS, params)].into_iter();
    let fields = texts(fields.chain(environment.map(|path| (ENVIRONMENT, path))));
    let id = id(&format!("Class[{}]", parts.join("::")));
    ResourceSpec { span, ..spec(id, fields, Arc::new(Idle::Border)) }
}

/// The program for a manifest or an environment. `path` is absolute.
pub fn program_of(path: &str, is_environment: bool) -> Program {
    let fields = texts([(if is_environment { ENVIRONMENT } else { MANIFEST }, path)]);
    let resources = vec![spec(id("Stage[main]"), fields, Arc::new(Idle::Border))];
    Program { name: PUPPET.to_owned(), resources, ..Program::default() }
}

fn uses(declared: &Program) -> impl Iterator<Item = &ResourceSpec> {
    declared.resources.iter().filter(|spec| spec.id.kind() == PUPPET)
}

/// What Puppet must compile for a program, if that has a use.
pub fn inputs(declared: &Program, setup: Setup) -> Option<Inputs> {
    let text = |spec: &ResourceSpec, name| str_field(&spec.fields, name).map(str::to_owned);
    let first = uses(declared).next()?;
    let setup =
        Setup { manifest: text(first, MANIFEST), environment: text(first, ENVIRONMENT), ..setup };
    let classes = uses(declared).filter_map(|spec| text(spec, CLASS).zip(text(spec, PARAMS)));
    let mut hasher = DefaultHasher::new();
    declared.resources.iter().for_each(|it| object(&it.id, &it.fields).hash(&mut hasher));
    graph::stated_edges(declared).iter().for_each(|it| (&it.from, &it.to).hash(&mut hasher));
    let failed = declared.resources.iter().find(|it| it.id.kind() == "noop" && it.is_stand_in());
    let failed = failed.map(|it| it.id.name().to_owned());
    Some(Inputs { setup, classes: classes.collect(), other_roles: hasher.finish(), failed })
}

/// Whether a rule collects exported resources of Puppet.
pub fn has_puppet_collector(program: &Program) -> bool {
    program.collect.iter().any(|rule| matches!(rule, CollectRule::Full(it) if it.kinds == [PUPPET]))
}

/// The largest `expect.min` of these rules.
pub fn expected(program: &Program) -> usize {
    let least = program.collect.iter().filter_map(|rule| match rule {
        CollectRule::Full(it) if it.kinds == [PUPPET] => Some(it.expect.min),
        _ => None,
    });
    least.max().unwrap_or(0)
}

/// The state of the compilation for the newest inputs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Compilation {
    /// The uses and their successors wait for it.
    Pending,
    /// The old catalog goes on, and the successors wait.
    Failed,
    /// Nothing waits for a further one.
    Done,
}

/// A program with uses, and what the vertices of a catalog need.
#[derive(Clone)]
pub struct Splice {
    pub declared: Arc<Program>,
    pub inputs: Inputs,
    pub worker: Arc<Worker>,
    pub terms: Arc<Terms>,
    pub compilation: Compilation,
}

impl Splice {
    /// The program while there is no catalog. All that follows a use waits for the compilation.
    pub fn without_catalog(&self) -> Program {
        let mut program = Program::clone(&self.declared);
        let mut hasher = DefaultHasher::new();
        self.inputs.hash(&mut hasher);
        let fields = texts([("inputs", &*hasher.finish().to_string())]);
        let resource = Compiler { worker: self.worker.clone(), inputs: self.inputs.clone() };
        let compiler = compiler();
        program.resources.push(spec(compiler.clone(), fields, Arc::new(resource)));
        if self.compilation == Compilation::Done {
            return program;
        }
        // A role before the uses may install Puppet or its modules.
        let later = self.after_uses();
        let is_early = |it: &&EdgeSpec| it.to.kind() == PUPPET && !later.contains(&it.from);
        let early = self.declared.edges.iter().filter(is_early);
        program.edges.extend(early.map(|it| edge(&it.from, &compiler, false)));
        let next = self.declared.edges.iter().filter(|it| it.from.kind() == PUPPET);
        let next = next.map(|it| &it.to).chain(uses(&self.declared).map(|it| &it.id));
        let waits =
            |id: &&ResourceId| id.kind() != PUPPET || self.compilation == Compilation::Pending;
        program.edges.extend(next.filter(waits).map(|id| edge(&compiler, id, false)));
        program
    }

    /// The uses, and all that runs after one of them.
    fn after_uses(&self) -> BTreeSet<ResourceId> {
        let mut successors: BTreeMap<ResourceId, Vec<ResourceId>> = BTreeMap::new();
        for EdgeSpec { from, to, .. } in graph::stated_edges(&self.declared) {
            successors.entry(from).or_default().push(to);
        }
        let mut open: Vec<ResourceId> = uses(&self.declared).map(|spec| spec.id.clone()).collect();
        let mut all = BTreeSet::new();
        while let Some(id) = open.pop() {
            open.extend(successors.remove(&id).unwrap_or_default());
            all.insert(id);
        }
        all
    }

    /// Fails if the catalog and another role manage the same thing, or form a cycle.
    pub fn with(&self, catalog: &Catalog) -> Result<Program, Diagnostic> {
        self.clash(catalog).map_or(Ok(()), Err)?;
        let mut program = self.without_catalog();
        let mut specs: Vec<_> = catalog.vertices.iter().map(|it| self.vertex(it)).collect();
        let ids: Vec<ResourceId> = specs.iter().map(|spec| spec.id.clone()).collect();
        let holder = graph::order_holder();
        for first in specs.iter_mut().filter(|spec| spec.id == holder) {
            let order = ids.iter().map(|id| Value::Str(id.to_string()));
            first.fields.insert(graph::ORDER, Value::List(order.collect()));
            first.built = Built::new(&first.fields, Arc::new(Idle::Border));
        }
        program.resources.extend(specs);
        program.resources.extend(catalog.exports.iter().map(|export| self.export(export)));
        for used in uses(&self.declared) {
            let [begin, end] = ["begin", "end"].map(|it| id(&format!("{} {it}", used.id.name())));
            if ids.contains(&end) {
                move_successors(&mut program, &used.id, &end);
                program.edges.push(edge(&used.id, &begin, true));
            }
        }
        let edges = catalog.edges.iter();
        program
            .edges
            .extend(edges.filter_map(|it| Some(edge(ids.get(it.0)?, ids.get(it.1)?, it.2))));
        graph::declared_cycles(&graph::stated_edges(&program)).pop().map_or(Ok(program), Err)
    }

    fn vertex(&self, Vertex { reference, work }: &Vertex) -> ResourceSpec {
        let idle = |idle: Idle| spec(id(reference), Fields::new(), Arc::new(idle));
        let in_ruby = |declared: &Declared| Applied::new(&self.worker, reference, declared);
        let applied = |declared: &Declared| {
            let watches = format!("{:?}", declared.watches);
            let object = object_of(declared).or(declared.watches.first().cloned());
            let fields = [("digest", &*declared.digest), ("watches", &watches)];
            let fields = fields.into_iter().chain(declared.is_sensitive.then_some((SENSITIVE, "")));
            let mut fields = texts(fields.chain(object.as_deref().map(|it| (OBJECT, it))));
            fields.extend(twin_field(declared).map(|twin| (TWIN, twin)));
            spec(id(reference), fields, Arc::new(in_ruby(declared)))
        };
        let made = match work {
            Work::Border => idle(Idle::Border),
            Work::Fragment => idle(Idle::Fragment),
            Work::Resource(declared) => {
                native_file(declared, in_ruby(declared)).unwrap_or_else(|| applied(declared))
            }
        };
        let noop = matches!(work, Work::Resource(declared) if declared.noop);
        let meta =
            Meta { noop, autoedge: false, sema: vec![Semaphore::Catalog], ..Meta::default() };
        ResourceSpec { meta: Arc::new(meta), ..made }
    }

    /// An export without data is not published, and the status says why.
    fn export(&self, Exported { reference, data, is_sensitive }: &Exported) -> ResourceSpec {
        let may_leave = !is_sensitive || self.terms.seal.contains(DATA);
        let fields = texts(may_leave.then_some((DATA, data.as_str())));
        let export = Some(Export { hidden: true, terms: self.terms.clone() });
        ResourceSpec { export, ..spec(id(reference), fields, Arc::new(Idle::Fragment)) }
    }

    fn clash(&self, catalog: &Catalog) -> Option<Diagnostic> {
        let applied = self.declared.resources.iter();
        let applied = applied.filter(|spec| spec.export.as_ref().is_none_or(|it| !it.hidden));
        let objects = applied.filter_map(|spec| Some((object(&spec.id, &spec.fields)?, spec)));
        let objects: BTreeMap<String, &ResourceSpec> = objects.collect();
        catalog.vertices.iter().find_map(|Vertex { reference, work }| {
            let Work::Resource(declared) = work else { return None };
            let (object, other) = objects.get_key_value(&object_of(declared)?)?;
            let place = declared.place.as_deref().unwrap_or("an export");
            let both = format!("{} and {reference} ({place})", other.id);
            Some(Diagnostic::error(other.span, format!("{both} both manage {object}; remove one")))
        })
    }

    /// The warnings about a catalog: those of Puppet, and those about its place in the program.
    pub fn warnings(&self, catalog: &Catalog) -> Vec<String> {
        let mut all: Vec<String> = catalog.warnings.iter().map(ToString::to_string).collect();
        for used in uses(&self.declared) {
            let has_edge =
                self.declared.edges.iter().any(|it| it.from == used.id || it.to == used.id);
            let class = str_field(&used.fields, CLASS).unwrap_or_default();
            if let Some(others) =
                catalog.uncontained.get(class).filter(|it| has_edge && !it.is_empty())
            {
                let others = listed(others);
                all.push(format!(
                    "the edges of {class} do not order {others}; write `contain` instead of \
                     `include`"
                ));
            }
        }
        if !catalog.asked.is_empty() && !has_puppet_collector(&self.declared) {
            all.push(format!(
                "the code collects {}, but sees only this host; add the collect rule \
                 `{{kind: puppet, where: {{host: NAME}}, allow: [power]}}`",
                listed(&catalog.asked)
            ));
        }
        all
    }
}

fn move_successors(program: &mut Program, from: &ResourceId, to: &ResourceId) {
    program.edges.iter_mut().filter(|it| it.from == *from).for_each(|it| it.from = to.clone());
    for rule in &mut program.collect {
        if let CollectRule::Full(rule) = rule
            && rule.after.contains(&Reference::Resource(from.clone()))
        {
            Arc::make_mut(rule).after.push(Reference::Resource(to.clone()));
        }
    }
}

fn native_file(declared: &Declared, fallback: Applied) -> Option<ResourceSpec> {
    let (id, fields) = native::file(declared)?;
    let native = kind::find(id.kind())?.build(&id, &fields).ok()?;
    let file = native::File { native, is_link: fields.contains_key("symlink"), fallback };
    Some(spec(id, fields, Arc::new(file)))
}

/// The path, package, unit or account of a resource, as the ledger names it.
fn object(id: &ResourceId, fields: &Fields) -> Option<String> {
    let managed = kind::find(id.kind())?.managed_object(id, fields);
    managed.or_else(|| Some(kind::find_undo(id.kind())?.claims(id, fields).pop()?.object))
}

fn object_of(declared: &Declared) -> Option<String> {
    declared.path.clone().or_else(|| native::like(declared).and_then(|(id, it)| object(&id, &it)))
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    /// These resources without fields, and the class `web`.
    pub(crate) fn splice(ids: &[(&str, &str)], edges: &[(ResourceId, ResourceId)]) -> Splice {
        let spec = |&(kind, name): &(&str, &str)| ResourceSpec {
            id: ResourceId::new(kind, name),
            fields: Fields::new(),
            built: Default::default(),
            ..use_of_class("web", "{}", None, Span::default())
        };
        let (resources, name) = (ids.iter().map(spec).collect(), "g".to_owned());
        let mut declared = Program { name, resources, ..Program::default() };
        declared.resources.push(use_of_class("web", "{}", None, Span::default()));
        declared.edges.extend(edges.iter().map(|(from, to)| edge(from, to, false)));
        let inputs = inputs(&declared, Setup::default()).unwrap();
        Splice {
            declared: Arc::new(declared),
            inputs,
            worker: Worker::new(false),
            terms: Arc::default(),
            compilation: Compilation::Pending,
        }
    }

    /// The answer of the worker for a class `web` with these resources.
    pub(crate) fn catalog(resources: &[(&str, serde_json::Value)]) -> Catalog {
        let border = |name| json!({"reference": name, "work": "border"});
        let inside =
            resources.iter().map(|(name, it)| json!({"reference": name, "work": {"resource": it}}));
        let mut vertices = vec![border("Stage[main] begin"), border("Class[Web] begin")];
        vertices.extend(inside.chain([border("Class[Web] end")]));
        let end = vertices.len() - 1;
        let edges: Vec<_> = (2..end).flat_map(|at| [(1, at, true), (at, end, true)]).collect();
        serde_json::from_value(json!({"vertices": vertices, "edges": edges})).unwrap()
    }

    #[test]
    fn edges_of_a_use_surround_its_class_and_the_compilation() {
        let [first, last] = ["first", "last"].map(|name| ResourceId::new("noop", name));
        let edges = [(first.clone(), id("Class[Web]")), (id("Class[Web]"), last.clone())];
        let program = splice(&[("noop", "first"), ("noop", "last")], &edges).with(&catalog(&[]));
        let graph = graph::compile(&program.unwrap(), &[]).unwrap().graph;
        for ends in [
            (first, compiler()),
            (id("Class[Web]"), id("Class[Web] begin")),
            (id("Class[Web] end"), last),
        ] {
            assert!(graph.edges.contains_key(&ends), "{ends:?}");
        }
    }

    #[test]
    fn one_object_in_both_worlds_is_an_error() {
        for (own, declared) in [
            (("file", "/a/"), json!({"path": "/a"})),
            (("pkg", "a"), json!({"like": ["pkg", "a"]})),
            (("svc", "a.service"), json!({"like": ["svc", "a"]})),
            (("user", "a"), json!({"like": ["user", "a"]})),
            (("group", "a"), json!({"like": ["group", "a"]})),
        ] {
            let catalog = catalog(&[("Thing[a]", declared)]);
            assert!(splice(&[], &[]).with(&catalog).is_ok());
            let error = splice(&[own], &[]).with(&catalog).unwrap_err();
            assert!(error.message.contains("both manage"), "{own:?}");
        }
    }

    #[test]
    fn sensitive_export_has_data_only_if_it_is_sealed() {
        let export =
            Exported { reference: "File[/a]".into(), data: "x".into(), is_sensitive: true };
        let mut splice = splice(&[], &[]);
        assert!(splice.export(&export).fields.is_empty());
        Arc::make_mut(&mut splice.terms).seal.insert(DATA.to_owned());
        assert!(splice.export(&export).fields.contains_key(DATA));
    }
}
