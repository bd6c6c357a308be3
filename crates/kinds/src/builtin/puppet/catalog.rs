//! What the agent and `worker.rb` tell each other about a catalog.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// How to start Puppet: the flags `--puppet` and `--modulepath`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct Installation {
    /// The program `puppet`.
    #[serde(skip)]
    pub program: Option<PathBuf>,
    /// Replaces Puppet's setting with that name.
    pub modulepath: Option<String>,
}

/// What a base process loads. It has no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct Setup {
    #[serde(flatten)]
    pub installation: Installation,
    pub manifest: Option<String>,
    pub environment: Option<String>,
    pub host: String,
    pub labels: BTreeMap<String, String>,
    pub groups: Vec<String>,
}

/// The inputs of a compilation, besides the files, the facts and the exports.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Inputs {
    pub setup: Setup,
    /// Each class, and its parameters as JSON.
    pub classes: Vec<(String, String)>,
    /// A digest of the objects and edges that the catalog must fit.
    pub other_roles: u64,
    /// The place of a declaration that has failed. It may have had a class.
    pub failed: Option<String>,
}

/// The outline of a catalog. The values of its resources stay in the worker.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Catalog {
    /// In the order in which Puppet would apply them.
    pub vertices: Vec<Vertex>,
    /// The indexes of both ends, and whether the edge refreshes.
    pub edges: Vec<(usize, usize, bool)>,
    pub exports: Vec<Exported>,
    /// The types of exported resources that the code collects.
    pub asked: Vec<String>,
    pub warnings: Vec<Problem>,
    /// Puppet's `runinterval`, in seconds.
    pub(crate) interval: u64,
    /// The paths of the code and of Hiera's data.
    pub(crate) code: Vec<PathBuf>,
    /// The directories of external facts.
    pub(crate) facts: Vec<String>,
    /// For each class of a role, the classes that it includes but does not contain.
    pub uncontained: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
pub struct Vertex {
    /// Such as `Service[web]` or `Class[Web] begin`.
    pub reference: String,
    pub work: Work,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Work {
    /// Only passes a refresh on.
    Border,
    /// Another resource does its work.
    Fragment,
    Resource(Box<Declared>),
}

/// A resource of a catalog.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct Declared {
    /// A keyed digest of all that decides what the resource does.
    pub digest: String,
    pub noop: bool,
    /// `FILE:LINE`.
    pub place: Option<String>,
    /// The file that it manages as a whole.
    pub path: Option<String>,
    /// The kind and the name of a resource of quorate that manages the same.
    pub(crate) like: Option<(String, String)>,
    /// The kind, the name and the fields of a resource of quorate that does the same. Unlike
    /// `like`, both may be declared.
    pub(crate) twin: Option<(String, String, BTreeMap<String, String>)>,
    pub watches: Vec<String>,
    pub(crate) is_tree: bool,
    pub(crate) purges: bool,
    /// An `Exec` that does not wait for a refresh.
    pub(crate) is_command: bool,
    /// A `Notify`, or such an `Exec` without a condition.
    pub(crate) is_unguarded: bool,
    pub is_sensitive: bool,
    /// The file of which it writes a part, or that it creates.
    pub(crate) target: Option<PathBuf>,
    /// Set for a file that has no other attributes than these, and no secret.
    pub(crate) plain: Option<PlainFile>,
}

#[derive(Clone, Default, Deserialize)]
pub(crate) struct PlainFile {
    pub(crate) ensure: Option<String>,
    pub(crate) content: Option<String>,
    pub(crate) source: Option<String>,
    pub(crate) target: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) group: Option<String>,
    pub(crate) mode: Option<String>,
}

/// A resource with `@@`.
#[derive(Deserialize)]
pub struct Exported {
    pub reference: String,
    pub data: String,
    pub is_sensitive: bool,
}

/// An error or a warning of Puppet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Problem {
    pub message: String,
    pub file: Option<String>,
    pub line: Option<usize>,
    pub column: Option<usize>,
}

impl Problem {
    pub fn new(message: impl Into<String>) -> Self {
        Problem { message: message.into(), ..Problem::default() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{}:", super::quoted(file))?;
            self.line.iter().chain(&self.column).try_for_each(|number| write!(f, "{number}:"))?;
            f.write_str(" ")?;
        }
        f.write_str(&super::quoted(&self.message))
    }
}
