//! Invents hosts that match the groups and selectors of a site, for checks without a cluster.

use std::collections::BTreeMap;

use super::Source;
use super::declaration::{Body, Declaration, Open, What, field_of};
use super::fill::Made;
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
    /// Whether its channel, labels and recipients need no template.
    pub has_fixed_terms: bool,
}

impl Source {
    /// Whether the site declares a collect rule.
    #[doc(hidden)]
    pub fn has_rule(&self) -> bool {
        self.declarations().any(|declaration| matches!(declaration.what, What::Rule(_)))
    }

    /// Whether a collect rule has the key `expect.block`.
    #[doc(hidden)]
    pub fn has_blocking_rule(&self) -> bool {
        self.declarations().any(|declaration| match (&declaration.what, &declaration.body) {
            (What::Rule(_), Body::Open(open)) => {
                open.field("expect").is_some_and(|expect| field_of(expect, "block").is_some())
            }
            _ => false,
        })
    }

    /// A host for each name in `groups` and `hosts`, and two for each pattern and test of labels.
    #[doc(hidden)]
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
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn export_outlines(&self) -> Vec<ExportOutline> {
        self.declarations().filter_map(outline).collect()
    }

    fn declarations(&self) -> impl Iterator<Item = &Declaration> {
        self.roles.iter().flat_map(|role| &role.declarations)
    }
}

fn outline(declaration: &Declaration) -> Option<ExportOutline> {
    let What::Resource(kind) = declaration.what else { return None };
    let (name, has_fixed_terms) = match &declaration.body {
        Body::Fixed(expanded) => {
            let Made::Resource(spec) = &expanded.items.iter().next()?.made else { return None };
            let is_renamed = spec.export.as_ref()?.terms.name.is_some();
            ((!is_renamed).then(|| spec.id.name().to_owned()), true)
        }
        Body::Open(open) => outline_of_open(open)?,
        Body::Mcl(_) => return None,
    };
    Some(ExportOutline { span: declaration.span, kind: kind.name(), name, has_fixed_terms })
}

/// The fields `name` and `has_fixed_terms` of an outline.
fn outline_of_open(open: &Open) -> Option<(Option<String>, bool)> {
    let (written, is_fixed) = match &open.field("name")?.shape {
        Shape::Scalar { text, .. } => (text.as_str(), true),
        Shape::Text(text) => (text.source(), false),
        _ => return None,
    };
    let name = is_fixed.then(|| written.trim_start_matches(MARK).to_owned());
    let Some(export) = open.field("export") else {
        return written.starts_with(MARK).then_some((name, true));
    };

    if !matches!(export.shape, Shape::Map(_)) {
        return match export.constant() {
            Some(Value::Bool(false)) => None,
            Some(_) => Some((name, true)),
            None => Some((None, false)),
        };
    }
    let mut terms = ["channel", "labels", "to"].into_iter().filter_map(|key| field_of(export, key));
    let name = name.filter(|_| field_of(export, "as").is_none());
    Some((name, terms.all(|term| term.constant().is_some())))
}

/// Whether the values of a host can change what a declaration adds to the exports and their order.
fn varies(declaration: &Declaration) -> bool {
    let open = match &declaration.body {
        Body::Fixed(_) => return false,
        Body::Mcl(_) => return true,
        Body::Open(open) => open,
    };
    let links = open.links.iter().map(|(_, form)| form);
    let keys = ["expect", "hidden"].into_iter().filter_map(|key| open.field(key));
    let mut forms = open.for_each.iter().chain(links).chain(keys);
    open.test.is_some() || forms.any(|form| form.constant().is_none())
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
