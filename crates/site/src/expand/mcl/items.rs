//! Turns the declarations of one evaluation into the items of a role.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::Mode;
use super::world::HostWorld;
use crate::expand::evaluate::Taint;
use crate::expand::expanded::{Expanded, Item, ItemResult};
use crate::expand::form::hash;
use crate::expand::limits::{ITEM_BYTES, RESOURCES_MAX, too_many};
use crate::expand::resource::{self, is_hidden};
use crate::mcl::{Declared, Edge, End, Entry, Evaluation, Fault, Place, field_name};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Receive, ReceiveSpec, Value};
use quorate_engine::graph::{EdgeSpec, ResourceSpec};
use quorate_template::Work;

/// The resources of the last evaluation with their entries, by their places and names. Building a
/// resource costs more than evaluating it.
pub(super) type Built = HashMap<(usize, Arc<str>), (Arc<[Entry]>, ResourceSpec)>;

/// The results of the fixed statements. They hold until an input changes.
pub(super) type Kept = HashMap<Place, Part>;

/// A shorter list of items is cheaper to copy than to share.
const SHARED_ITEMS_MIN: usize = 8;

/// What one fixed statement adds to a role.
pub(super) struct Part {
    items: Arc<[Item]>,
    /// Whether the results share the items. They copy packages and stand-ins, because each
    /// evaluation must look at those.
    is_shared: bool,
    secrets: BTreeSet<String>,
    /// The resources with these secrets.
    holders: BTreeSet<ResourceId>,
}

pub(super) struct Maker<'a, 'w> {
    pub(super) world: &'a HostWorld<'w>,
    /// The name of the use.
    pub(super) name: &'a str,
    pub(super) mode: Mode,
    pub(super) work: &'a mut Work,
    pub(super) before: Built,
    /// `None` if the result can never change.
    pub(super) built: Option<&'a mut Built>,
    pub(super) receives: BTreeMap<ResourceId, BTreeMap<String, ReceiveSpec>>,
    /// The entries of the last `collect` of each export, by its ID and its host.
    pub(super) collected: BTreeMap<(ResourceId, String), Arc<[Entry]>>,
    /// How many rules each kind has so far.
    pub(super) rules: BTreeMap<&'static str, usize>,
    /// Differs whenever the real value behind a placeholder may differ.
    pub(super) stamp: u64,
    /// Whether an unknown value is missing in the result, without a placeholder.
    pub(super) hides_a_change: bool,
    /// The innermost include around the current statement.
    pub(super) used_at: Option<Span>,
    pub(super) sink: Findings,
    /// The places that have an error, or a warning. The rounds of a loop mostly share a mistake.
    reported: BTreeSet<(Span, bool)>,
    pub(super) result: Expanded,
}

/// Evaluates a program. The items count only if there is no error.
pub(super) fn of(
    world: &mut HostWorld<'_>,
    (name, mode): (&str, Mode),
    (built, kept): (&mut Built, &mut Kept),
    work: &mut Work,
) -> Expanded {
    let script = world.script;
    let Evaluation { declared, left_out, is_partial, errors, warnings, branches } =
        script.program.evaluate(world, &|place| kept.contains_key(place), work);
    let lacks_an_answer = world.seen.queries.values().any(|(_, answer)| answer.is_none());
    let findings = errors.into_values().chain(warnings.into_values()).chain(world.surprises());
    if lacks_an_answer && !world.context.is_preview && !work.is_spent() {
        return Expanded { findings: findings.collect(), ..Expanded::default() };
    }
    let has_unknown = lacks_an_answer || world.taints.iter().any(|taint| taint.is_unknown);
    let stamp = if has_unknown && mode == Mode::Plan { stamp(world) } else { 0 };
    let can_change = !world.seen.inputs.is_empty() || !world.seen.queries.is_empty();
    let is_live = !world.seen.queries.is_empty();
    let before = std::mem::replace(built, Built::with_capacity(built.len()));
    let mut maker = Maker {
        world,
        name,
        mode,
        work,
        before,
        built: can_change.then_some(built),
        receives: BTreeMap::new(),
        collected: BTreeMap::new(),
        rules: BTreeMap::new(),
        stamp,
        hides_a_change: is_partial,
        used_at: None,
        sink: Findings::expanded(),
        reported: BTreeSet::new(),
        result: Expanded {
            has_omitted_items: is_partial,
            branch_hash: hash(&branches),
            holders: Some(BTreeSet::new()),
            ..Expanded::of(Vec::with_capacity(declared.len()))
        },
    };
    findings.for_each(|found| maker.report(found));
    maker.read_sends(&declared);
    left_out.iter().for_each(|resource| _ = maker.check_origins(resource));
    let mut new_parts = Vec::new();
    for one in declared {
        match one {
            Declared::Fixed(place, all) if is_live => {
                let part = maker.part(all);
                maker.add_part(&part);
                new_parts.push((place, part));
            }
            Declared::Kept(place) => maker.add_part(&kept[&place]),
            other => maker.declare(other),
        }
    }
    let result = maker.finish();
    // A skipped statement would not repeat its findings.
    if result.findings.is_empty() {
        kept.extend(new_parts);
    }
    result
}

/// Identifies the files and the inputs of a use. In a deploy, the place of a directory is made from
/// its content.
fn stamp(world: &mut HostWorld<'_>) -> u64 {
    let HostWorld { script, context, seen, .. } = world;
    seen.inputs.extend(script.inputs.iter().map(|read| (read.clone(), context.scope.input(read))));
    let paths = script.program.modules().into_iter().chain(seen.files.iter().map(String::as_str));
    let places = paths.map(|it| context.source.files.locate(it).ok());
    hash(&(script.version(context.scope), Vec::from_iter(places)))
}

pub(super) fn ids(end: &End) -> impl Iterator<Item = ResourceId> {
    end.each()
        .iter()
        .flat_map(|name| name.text())
        .map(|name| ResourceId::new(end.kind.name(), name))
}

impl Maker<'_, '_> {
    pub(super) fn report(&mut self, mut found: Diagnostic) {
        found.tolerate();
        if self.reported.insert((found.span, found.is_error())) {
            found.related.extend(self.used_at.map(|span| (span, "used here".to_owned())));
            self.sink.add(found);
        }
    }

    pub(super) fn error(&mut self, span: Span, message: impl Into<String>, help: &str) {
        self.report(Diagnostic::error(span, message).with_help(help));
    }

    fn declare(&mut self, declared: Declared) {
        match declared {
            _ if self.work.is_spent() => {}
            Declared::Resource(resource) if resource.collects => self.rules(&resource),
            Declared::Resource(resource) => self.resources(&resource),
            Declared::Edge(own, edge) => self.edges(&own, &edge),
            Declared::Fixed(_, all) => all.into_iter().for_each(|one| self.declare(one)),
            Declared::Send(_) | Declared::Kept(_) => {}
        }
    }

    /// Converts the declarations of a fixed statement, without adding them.
    fn part(&mut self, declared: Vec<Declared>) -> Part {
        let others = std::mem::take(&mut self.result);
        declared.into_iter().for_each(|one| self.declare(one));
        let Expanded { items, secrets, holders, .. } = std::mem::replace(&mut self.result, others);
        let needs_copy = |item: &Item| match &item.result {
            ItemResult::Resource(spec) => spec.id.kind() == "pkg" || spec.is_stand_in(),
            _ => false,
        };
        let is_shared = items.len() >= SHARED_ITEMS_MIN && !items.iter().any(needs_copy);
        Part { items: items.own.into(), is_shared, secrets, holders: holders.unwrap_or_default() }
    }

    fn add_part(&mut self, part: &Part) {
        self.result.secrets.extend(part.secrets.iter().cloned());
        if part.is_shared {
            self.result.items.share(part.items.clone());
        } else {
            self.result.items.own.extend_from_slice(&part.items);
        }
        self.result.holders.get_or_insert_default().extend(part.holders.iter().cloned());
    }

    /// Pays for more items, and returns whether they fit.
    pub(super) fn has_room(&mut self, count: usize, what: &str, span: Span) -> bool {
        let fits = count <= RESOURCES_MAX && self.result.items.len() + count <= 2 * RESOURCES_MAX;
        if fits {
            self.work.charge_bytes(count * ITEM_BYTES);
        } else {
            self.report(
                too_many(span, RESOURCES_MAX, what).with_help("use shorter lists and loops"),
            );
        }
        fits && !self.work.is_spent()
    }

    pub(super) fn edges(&mut self, own: &End, Edge { comes_first, notify, other }: &Edge) {
        let [first, second] = if *comes_first { [own, other] } else { [other, own] };
        if !self.has_room(first.each().len() * second.each().len(), "edges", other.span) {
            return;
        }
        let later = Vec::from_iter(ids(second));
        for from in ids(first) {
            let edge = |to| EdgeSpec {
                name: None,
                from: from.clone(),
                to,
                notify: *notify,
                from_span: first.span,
                to_span: second.span,
            };
            self.result
                .items
                .own
                .extend(later.iter().cloned().map(edge).map(ItemResult::Edge).map(Item::new));
        }
    }

    fn read_sends(&mut self, declared: &[Declared]) {
        let own = std::cell::LazyCell::new(|| {
            let ends = declared.iter().filter_map(|one| match one {
                Declared::Resource(it) if !it.collects => Some(&it.end),
                _ => None,
            });
            BTreeSet::from_iter(ends.flat_map(ids).take(2 * RESOURCES_MAX))
        });
        // After an error, any resource can be missing.
        let is_partial = self.result.has_omitted_items || self.sink.errors > 0;
        for one in declared {
            let Declared::Send(ends) = one else { continue };
            let [(sender, key), (receiver, field)] = &**ends;
            if !self.has_room(sender.each().len() * receiver.each().len(), "edges", sender.span) {
                return;
            }
            for (from, to) in
                ids(sender).flat_map(|from| ids(receiver).map(move |to| (from.clone(), to)))
            {
                if !own.contains(&to) && !is_partial {
                    self.error(
                        receiver.span,
                        format!("{to} is not declared in this program"),
                        "declare the receiver here",
                    );
                }
                let receive = Receive { from, key: key.to_string() };
                let new = ReceiveSpec { receive, span: receiver.span, from_span: sender.span };
                let fields = self.receives.entry(to.clone()).or_default();
                let first = fields
                    .entry(field_name(receiver.kind, field).to_owned())
                    .or_insert(new.clone());
                if first.receive != new.receive {
                    let found = Diagnostic::error(
                        sender.span,
                        format!("`{field}` of {to} has two senders"),
                    );
                    let found = found.with_related(first.from_span, "first here");
                    self.report(found.with_help("keep one of them"));
                }
            }
        }
    }

    fn specs(&mut self) -> impl Iterator<Item = &mut ResourceSpec> {
        self.result.items.own.iter_mut().filter_map(|item| {
            if let ItemResult::Resource(spec) = &mut item.result { Some(spec) } else { None }
        })
    }

    /// Rejects hidden senders. A preview drops the senders that it may have left out.
    fn check_senders(&mut self) {
        let mut is_applied = BTreeMap::new();
        self.specs()
            .for_each(|spec| *is_applied.entry(spec.id.clone()).or_default() |= !is_hidden(spec));
        for one in std::mem::take(&mut self.receives).values().flat_map(BTreeMap::values) {
            if is_applied.get(&one.receive.from) == Some(&false) {
                self.error(
                    one.from_span,
                    format!("{} is hidden, so it sends nothing", one.receive.from),
                    "remove its `Meta:hidden`",
                );
            }
        }
        if self.result.has_omitted_items {
            self.specs().for_each(|spec| {
                spec.receives.retain(|_, it| is_applied.contains_key(&it.receive.from))
            });
        }
    }

    /// A package that is both `installed` and `newest` is `newest`.
    fn merge_packages(&mut self) {
        let has = |spec: &ResourceSpec, state| {
            spec.id.kind() == "pkg"
                && quorate_kinds::kind::str_field(&spec.fields, "state").unwrap_or("installed")
                    == state
        };
        let newest: BTreeSet<ResourceId> =
            self.specs().filter(|it| has(it, "newest")).map(|it| it.id.clone()).collect();
        for spec in self
            .specs()
            .filter(|it| newest.contains(&it.id) && has(it, "installed") && !it.is_stand_in())
        {
            spec.fields.insert("state", Value::Str("newest".to_owned()));
        }
    }

    fn finish(mut self) -> Expanded {
        self.used_at = None;
        if !self.receives.is_empty() {
            self.check_senders();
        }
        self.merge_packages();
        if self.work.is_spent() && self.sink.errors == 0 {
            self.report(Fault::too_much().diagnostic(self.world.script.program.span()));
        }
        if self.hides_a_change && self.mode == Mode::Plan {
            let mut spec = resource::bare_noop(
                format!("role:{}", self.name),
                self.world.script.program.span(),
            );
            let text = Taint { stamp: self.stamp, ..Taint::default() }
                .stamped("<parts that only the host knows>");
            spec.fields.insert("comment", Value::Str(text));
            self.result.items.push(Item::new(ItemResult::Resource(spec)));
        }
        Expanded { findings: self.sink.found, ..self.result }
    }
}
