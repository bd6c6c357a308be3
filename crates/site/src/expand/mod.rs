//! Expands a site for one host into a [`Program`], which the engine then applies.
//!
//! A *site* describes all hosts: a graph file that starts with `language`, and the *roles* that it
//! uses. Both consist of *declarations*: resources, edges, collect rules and uses of a role, whose
//! values may be templates. The agent and `quorate plan` expand a site with the same two calls:
//!
//! 1. [`Source::read`] compiles the files once, and reports the mistakes that need no host.
//! 2. [`Source::for_host`] *walks* through the roles of a host, *fills* the templates of each
//!    declaration with the host's values, and *assembles* the results into a program.
//!
//! This file has the types that go into these calls and come out of them. To follow the main path,
//! read `read`, `for_host`, `walk`, `fill` and `assemble`, in that order.

// The compiled site.
mod declaration;
mod files;
mod form;
mod hosts;
mod limits;
mod links;
mod role;

// Step 1: compile the files.
mod inherited;
mod read;
mod read_declaration;
mod read_files;
mod read_form;
mod read_hosts;
mod read_role;
mod reader;
mod reuse;
mod template_choice;
mod undo_keys;
mod variables;

// Step 2: compute the variables of a host, and fill its declarations.
mod evaluate;
mod expanded;
mod fill;
mod filler;
mod for_host;
mod item_list;
mod loop_items;
mod masks;
mod memo;
mod placed;
mod privacy;
mod resource;
mod values;
mod walk;

// Step 2, continued: build the program, or patch the last one.
mod assemble;
mod assemble_edges;
mod assemble_ends;
mod default_locks;
mod ends;
mod patch;
mod rule_names;
mod undo_policy;

// Features with a part in each step: `assert`, roles in Puppet or mcl, and secrets that hold a map.
mod assertions;
mod classes;
pub mod mcl;
mod secret_map;

// Checks, warnings and hints.
mod differences;
mod exports;
mod exposure;
mod gathered_files;
mod lint;
mod missing_files;
mod readers;
mod slips;

// Questions about a site that need no cluster.
mod explain;
mod samples;
mod survey;
mod trial_hosts;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, LazyLock};

pub use self::evaluate::without_stamps;
pub use self::explain::{ResourceStory, Step, Story, VariableStory};
pub use self::files::{Files, SourceFlaw};
pub use self::memo::Memo;
pub use self::read_declaration::USE_KEYS;
pub use self::reuse::CompiledRoles;
pub use self::role::role_of_path;
pub use self::samples::{ExportOutline, SampleHosts};
pub use self::secret_map::{outline_of_secret, values_of_secret};
pub use self::survey::SurveyFinding;
pub use self::variables::OVERRIDE_KEYS;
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
    let without_bom = text.trim_start_matches('\u{feff}');
    for line in without_bom.split(['\n', '\r']) {
        // The key may follow the start of a document, or the brace of a map in flow style.
        let line = line.trim_start_matches("---").trim_start_matches([' ', '{']);
        let is_comment_or_directive = line.starts_with(['#', '%']);
        if line.trim().is_empty() || is_comment_or_directive {
            continue;
        }

        let Some((key, _)) = line.split_once(':') else { return false };
        return key.trim().trim_matches(['"', '\'']) == "language";
    }
    false
}

/// A compiled site without mistakes in its syntax and its names.
pub struct Source {
    /// The value of the key `graph`.
    name: String,
    /// The version of the language, which decides how values and templates are read.
    dialect: Dialect,
    /// The warnings of the lint, which no host repeats.
    warnings: Vec<Diagnostic>,
    /// See [`Source::export_mistakes`].
    export_mistakes: Vec<Diagnostic>,
    /// The texts of the files, which the spans in findings point into.
    sources: Arc<Sources>,
    files: Arc<dyn Files>,
    /// The files that were read, without the input files of resources.
    paths: BTreeSet<String>,
    variables: values::Variables,
    /// The entries of `overrides`, which change variables for some hosts.
    overrides: Vec<values::Override>,
    groups: hosts::Groups,
    /// The names, patterns and label tests with which the site selects hosts.
    host_terms: hosts::HostTerms,
    /// The facts that a template or a program can read.
    read_facts: BTreeSet<&'static str>,
    undo: undo_policy::SiteUndo,
    puppet: classes::SitePuppet,
    /// The first entry holds the declarations of the graph file itself.
    roles: Arc<[Arc<role::Role>]>,
    /// The names that an edge can refer to. Only edges need them, so they are indexed on demand.
    ends: LazyLock<ends::Index, Box<dyn FnOnce() -> ends::Index + Send>>,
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
        let graph_file = self.sources.texts().next();
        graph_file == Some(text) && self.files.are_unchanged()
    }

    /// The facts that can change the result of this site. An unknown fact is `null`.
    pub fn relevant_facts(&self, facts: &Facts) -> serde_json::Map<String, serde_json::Value> {
        let mut relevant = serde_json::Map::new();
        for &name in &self.read_facts {
            let value = facts.values().get(name).map(Value::to_json).unwrap_or_default();
            relevant.insert(name.to_owned(), value);
        }
        relevant
    }

    /// Whether a role with this name was compiled as a part of the site.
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
    /// The used roles. The files that they copy are searched for mistakes too.
    Reviewed,
    /// Like `Reviewed`, but also the unused roles. Each of those gets a warning.
    All,
}

/// The host for which a site is expanded.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    /// The name and the labels of the host.
    pub me: &'a ThisHost,
    /// The facts about the machine, which templates read as `me.facts`.
    pub facts: &'a Facts,
    /// The values that only the host itself has. Without them, the result is a preview: fields
    /// show `<secret NAME>` and `<output NAME>`.
    pub private: Option<&'a Private>,
}

impl Host<'_> {
    /// Whether the site is expanded without the host's secrets and outputs, as in `quorate plan`.
    fn is_preview(&self) -> bool {
        self.private.is_none()
    }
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

impl Secret {
    /// Whether a file with this content can be a secret. Any other is an error of the site.
    pub fn is_age_file(content: &[u8]) -> bool {
        let starts = [&b"age-encryption.org/"[..], b"-----BEGIN AGE ENCRYPTED FILE-----"];
        starts.iter().any(|start| content.trim_ascii_start().starts_with(start))
    }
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
    pub fallback_errors: Vec<String>,
    /// Whether the program has the real fields of all resources. Until then, `purge` must wait.
    pub knows_all_resources: bool,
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

#[cfg(test)]
mod tests;
