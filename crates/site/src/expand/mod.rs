//! Expands a site for one host into a [`Program`].
//!
//! [`Source::read`] compiles the files of a site once, and reports the mistakes that need no host.
//! [`Source::for_host`] then fills a copy of each declaration, and passes it to the readers in
//! [`crate::yaml`]. The agent and `quorate plan` both call these two functions.
//!
//! | file | for |
//! |---|---|
//! | `read`, `declaration`, `form` | compile the files, their declarations and their texts |
//! | `reuse` | keeps the compiled roles that a deploy has not changed |
//! | `variables`, `inherited` | compile the values of variables, overrides and parameters |
//! | `template_choice` | compiles the files that a `template` with a template can name |
//! | `secret_map` | the secrets that hold a map |
//! | `hosts` | groups, and the key `hosts` |
//! | `samples`, `survey` | invent hosts, and check the site for them without a cluster |
//! | `slips`, `missing_files` | warn about misleading texts; find a file with a similar name |
//! | `values`, `evaluate` | the variables of a host; one template with its secrets and outputs |
//! | `masks` | the open parts of a value that has secrets |
//! | `fill` | turns one declaration into resources, rules or uses of a role |
//! | `walk` | visits the roles of a host, and reuses earlier results |
//! | `assemble`, `ends` | merge equal declarations, and resolve the ends of edges |
//! | `default_locks` | names the lock of a service without `lock` |
//! | `patch`, `item_list` | update the last program, and share what is unchanged |
//! | `assertions` | the key `assert` |
//! | `classes` | the roles that are classes of Puppet |
//! | `mcl` | the roles that are programs in mcl |
//! | `undo_keys` | the keys `gone`, `rollback`, `forget` and `undocmd` |
//! | `exports` | finds the mistakes in exports that no host may get |
//! | `exposure`, `lint`, `differences` | warn about the ways of secrets, and surprising values |
//! | `privacy` | seals the private fields of an export |
//! | `readers` | finds where a site must say who may read a value |
//! | `explain` | says where a value or a resource comes from |

mod assemble;
pub(crate) mod assertions;
mod classes;
mod declaration;
mod default_locks;
mod differences;
mod ends;
mod evaluate;
mod expanded;
mod explain;
mod exports;
mod exposure;
mod files;
mod fill;
mod form;
mod gathered_files;
mod hosts;
mod inherited;
mod item_list;
mod limits;
mod links;
mod lint;
mod loop_items;
mod masks;
pub mod mcl;
mod missing_files;
mod patch;
mod placed;
mod privacy;
mod read;
mod read_declaration;
mod read_form;
mod read_hosts;
mod reader;
mod readers;
mod resource;
mod reuse;
mod role;
mod rule_names;
mod samples;
mod secret_map;
mod slips;
mod survey;
mod template_choice;
mod trial_hosts;
mod undo_keys;
mod undo_policy;
mod values;
mod variables;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, LazyLock};

pub use self::evaluate::without_stamps;
pub use self::explain::{ResourceStory, Step, Story, VariableStory};
pub use self::files::{Files, SourceFlaw};
pub use self::read_declaration::USE_KEYS;
pub use self::reuse::CompiledRoles;
use self::role::Role;
pub use self::role::role_of_path;
pub use self::samples::{ExportOutline, SampleHosts};
pub use self::secret_map::{outline_of_secret, values_of_secret};
pub use self::survey::SurveyFinding;
use self::undo_policy::SiteUndo;
pub use self::variables::OVERRIDE_KEYS;
pub use self::walk::Memo;
pub use crate::yaml::keys::{ROLE_KEYS, SITE_KEYS};
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
pub use quorate_base::secrets::age::SECRET_BYTES_MAX;
use quorate_base::spec::Value;
use quorate_engine::graph::Program;
use quorate_template::Dialect;
use quorate_template::matching::ThisHost;

/// The kind whose resources provide `outputs.NAME`.
pub const OUTPUT: &str = "output";

/// Whether the first key of a graph file is `language`. Reads only the start of the text.
pub fn is_site(text: &str) -> bool {
    let lines = text.trim_start_matches('\u{feff}').split(['\n', '\r']);
    let mut lines = lines.map(|line| line.trim_start_matches("---").trim_start_matches([' ', '{']));
    let first = lines.find(|line| !line.trim().is_empty() && !line.starts_with(['#', '%']));
    let key = first.and_then(|line| line.split_once(':'));
    key.is_some_and(|(key, _)| key.trim().trim_matches(['"', '\'']) == "language")
}

/// A compiled site without mistakes in its syntax and its names.
pub struct Source {
    name: String,
    dialect: Dialect,
    /// The warnings of the lint, which no host repeats.
    warnings: Vec<Diagnostic>,
    export_mistakes: Vec<Diagnostic>,
    sources: Arc<Sources>,
    files: Arc<dyn Files>,
    /// The files that were read, without the input files of resources.
    paths: BTreeSet<String>,
    variables: values::Variables,
    overrides: Vec<values::Override>,
    groups: hosts::Groups,
    host_terms: hosts::HostTerms,
    /// The facts that a template or a program can read.
    read_facts: BTreeSet<&'static str>,
    undo: SiteUndo,
    puppet: classes::SitePuppet,
    /// The first entry is the site itself.
    roles: Arc<[Arc<Role>]>,
    /// Only edges need the index, so it is built on demand.
    ends: LazyLock<ends::Index, Box<dyn FnOnce() -> ends::Index + Send>>,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Source").field(&self.name).finish()
    }
}

/// The result of [`Source::read`].
#[derive(Debug)]
pub struct Reading {
    /// The site, if it has no errors.
    pub source: Option<Source>,
    /// The errors and warnings, in the order of their files and lines.
    pub findings: Vec<Diagnostic>,
    /// The files that the findings refer to.
    pub sources: Arc<Sources>,
}

/// Which roles [`Source::read`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roles {
    /// Only the roles that the site uses.
    Used,
    /// The same roles. The files that they copy are searched for mistakes too.
    Reviewed,
    /// Also the other roles. Each of them gets a warning.
    All,
}

/// The host for which a site is expanded.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    /// The name and the labels.
    pub me: &'a ThisHost,
    /// The facts.
    pub facts: &'a Facts,
    /// The values that only the host itself has. Without them, the result is a preview: fields
    /// show `<secret NAME>` and `<output NAME>`.
    pub private: Option<&'a Private>,
}

/// The secrets and the outputs of a host.
#[derive(Clone, Default)]
pub struct Private {
    /// For each age file, its text, or the reason why this host cannot read it.
    pub secrets: BTreeMap<String, Result<String, String>>,
    /// The last value of each `output` resource.
    pub outputs: BTreeMap<ResourceId, String>,
    /// The outputs whose value is private.
    pub private_outputs: BTreeSet<ResourceId>,
}

/// A variable that an override sets from an age file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    /// The name of the variable.
    pub variable: String,
    /// The path of the age file in the site.
    pub path: String,
    /// The content of the age file, which is encrypted.
    pub encrypted: Arc<[u8]>,
    /// Where the site names the file.
    pub span: Span,
}

/// A site, expanded for one host.
#[derive(Clone, Debug, Default)]
pub struct Expansion {
    /// The resources, edges and rules of the host. `None` after an error that concerns the whole
    /// host, such as a cycle.
    ///
    /// A declaration with an error does not cause `None`. It keeps its last result. Without one,
    /// it becomes a resource that fails, so that its successors are blocked.
    pub program: Option<Arc<Program>>,
    /// The errors and warnings for this host.
    pub findings: Vec<Diagnostic>,
    /// The errors of the declarations that keep their last result, one line each.
    pub kept: Vec<String>,
    /// Whether the program has the real fields of all resources. Until then, `purge` must wait.
    pub is_whole: bool,
    /// The parts of the program that contain secrets.
    pub secret_holders: SecretHolders,
}

/// The parts of a program that contain secrets.
#[derive(Clone, Debug, Default)]
pub struct SecretHolders {
    /// The resources of the declarations that read a secret.
    pub resources: BTreeSet<ResourceId>,
    /// Whether a collect rule reads a secret.
    pub has_rule: bool,
}

impl Source {
    /// The value of the key `language`.
    pub fn language(&self) -> u32 {
        self.dialect.language()
    }

    /// The files that the findings refer to.
    pub fn sources(&self) -> &Arc<Sources> {
        &self.sources
    }

    /// The paths of the roles, templates, age files and other files that belong to the site.
    pub fn paths(&self) -> &BTreeSet<String> {
        &self.paths
    }

    /// Whether [`Source::read`] would give this site again, for a graph file with this text.
    pub fn is_current(&self, text: &str) -> bool {
        self.sources.texts().next() == Some(text) && self.files.are_unchanged()
    }

    /// The facts that can change the result of this site. An unknown fact is `null`.
    pub fn relevant_facts(&self, facts: &Facts) -> serde_json::Map<String, serde_json::Value> {
        let value = |name| facts.values().get(name).map(Value::to_json).unwrap_or_default();
        self.read_facts.iter().map(|name| ((*name).to_owned(), value(*name))).collect()
    }

    pub fn has_role(&self, name: &str) -> bool {
        self.roles.iter().any(|role| role.name == name)
    }

    /// Whether the site has `confirm: true`.
    pub fn confirms(&self) -> bool {
        self.undo.confirms
    }

    /// See [`Files::editable_directories`].
    pub fn editable_directories(&self) -> Vec<String> {
        self.files.editable_directories()
    }

    /// The host names and patterns of each group.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &[String])> {
        self.groups.iter().map(|(name, group)| (name.as_str(), group.patterns.as_slice()))
    }
}

#[cfg(test)]
mod tests;
