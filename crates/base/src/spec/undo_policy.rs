//! What a site says about undoing, resolved for a host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::collections::QuickMap;
use crate::ident::ResourceId;

/// When the changes of a resource are undone. A later variant undoes more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UndoWhen {
    Never,
    /// After the rollback of the deploy that has made them.
    RolledBack,
    /// Also when the resource leaves the site.
    Gone,
}

/// The terms of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoTerms {
    pub when: UndoWhen,
    /// The roles around the resource, as `role:ROLE` and `role:ROLE/NAME`.
    pub roles: Arc<[String]>,
}

/// The terms of all resources of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UndoPolicy {
    /// Empty for a plain graph file, which is never undone.
    pub resources: QuickMap<ResourceId, UndoTerms>,
    /// The resources among them that a collect rule gathers.
    pub gathered: BTreeSet<ResourceId>,
    /// The rules whose resources are undone when a person deselects their exports, each with the
    /// roles around it.
    pub rules: BTreeMap<Arc<str>, Arc<[String]>>,
    /// The other rules with a name, such as those with `gone: forget`.
    pub keeping_rules: BTreeSet<Arc<str>>,
    /// The entries of `forget`.
    pub forget: BTreeSet<String>,
    /// The roles of the host whose file is empty, as `role:ROLE`.
    pub empty_roles: BTreeSet<String>,
}

impl UndoPolicy {
    pub fn when(&self, id: &ResourceId) -> UndoWhen {
        self.resources.get(id).map_or(UndoWhen::Never, |terms| terms.when)
    }

    /// Whether the file of one of these roles is empty. An editor or a full disk can cause that.
    pub fn is_emptied(&self, roles: &[String]) -> bool {
        roles.iter().any(|role| self.empty_roles.contains(role))
    }

    /// Whether `forget` names this resource, or one of its roles.
    pub fn forgets(&self, resource: &str, roles: &[String]) -> bool {
        self.forget.contains(resource) || roles.iter().any(|role| self.forget.contains(role))
    }
}
