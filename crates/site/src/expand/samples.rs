//! Invents hosts that match the groups and selectors of a site, for checks without a cluster.

use std::collections::BTreeMap;

use super::Source;
use super::declaration::{Body, Declaration, DeclarationKind, TemplatedBody, field_of};
use super::expanded::ItemResult;
use super::form::Shape;
use crate::yaml::program::resource::MARK;
use quorate_base::diag::Span;
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_base::spec::rule::{LabelTest, Matcher};
use quorate_template::Value;
use quorate_template::matching::{ThisHost, is_among};

/// Each pattern gets a host for each of these digits.
const DIGITS: [&str; 2] = ["1", "2"];

/// The hosts of [`Source::sample_hosts`].
pub struct SampleHosts {
    pub hosts: Vec<ThisHost>,
    /// Whether they show all exports and their order. A condition can give a real host others.
    pub are_representative: bool,
}

/// What the declaration of an exported resource says for every host.
pub struct ExportOutline {
    pub span: Span,
    pub kind: &'static str,
    /// The published name, unless a template makes it.
    pub name: Option<String>,
    /// A pattern for all names that its template can make, if it is known.
    pub name_pattern: Option<String>,
    /// Whether its channel, labels and recipients need no template.
    pub has_fixed_terms: bool,
}

impl Source {
    /// Whether the site declares a collect rule.
    pub fn has_rule(&self) -> bool {
        self.declarations().any(|declaration| matches!(declaration.kind, DeclarationKind::Rule(_)))
    }

    /// A host for each name in `groups` and `hosts`, and two for each pattern and test of labels.
    pub fn sample_hosts(&self) -> SampleHosts {
        let mut are_representative = !self.declarations().any(varies);
        let mut hosts = BTreeMap::new();
        let everybody = HostSelector::Names(vec!["any-host*".to_owned()]);
        let selectors = self.host_terms().map(|(_, selector, _)| selector);
        for (at, selector) in selectors.chain([&everybody]).enumerate() {
            for digit in DIGITS {
                match sample(selector, at, digit) {
                    Some(me) => drop(hosts.insert(me.host.clone(), me)),
                    None => are_representative = false,
                }
            }
        }
        SampleHosts { hosts: hosts.into_values().collect(), are_representative }
    }

    /// The pattern of the hosts for which a sample stands, or `None` if it stands only for itself.
    pub fn pattern_of_sample(&self, host: &HostName) -> Option<String> {
        let mut is_named = false;
        for (_, selector, _) in self.host_terms() {
            let HostSelector::Names(names) = selector else { continue };
            let Some(name) = names.first() else { continue };
            let gives_host = |digit: &&str| name.replace(['*', '?'], digit) == host.as_str();
            if name == host.as_str() {
                is_named = true;
            } else if DIGITS.iter().any(gives_host) {
                return Some(name.clone());
            }
        }
        (!is_named).then(|| "*".to_owned())
    }

    /// All exported resources that the site declares, whether a host gets them or not.
    pub fn export_outlines(&self) -> Vec<ExportOutline> {
        self.declarations().filter_map(outline).collect()
    }

    fn declarations(&self) -> impl Iterator<Item = &Declaration> {
        self.roles.iter().flat_map(|role| &role.declarations)
    }
}

fn outline(declaration: &Declaration) -> Option<ExportOutline> {
    let DeclarationKind::Resource(kind) = declaration.kind else { return None };
    let mut outline = ExportOutline {
        span: declaration.span,
        kind: kind.name(),
        name: None,
        name_pattern: None,
        has_fixed_terms: true,
    };
    match &declaration.body {
        Body::Fixed(expanded) => {
            let ItemResult::Resource(spec) = &expanded.items.iter().next()?.result else {
                return None;
            };
            if spec.export.as_ref()?.terms.name.is_none() {
                outline.name = Some(spec.id.name().to_owned());
            }
            Some(outline)
        }
        Body::Templated(templated) => outline_of_templated(templated, outline),
        Body::Mcl(_) => None,
    }
}

fn outline_of_templated(
    templated: &TemplatedBody,
    mut outline: ExportOutline,
) -> Option<ExportOutline> {
    let (written, is_fixed) = match &templated.field("name")?.shape {
        Shape::Scalar { text, .. } => (text.as_str(), true),
        Shape::Text(text) => (text.source(), false),
        _ => return None,
    };
    match templated.field("export") {
        None if written.starts_with(MARK) => {}
        None => return None,
        Some(export) if matches!(export.shape, Shape::Map(_)) => {
            let mut terms = ["channel", "labels", "to"].into_iter();
            outline.has_fixed_terms =
                terms.all(|key| field_of(export, key).is_none_or(|term| term.constant().is_some()));
            if field_of(export, "as").is_some() {
                return Some(outline);
            }
        }
        Some(export) => match export.constant() {
            Some(Value::Bool(false)) => return None,
            Some(_) => {}
            None => return Some(ExportOutline { has_fixed_terms: false, ..outline }),
        },
    }

    let name = written.trim_start_matches(MARK);
    if is_fixed {
        outline.name = Some(name.to_owned());
    } else {
        outline.name_pattern = pattern_of_template(name);
    }
    Some(outline)
}

/// The fixed start and end of a template, with `*` between them.
fn pattern_of_template(template: &str) -> Option<String> {
    let (start, _) = template.split_once('{')?;
    let (_, end) = template.rsplit_once('}')?;
    // A tag can strip the white space beside it.
    Some(format!("{}*{}", start.trim_end(), end.trim_start()))
}

/// Whether the values of a host can change what a declaration adds to the exports and their order.
fn varies(declaration: &Declaration) -> bool {
    let templated = match &declaration.body {
        Body::Fixed(_) => return false,
        Body::Mcl(_) => return true,
        Body::Templated(templated) => templated,
    };
    let links = templated.links.iter().map(|(_, form)| form);
    let keys = ["expect", "hidden"].into_iter().filter_map(|key| templated.field(key));
    let mut forms = templated.for_each.iter().chain(links).chain(keys);
    templated.condition.is_some() || forms.any(|form| form.constant().is_none())
}

/// `digit` replaces each wildcard. Returns `None` if that is not enough to match the selector.
pub(super) fn sample(selector: &HostSelector, at: usize, digit: &str) -> Option<ThisHost> {
    let filled = |pattern: &str| pattern.replace(['*', '?'], digit);
    let name = match selector {
        HostSelector::Names(patterns) => filled(patterns.first()?),
        HostSelector::Labels(_) => format!("labelled-host{at}-{digit}"),
    };
    let mut me = ThisHost::new(HostName::parse(&name).ok()?);

    if let HostSelector::Labels(tests) = selector {
        for (key, test) in tests {
            let value = match test {
                LabelTest::Exists(false) => continue,
                LabelTest::Matches(Matcher::Is(text) | Matcher::Glob(text)) => filled(text),
                _ => digit.to_owned(),
            };
            me.labels.insert(key.clone(), value);
        }
    }
    is_among(selector, &me.host, &me.labels).then_some(me)
}
