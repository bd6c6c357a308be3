//! Reads and checks `export.while`, and the keys that go with it.

use std::time::Duration;

use crate::yaml::findings::Findings;
use crate::yaml::scalar;
use crate::yaml::tree::node::{Data, Entry, Node};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::spec::HealthTerms;
use quorate_base::spec::rule::duration;
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_kinds::kind::primary;

const DEFAULT_DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// Most balancers report a reload before their old workers have stopped taking requests.
const DEFAULT_LINGER: Duration = Duration::from_secs(1);
const LONGEST_WAIT: Duration = Duration::from_secs(3600);

pub(super) fn read(entries: &[Entry], sink: &mut Findings) -> Option<HealthTerms> {
    let find = |name: &str| entries.iter().find(|it| &*it.key.text == name && !it.value.is_null());
    let Some(check) = find("while") else {
        for Entry { key, .. } in ["service", "drain", "linger"].into_iter().filter_map(find) {
            let found = Diagnostic::error(key.span, format!("`{}` needs `while`", key.text));
            sink.add(found.with_help("add `while: \"probe[NAME]\"` or `while: \"svc[NAME]\"`"));
        }
        return None;
    };

    let check = resource("while", ["probe", "svc"], &check.value, sink);
    let services = find("service").map(|Entry { value, .. }| {
        let items = match &value.data {
            Data::List(items) => &items[..],
            _ => std::slice::from_ref(value),
        };
        items.iter().filter_map(|item| resource("service", ["svc", "exec"], item, sink)).collect()
    });
    let drain_limit = find("drain").and_then(|it| time(it, sink)).unwrap_or(DEFAULT_DRAIN_LIMIT);
    let linger = find("linger").and_then(|it| time(it, sink)).unwrap_or(DEFAULT_LINGER);
    Some(HealthTerms { check: check?, services, drain_limit, linger })
}

fn resource(key: &str, kinds: [&str; 2], value: &Node, sink: &mut Findings) -> Option<ResourceId> {
    let text = scalar::text(key, value, sink)?;
    if let Some((kind, name)) = text.strip_suffix(']').and_then(|text| text.split_once('['))
        && kinds.contains(&kind)
    {
        return Some(ResourceId::new(kind, name));
    }
    let [first, second] = kinds;
    let message = format!("`{key}` must be `{first}[NAME]` or `{second}[NAME]`, not `{text}`");
    sink.add(Diagnostic::error(value.span, message));
    None
}

fn time(Entry { key, value }: &Entry, sink: &mut Findings) -> Option<Duration> {
    let text = scalar::text(&key.text, value, sink)?;
    let time = duration(&text).filter(|time| *time <= LONGEST_WAIT);
    if time.is_none() {
        let message = format!("`{}` must be a duration of at most 1h, not `{text}`", key.text);
        sink.add(
            Diagnostic::error(value.span, message).with_help("write it like `30s` or `500ms`"),
        );
    }
    time
}

/// Reports each `while`, `service` and `primary` that names no suitable resource.
pub(super) fn check(
    program: &Program,
    suggest: impl Fn(&ResourceId) -> Option<String>,
    sink: &mut Findings,
) {
    let find = |id: &ResourceId| {
        let is_applied = |spec: &ResourceSpec| spec.export.as_ref().is_none_or(|it| !it.hidden);
        program.resources.iter().find(|spec| spec.id == *id && is_applied(spec))
    };
    // A `noop` stands in for a part of a site that has failed, and may declare the resource.
    let is_partial =
        || program.resources.iter().any(|it| it.id.kind() == "noop" && it.is_stand_in());
    for spec in &program.resources {
        let mut named = Vec::new();
        if let Some(terms) = spec.export.as_ref().and_then(|it| it.terms.health.as_ref()) {
            named.push(("export.while", terms.check.clone()));
            named.extend(terms.services.iter().flatten().map(|id| ("export.service", id.clone())));
        }
        named.extend(primary_probe(spec).map(|id| ("primary", id)));
        for (key, id) in &named {
            let error = |what: &str| {
                let message = format!("`{key}` of {} names {id}, which {what}", spec.id);
                Diagnostic::error(spec.span, message)
            };
            match find(id) {
                None if !is_partial() => {
                    sink.add_with_hint(error("is not declared"), || suggest(id))
                }
                Some(probe) if checks_once(probe) => {
                    let found = error("checks only once").with_related(probe.span, "declared here");
                    sink.add(found.with_help("add `every: 2s` to the probe"));
                }
                _ => {}
            }
        }
    }
}

pub(super) fn primary_probe(spec: &ResourceSpec) -> Option<ResourceId> {
    primary::probe(spec.id.kind(), &spec.fields)
}

pub(super) fn checks_once(spec: &ResourceSpec) -> bool {
    spec.id.kind() == "probe" && !spec.fields.contains_key("every") && !spec.is_stand_in()
}
