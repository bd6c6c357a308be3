//! The ends of edges: resources, rules and roles. Tells a misspelt end from one that only other
//! hosts have.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::Source;
use super::declaration::{Body, Declaration, DeclarationKind, TemplatedBody, field_of};
use super::evaluate::Scope;
use super::expanded::ItemResult;
use super::form::{Form, Shape};
use super::links::{Link, Pattern, RULE, Relation, Target, rule_id};
use super::loop_items::{LoopItem, evaluate_loop_items};
use super::role::Role;
use super::values::one_line;
use crate::yaml::findings::Findings;
use crate::yaml::{expect, habits};
use quorate_base::diag::{Diagnostic, Span, nearest};
use quorate_base::ident::ResourceId;
use quorate_kinds::builtin;
use quorate_template::{Bound, Value, Wanted, Work};

fn name_of(value: &Value) -> String {
    let name = if let Value::Str(text) = value { text.clone() } else { one_line(value) };
    name.trim_start_matches("@@").to_owned()
}

/// The names that a template can give. They are exact if it reads only the item of a literal list.
fn patterns_of(kind: &str, name: Option<&Form>, templated: &TemplatedBody) -> Vec<Pattern> {
    let exact = |name: &str| Pattern::Exact(ResourceId::new(kind, name.trim_start_matches("@@")));
    let template = match name.map(|name| &name.shape) {
        Some(Shape::Scalar { text, .. }) => return vec![exact(text)],
        Some(Shape::Text(text)) => &text.template,
        _ => return Vec::new(),
    };
    let mut work = Work::default();
    let named = |item: &Value| {
        Some(exact(&name_of(
            &template.evaluate(Bound::of_item(item), Wanted::Text, &mut work).ok()?,
        )))
    };
    let is_closed = template.reads.iter().all(|read| read.root == "item");
    let names = match templated.for_each.as_ref().filter(|_| is_closed).and_then(Form::constant) {
        Some(Value::List(items)) => items.iter().map(named).collect(),
        _ => None,
    };
    names
        .unwrap_or_else(|| vec![Pattern::Open(kind.to_owned(), template.ends().map(str::to_owned))])
}

/// The resources and rules that a declaration can make.
pub(super) fn patterns(declaration: &Declaration) -> Vec<Pattern> {
    let templated = match &declaration.body {
        Body::Templated(templated) => templated,
        Body::Mcl(script) => return script.patterns(),
        Body::Fixed(expanded) => {
            let id = |result: &ItemResult| match result {
                ItemResult::Resource(spec) => Some(Pattern::Exact(spec.id.clone())),
                _ => None,
            };
            return expanded.items.iter().filter_map(|item| id(&item.result)).collect();
        }
    };
    match declaration.kind {
        DeclarationKind::Resource(kind) => {
            patterns_of(kind.name(), templated.field("name"), templated)
        }
        DeclarationKind::Rule(_) => {
            let mut all = patterns_of(RULE, templated.field("rule"), templated);
            let kinds = |map| match field_of(map, "kind").and_then(Form::constant) {
                Some(Value::List(kinds)) => kinds.iter().map(name_of).collect(),
                kind => kind.iter().map(name_of).collect::<Vec<String>>(),
            };
            if let Some(gather) = templated.field("gather") {
                let name = field_of(gather, "name");
                all.extend(
                    kinds(gather).iter().flat_map(|kind| patterns_of(kind, name, templated)),
                );
            } else {
                let any = |kind| Pattern::Open(kind, Default::default());
                all.extend(kinds(&templated.form).into_iter().map(any));
            }
            all
        }
        DeclarationKind::Edge
        | DeclarationKind::Use(_)
        | DeclarationKind::Refresh
        | DeclarationKind::Mcl
        | DeclarationKind::Assertion => Vec::new(),
    }
}

/// The resources that a declaration would make on this host without its `hosts` and `if`. `None` if
/// this host cannot compute them.
pub(super) fn patterns_here(
    declaration: &Declaration,
    scope: Scope<'_>,
    work: &mut Work,
) -> Option<Vec<Pattern>> {
    let (DeclarationKind::Resource(kind), Body::Templated(templated)) =
        (declaration.kind, &declaration.body)
    else {
        return None;
    };
    let items = match &templated.for_each {
        Some(list) => evaluate_loop_items(list, scope, work).ok()?.into_iter().map(Some).collect(),
        None => vec![None],
    };
    let named = |item: &Option<LoopItem>| {
        let scope = item.as_ref().map_or(scope, |item| item.scope(scope));
        let name = scope.value(templated.field("name")?, work).ok()?.0?;
        Some(Pattern::Exact(ResourceId::new(kind.name(), name_of(&name))))
    };
    items.iter().map(named).collect()
}

/// The links to all that would run after a declaration that has failed.
pub(super) fn links_to_successors(
    templated: &TemplatedBody,
    scope: Scope<'_>,
    work: &mut Work,
) -> Vec<Link> {
    let mut links = Vec::new();
    let mut add = |target, span| links.push(Link { relation: Relation::Before, target, span });
    let later = templated.links.iter().filter(|(relation, _)| *relation != Relation::After);
    for form in later.flat_map(|(_, form)| form.items()) {
        let parsed = |value: &Value| Target::parse(value, form.span).ok();
        let targets: Vec<Target> = match (scope.value(form, work), &form.shape) {
            (Ok((Some(Value::List(values)), _)), _) => values.iter().filter_map(parsed).collect(),
            (Ok((value, _)), _) => value.iter().filter_map(parsed).collect(),
            (Err(_), Shape::Text(text)) => Vec::from_iter(Target::like(text.template.ends())),
            (Err(_), _) => Vec::new(),
        };
        targets.into_iter().for_each(|target| add(target, form.span));
    }
    // Only an entry of `edges` has such a map.
    if let Some(to) = templated.field("to")
        && let Some(kind) = field_of(to, "kind").and_then(Form::constant)
    {
        for pattern in patterns_of(&name_of(&kind), field_of(to, "name"), templated) {
            match pattern {
                Pattern::Exact(id) => add(Target::Resource(id), to.span),
                _ => add(Target::Matching(pattern), to.span),
            }
        }
    }
    links
}

/// The names that any host can have.
pub(super) struct Index {
    pub(super) exact: HashSet<ResourceId>,
    /// Each pattern with the index of its role.
    pub(super) open: Vec<(usize, Pattern)>,
}

impl Index {
    pub(super) fn of(roles: &[Arc<Role>]) -> Self {
        let mut index = Index { exact: HashSet::new(), open: Vec::new() };
        for (at, role) in roles.iter().enumerate() {
            for pattern in role.declarations.iter().flat_map(patterns) {
                match pattern {
                    Pattern::Exact(id) => drop(index.exact.insert(id)),
                    open => index.open.push((at, open)),
                }
            }
        }
        index
    }

    fn may_exist(&self, id: &ResourceId) -> bool {
        self.exact.contains(id)
            || self.open.iter().any(|(_, pattern)| pattern.matches(id))
            || self.wildcard(id).is_some()
    }

    /// The pattern of a target with a `*`, if some host can have such resources. A resource can
    /// also have a `*` in its name, and then wins.
    pub(super) fn wildcard(&self, id: &ResourceId) -> Option<Pattern> {
        let wildcard = Pattern::of_wildcard(id).filter(|_| !self.exact.contains(id))?;
        let Pattern::Open(_, [start, end]) = &wildcard else { return None };
        let overlaps = |(_, declared): &(usize, Pattern)| match declared {
            Pattern::Open(kind, [own_start, own_end]) => {
                kind == id.kind()
                    && (start.starts_with(own_start) || own_start.starts_with(start))
                    && (end.ends_with(own_end) || own_end.ends_with(end))
            }
            other => other.matches(id),
        };
        let exists =
            self.open.iter().any(overlaps) || self.exact.iter().any(|it| wildcard.matches(it));
        exists.then_some(wildcard)
    }

    /// Reports an end that does not exist. `here` are the names that the host has.
    pub(super) fn report<'i>(
        &'i self,
        id: &ResourceId,
        span: Span,
        here: impl Iterator<Item = &'i ResourceId>,
        sink: &mut Findings,
    ) {
        if id.kind() != RULE && expect::kind(builtin::all(), "", id.kind(), span, sink).is_none() {
            let name = id.name().trim_matches(['\'', '"']);
            if let Some(kind) = habits::meant_kind(id.kind()) {
                sink.advise(&format!("did you mean {kind}[{name}]?"));
            } else if matches!(id.kind(), "role" | "Class") {
                sink.advise(&format!("did you mean role:{name}?"));
            }
            return;
        }
        let shown = |id: &ResourceId| match id.kind() {
            RULE => format!("{RULE}{}", id.name()),
            _ => id.to_string(),
        };
        sink.add_with_hint(
            Diagnostic::error(span, format!("{} is not declared", shown(id))),
            || {
                let known: BTreeSet<&ResourceId> = self.exact.iter().chain(here).collect();
                let same_kind = known.iter().filter(|other| other.kind() == id.kind());
                let near = nearest(id.name(), same_kind.map(|other| other.name()));
                let other_kind =
                    || known.iter().find(|it| it.name() == id.name()).copied().cloned();
                Some(match near.map(|name| ResourceId::new(id.kind(), name)).or_else(other_kind) {
                    Some(meant) => format!("did you mean {}?", shown(&meant)),
                    None => "declare it, or remove the edge".to_owned(),
                })
            },
        );
    }
}

impl Source {
    /// Finds a role by its name, and checks that it can be the end of this relation.
    pub(super) fn role_at(
        &self,
        name: &str,
        relation: Relation,
        span: Span,
    ) -> Result<usize, Diagnostic> {
        let names = self.roles.iter().skip(1).map(|role| role.name.as_str());
        let Some(at) = names.clone().position(|known| known == name) else {
            let found = Diagnostic::error(span, format!("the site does not use a role `{name}`"));
            let help = nearest(name, names).map(|near| format!("did you mean `{near}`?"));
            return Err(found.with_help(help.unwrap_or("add it under `roles`".to_owned())));
        };
        if relation == Relation::Notify && !self.roles[at + 1].can_refresh {
            let found = Diagnostic::error(span, format!("role {name} cannot be notified"));
            let is_mcl = self.roles[at + 1].declarations.iter().any(|it| it.is_mcl());
            return Err(found.with_help(if is_mcl {
                "notify one of its resources"
            } else {
                "list its resources under `refresh`"
            }));
        }
        Ok(at + 1)
    }

    /// Reports the literal ends that no host can have.
    pub(super) fn check_link_targets(&self, sink: &mut Findings) {
        for declaration in self.roles.iter().flat_map(|role| &role.declarations) {
            let Body::Templated(templated) = &declaration.body else { continue };
            for (relation, form) in &templated.links {
                form.items().iter().for_each(|form| self.check_end(*relation, form, sink));
            }
        }
    }

    /// The help for an end that has only a name, such as `nginx` or `restart nginx`.
    fn meant_end(&self, text: &str, relation: Relation) -> Option<String> {
        let words = || text.split([' ', ':', '{', '}', '(', ')']).filter(|word| !word.is_empty());
        let is_named = |name: &str| name == text || words().any(|word| word == name);

        let resources =
            self.ends.exact.iter().filter(|id| id.kind() != RULE && is_named(id.name()));
        let resources = resources.filter(|id| relation != Relation::Notify || id.kind() != "pkg");
        let roles = self.roles.iter().skip(1).filter(|role| is_named(&role.name));
        let mut ends: BTreeSet<String> = resources.map(|id| format!("\"{id}\"")).collect();
        ends.extend(roles.map(|role| format!("\"role:{}\"", role.name)));
        (!ends.is_empty()).then(|| format!("did you mean {}?", Vec::from_iter(ends).join(" or ")))
    }

    fn check_end(&self, relation: Relation, form: &Form, sink: &mut Findings) {
        let Some(value) = form.constant() else { return };
        let id = match Target::parse(&value, form.span) {
            Err(found) => {
                return sink.add_with_hint(found, || self.meant_end(&name_of(&value), relation));
            }
            Ok(Target::Role(name, _)) => {
                let found = self.role_at(&name, relation, form.span).err();
                return found.into_iter().for_each(|found| sink.add(found));
            }
            Ok(Target::Matching(_)) => return,
            Ok(Target::Rule(name)) => rule_id(&name),
            Ok(Target::Resource(id) | Target::Output(id)) => id,
        };
        if !self.ends.may_exist(&id) {
            self.ends.report(&id, form.span, [].into_iter(), sink);
        }
    }
}
