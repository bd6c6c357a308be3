//! The result of one declaration on one host: its resources, edges, rules or uses of a role.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::evaluate::Names;
use super::form::Consumer;
use super::item_list::ItemList;
use super::links::Link;
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{EdgeSpec, ResourceSpec};
use quorate_template::{FullRule, Value};

/// The result of a declaration on one host.
#[derive(Clone, Default)]
pub(super) struct Expanded {
    pub(super) items: ItemList,
    pub(super) findings: Vec<Diagnostic>,
    /// Whether an item was left out: by `if`, or in mcl because it depends on an unknown value.
    pub(super) has_omitted_items: bool,
    /// The secrets that the fields contain.
    pub(super) secrets: BTreeSet<String>,
    /// The resources and rules with these secrets. `None` means all items.
    pub(super) holders: Option<BTreeSet<ResourceId>>,
    /// The fields that read a secret or an output.
    pub(super) field_inputs: Vec<FieldInput>,
    /// Identifies the branches that the templates took.
    pub(super) branch_hash: u64,
    /// The error because of which the items are those of an earlier expansion.
    pub(super) fallback_error: Option<String>,
}

/// The result of a declaration for one item.
#[derive(Clone)]
pub(super) struct Item {
    pub(super) result: ItemResult,
    pub(super) links: Vec<Link>,
    /// The value of `item`, without its secrets.
    pub(super) loop_value: Option<Value>,
}

/// The thing that one item declares.
#[derive(Clone)]
pub(super) enum ItemResult {
    Resource(ResourceSpec),
    Edge(EdgeSpec),
    Rule(Arc<FullRule>),
    /// The use of a role.
    Use {
        name: String,
        /// The parameters that the use gives, without the defaults of the role.
        params: Box<Names>,
        /// The resources of a role that is a class of Puppet.
        puppet_resources: Option<Arc<Expanded>>,
    },
    /// The links are the resources that a `notify` to the role reaches.
    Refresh,
    /// A resource that fails, in place of a result that has not even a name.
    Failure(ResourceSpec),
}

impl Expanded {
    pub(super) fn of(items: Vec<Item>) -> Self {
        Expanded { items: ItemList::new(items), ..Expanded::default() }
    }

    pub(super) fn error(&self) -> Option<&Diagnostic> {
        self.findings.iter().find(|found| found.is_error())
    }
}

impl ItemResult {
    /// The resource that is declared or gathered.
    pub(super) fn resource_id(&self) -> Option<&ResourceId> {
        match self {
            ItemResult::Resource(spec) => Some(&spec.id),
            ItemResult::Rule(rule) => rule.gather.as_ref().map(|gather| &gather.id),
            _ => None,
        }
    }
}

impl Item {
    pub(super) fn new(result: ItemResult) -> Self {
        Item { result, links: Vec::new(), loop_value: None }
    }
}

/// An error on one line, with its place and its help.
pub(super) fn one_line(found: &Diagnostic, sources: &Sources) -> String {
    let help = found.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
    format!("{}: {}{help}", sources.place(found.span), found.message)
}

/// A field whose template reads a secret or an output.
#[derive(Clone)]
pub(super) struct FieldInput {
    /// The resource that is declared or gathered.
    pub(super) owner: ResourceId,
    pub(super) field: &'static str,
    pub(super) consumer: Consumer,
    pub(super) span: Span,
    pub(super) has_secret: bool,
    pub(super) outputs: BTreeSet<ResourceId>,
}
