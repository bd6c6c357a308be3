//! The roles that are classes of Puppet, and the key `puppet` of a site.

use std::sync::Arc;

use serde_json::json;

use super::Source;
use super::declaration::{Body, Declaration, DeclarationKind, TemplatedBody};
use super::evaluate::{Failure, Scope, Taint};
use super::expanded::{Expanded, Item, ItemResult};
use super::form::entry;
use super::links::{Link, Relation, Target};
use super::reader::{Reader, find};
use super::role::{Role, SITE_ROLE};
use crate::yaml::program::export;
use crate::yaml::tree::node::{Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::spec::rule::Terms;
use quorate_engine::graph::{ResourceSpec, catalog};
use quorate_kinds::builtin::puppet::KIND;
use quorate_kinds::names::PUPPET;
use quorate_template::{Value, Work};

/// The directory with the node blocks.
const MANIFESTS: &str = "puppet/manifests";

/// What holds for all classes of a site.
#[derive(Default)]
pub(super) struct SitePuppet {
    /// The place of the directory `puppet/`, if a role needs it and the site has it.
    environment: Option<String>,
    terms: Arc<Terms>,
    /// The key `nodes`, and its place.
    nodes: Option<(bool, Span)>,
    /// Whether any file has Puppet code, or collects it.
    pub(super) is_used: bool,
}

impl Source {
    pub fn uses_puppet(&self) -> bool {
        self.puppet.is_used
    }

    /// The terms of all exported resources.
    pub fn puppet_terms(&self) -> Arc<Terms> {
        self.puppet.terms.clone()
    }
}

/// The declaration that has Puppet compile `environment` on a host, also without a class.
fn whole_catalog(environment: &str, span: Span) -> Declaration {
    let uses = catalog::program_of(environment, true).resources.into_iter();
    let items = uses.map(|spec| Item::new(ItemResult::Resource(ResourceSpec { span, ..spec })));
    let body = Body::Fixed(Arc::new(Expanded::of(items.collect())));
    Declaration { kind: DeclarationKind::Resource(&KIND), span, selector: None, body, gone: None }
}

fn is_class(name: &str) -> bool {
    name.split("::").all(|part| {
        part.starts_with(|letter: char| letter.is_ascii_lowercase())
            && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    })
}

impl Reader<'_> {
    pub(super) fn read_puppet_settings(&mut self, entries: &[Entry]) -> Option<()> {
        self.puppet.is_used |= entries.iter().any(|entry| &*entry.key.text == PUPPET);
        let value = find(entries, PUPPET).filter(|value| self.is_literal(PUPPET, value))?;
        let entries = expect::map(value, "`puppet`", "with `export` or `nodes`", &mut self.sink)?;
        self.check_keys(entries, " in `puppet`", &["export", "nodes"], |_| None);
        if let Some(nodes) = find(entries, "nodes") {
            let is_on = scalar::boolean("nodes", nodes, &mut self.sink);
            self.puppet.nodes = is_on.map(|is_on| (is_on, nodes.span));
        }
        let terms = expect::map(find(entries, "export")?, "`export`", "of terms", &mut self.sink)?;
        self.check_keys(terms, " in `puppet.export`", &["to", "lifetime", "seal"], |_| None);
        let term = |it: &Entry| match &*it.key.text {
            "to" => Some(entry("to", it.key.span, self.recipients(&it.value))),
            "lifetime" | "seal" => Some(it.clone()),
            _ => None,
        };
        let terms: Vec<Entry> = terms.iter().filter_map(term).collect();
        self.puppet.terms =
            Arc::new(Terms { when_ready: false, ..export::read(&KIND, &terms, &mut self.sink) });
        Some(())
    }

    /// Gives every host a catalog if the site asks for its node blocks. Warns if nothing runs them.
    pub(super) fn add_puppet_node_blocks(&mut self, site: Span) {
        let has_class = self.roles.iter().any(|role| role.class.is_some());
        match self.puppet.nodes {
            Some((true, span)) => match self.files.locate(PUPPET) {
                Ok(environment) => {
                    let site =
                        Arc::get_mut(&mut self.roles[SITE_ROLE]).expect("only roles are shared");
                    site.declarations.push(whole_catalog(&environment, span));
                }
                Err(why) => self.sink.add(Diagnostic::error(span, why)),
            },
            None if !has_class && self.files.locate(MANIFESTS).is_ok() => {
                let found = Diagnostic::warning(site, format!("no host applies {MANIFESTS}"));
                let help = "write `puppet: {nodes: true}` to apply its node blocks, or `false`";
                self.sink.add(found.with_help(help));
            }
            Some((false, _)) | None => {}
        }
    }

    /// Returns the index of the role `name`, whose class is `value`.
    pub(super) fn role_of_class(&mut self, name: &str, value: &Node) -> Option<usize> {
        self.puppet.is_used = true;
        self.is_literal(PUPPET, value).then_some(())?;
        let class = scalar::text(PUPPET, value, &mut self.sink)?;
        let class = class.trim_start_matches("::").to_ascii_lowercase();
        let known = self.roles.iter().position(|role| role.name == name);
        let is_taken = known.is_some_and(|at| self.roles[at].class.as_ref() != Some(&class));
        let (message, help) = if !is_class(&class) {
            (format!("`{class}` is not the name of a class"), "write it as in `profile::web`")
        } else if is_taken || name.contains('/') || self.files.roles().iter().any(|it| it == name) {
            (
                format!("the role {name} cannot be the class {class}"),
                "choose a name that no other role has",
            )
        } else {
            return known.or_else(|| Some(self.add_class(name, class, value.span)));
        };
        self.sink.add(Diagnostic::error(value.span, message).with_help(help));
        None
    }

    fn add_class(&mut self, name: &str, class: String, span: Span) -> usize {
        self.puppet.environment = self.files.locate(PUPPET).ok();
        let (module, rest) = class.split_once("::").unwrap_or((&class, "init"));
        let folder = format!("{PUPPET}/modules/{module}/manifests");
        let file = format!("{folder}/{}.pp", rest.replace("::", "/"));
        if self.files.read(&file).is_err() && self.files.locate(&folder).is_ok() {
            let found = Diagnostic::warning(span, format!("the class {class} has no file"));
            self.sink.add(found.with_help(format!("correct the name, or create {file}")));
        }
        let mut role = Role::default();
        name.clone_into(&mut role.name);
        role.class = Some(class);
        role.can_refresh = true;
        self.roles.push(Arc::new(role));
        self.roles.len() - 1
    }
}

/// Returns what is inside the use of a class: one resource, which a `notify` also refreshes.
pub(super) fn expand(
    class: &str,
    templated: &TemplatedBody,
    (source, scope): (&Source, Scope<'_>),
    work: &mut Work,
) -> Result<Expanded, Failure> {
    let span = templated.form.span;
    let mut all = Taint::default();
    let params = templated.field("params").map(|form| {
        form.value(&mut |text| {
            let (value, taint) = scope.text(text, work)?;
            if taint.is_empty() {
                return Ok::<_, Failure>(value);
            }
            all.add(&taint);
            let marked =
                |value| [("__ptype".into(), "Sensitive".into()), ("__pvalue".into(), value)];
            Ok(value.map(|value| Value::Map(marked(value).into_iter().collect())))
        })
    });
    let params = params.transpose()?.flatten().map_or_else(|| "{}".to_owned(), json_of);
    if !all.outputs.is_empty() {
        let found = Diagnostic::error(span, "the `params` of a class cannot read an output");
        return Err(Failure::Other(found.with_help("use a fact of Puppet, or `Deferred`")));
    }
    let params = if all.is_unknown { all.stamped(&params) } else { params };
    let spec = catalog::use_of_class(class, &params, source.puppet.environment.as_deref(), span);
    let links =
        vec![Link { relation: Relation::Notify, target: Target::Resource(spec.id.clone()), span }];
    let items = vec![
        Item::new(ItemResult::Resource(spec)),
        Item { links, ..Item::new(ItemResult::Refresh) },
    ];
    Ok(Expanded { secrets: all.secrets, ..Expanded::of(items) })
}

/// Keeps the order of maps, because Puppet does.
pub(super) fn json_of(value: Value) -> String {
    match value {
        Value::None | Value::Hidden => "null".to_owned(),
        Value::Bool(flag) | Value::Word(flag) => flag.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Float(_) => json!(value.into_text().parse::<f64>().ok()).to_string(),
        Value::Str(text) | Value::Unquoted(text) => json!(text).to_string(),
        Value::List(items) => {
            format!("[{}]", Vec::from_iter(items.into_iter().map(json_of)).join(","))
        }
        Value::Map(map) => {
            let pairs = map
                .into_iter()
                .map(|(key, it)| format!("{}:{}", json!(key.into_text()), json_of(it)));
            format!("{{{}}}", Vec::from_iter(pairs).join(","))
        }
    }
}
