//! The parts of a collect rule, and the terms of an export. Patterns and templates are stored as
//! strings; the `matching` module compiles them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub use super::lifetime::{Lifetime, duration, seconds};
use super::{HealthTerms, Value};
use crate::ident::ResourceId;

/// Formats a rule ID for messages. The name is put in backticks, so that a name such as `files` is
/// not mistaken for an ordinary word.
pub fn mention(id: &str) -> String {
    if id.starts_with("collect[") { id.to_owned() } else { format!("rule `{id}`") }
}

/// Formats a rule ID for tables.
pub fn label(id: &str) -> String {
    if id.starts_with("collect[") { id.to_owned() } else { format!("rule {id}") }
}

/// Whether a rule selects the collecting host's own exports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Own {
    /// Exports of all hosts, including this host.
    Include,
    /// Only exports of other hosts.
    Exclude,
    /// Only exports of this host.
    Only,
}

/// A condition on one export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Where {
    /// All of these conditions are true. An empty list is true.
    All(Vec<Where>),
    /// At least one of these conditions is true.
    Any(Vec<Where>),
    /// The inner condition is false.
    Not(Box<Where>),
    /// The export's published name satisfies the matcher.
    Name(Matcher),
    /// The name of the exporting host satisfies the matcher.
    Host(Matcher),
    /// The exporting host is in one of the groups that a site lists in `host_groups`.
    HostGroup {
        /// The host patterns of that group.
        hosts: Matcher,
        /// All groups of the list, for messages.
        groups: Vec<String>,
    },
    /// Tests one label of the export. The string is the label's key.
    Label(String, LabelTest),
    /// Tests one label of the exporting host. The string is the label's key. Operators assign host
    /// labels.
    HostLabel(String, LabelTest),
    /// A field of the export satisfies the matcher. The string is the field's name.
    Field(String, Matcher),
    /// An expression that returns true or false.
    If(String),
}

/// A condition on a label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabelTest {
    /// Whether the label exists.
    Exists(bool),
    /// The label exists, and its value satisfies the matcher.
    Matches(Matcher),
}

/// A condition on a text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Matcher {
    /// The text equals this string.
    Is(String),
    /// The text matches this glob pattern. The pattern can contain `*`, `?`, `[...]` and `{a,b}`.
    Glob(String),
    /// This regular expression matches the whole text.
    Regex(String),
    /// The text satisfies at least one of these matchers.
    Any(Vec<Matcher>),
    /// The text does not satisfy this matcher.
    Not(Box<Matcher>),
}

/// Selects hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostSelector {
    /// Hosts whose name matches one of these patterns.
    Names(Vec<String>),
    /// Hosts whose labels pass all of these tests. Operators assign the labels.
    Labels(BTreeMap<String, LabelTest>),
}

/// One rule of the export policy, which decides what each host may export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRule {
    /// Whether the rule allows the matching exports. Otherwise it denies them.
    pub allow: bool,
    /// The exporting hosts that the rule applies to.
    pub hosts: HostSelector,
    /// Patterns for the kinds that the rule applies to.
    pub kinds: Vec<String>,
    /// Patterns for the published names that the rule applies to.
    pub names: Vec<String>,
    /// Patterns for the channels that the rule applies to.
    pub channels: Vec<String>,
}

/// The exported fields that a rule keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Take {
    /// All fields.
    All,
    /// Only these fields.
    Only(Vec<String>),
    /// All fields except these.
    Without(Vec<String>),
}

/// A risk that a collect rule must accept explicitly with `allow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Allowance {
    /// Allows the rule to collect resources that run programs or change the system, such as `exec`.
    Power,
    /// Allows collected resources to remove files on this host.
    Remove,
    /// Allows the rule to collect files with the setuid or setgid bit. Such files run with the
    /// rights of another user or group.
    Setid,
    /// Allows collected resources to read files on this host.
    LocalSource,
    /// Allows the rule to collect dangerous resources, such as `exec`, from an unauthenticated
    /// host. Normally, the export of a dangerous resource must pass two checks. First, etcd
    /// authentication must confirm which host wrote the export. Second, the export policy must
    /// explicitly allow the export. `Unauthenticated` skips both checks.
    Unauthenticated,
}

impl Allowance {
    /// All values that `allow` accepts.
    pub const ALL: [Allowance; 5] = [
        Allowance::Power,
        Allowance::Remove,
        Allowance::Setid,
        Allowance::LocalSource,
        Allowance::Unauthenticated,
    ];

    /// The value as written in `allow`.
    pub fn as_str(self) -> &'static str {
        match self {
            Allowance::Power => "power",
            Allowance::Remove => "remove",
            Allowance::Setid => "setid",
            Allowance::LocalSource => "local-source",
            Allowance::Unauthenticated => "unauthenticated",
        }
    }
}

/// Which host wins if several hosts export one resource with different values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// No host wins. If the collecting host has already applied one version of the resource, it
    /// keeps that version as long as any host exports it.
    Hold,
    /// The most recently published export wins.
    Newest,
    /// A list of host name patterns in order of preference. The most preferred host wins.
    Prefer(Vec<String>),
}

/// What happens to a resource whose export was withdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gone {
    /// The default. A site undoes the resource if a person has deselected the export. In any other
    /// case, this acts like `Forget`.
    Undo,
    /// The resource is no longer managed and stays unchanged.
    Forget,
    /// The resource is still managed, with its last values.
    Freeze,
    /// The agent undoes the resource once, for example by deleting the file, and then stops
    /// managing it.
    Remove,
}

/// How long a rule waits before it applies changed exports, in case more changes arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The rule applies the changes after this much time without a further change.
    pub quiet: Duration,
    /// The longest time that the rule delays a change, even if further changes keep arriving.
    pub max: Duration,
}

impl Wait {
    /// The longest time that a rule may wait: one hour.
    pub const MAX: Duration = Duration::from_secs(3_600);
    /// If a rule does not set the field `max`, that field defaults to `quiet` multiplied by this
    /// number. The result is capped at the constant [`Wait::MAX`].
    pub const TIMES: u32 = 10;
}

/// The number of exports that a rule expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Expect {
    /// The minimum number of exports.
    pub min: usize,
    /// Whether the rule has `min: 0`, so that a change may empty it without consent.
    pub may_be_empty: bool,
    /// The maximum number of exports.
    pub max: Option<usize>,
    /// The largest share of the exports that may disappear at once, in percent.
    pub max_drop: Option<u8>,
    /// When `max_drop` is exceeded, the rule keeps its previous set of exports for this many
    /// seconds.
    pub hold: Option<u64>,
    /// Whether the resources after the rule wait until it has found `min` exports once.
    pub block: bool,
}

/// An entry in a rule's `before`, `after` or `notify`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    /// One resource of this host.
    Resource(ResourceId),
    /// All resources that the named rule collects. There may be none.
    Rule(Arc<str>),
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reference::Resource(id) => write!(f, "{id}"),
            Reference::Rule(id) => write!(f, "rule:{id}"),
        }
    }
}

/// Describes how a collect rule combines many exports into one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gather {
    /// The kind and name of the combined resource.
    pub id: ResourceId,
    /// The fields of the resulting resource. Each string is a template that can use the variable
    /// `exports`.
    pub fields: BTreeMap<String, Value>,
}

/// The settings for publishing a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The channel that the export is published in.
    pub channel: String,
    /// The hosts that may collect the export.
    pub to: HostSelector,
    /// The template for the published name. With `None`, the export has the resource's name.
    pub name: Option<String>,
    /// Labels of the export. A collect rule can use them to select exports.
    pub labels: BTreeMap<String, String>,
    /// Field values that are added or overridden in the published copy. Each string is a template.
    pub set: BTreeMap<String, Value>,
    /// The fields that are published. `None` means all fields.
    pub only: Option<Vec<String>>,
    /// The fields to encrypt. Only the recipient hosts (the `to` list) can read them.
    pub seal: BTreeSet<String>,
    /// Whether the export has `seal: []`, which publishes even its private values.
    pub is_public: bool,
    /// How long the export stays in the store.
    pub lifetime: Lifetime,
    /// Whether the export is published only after the resource's predecessors have succeeded. If
    /// false, the export is published immediately.
    pub when_ready: bool,
    /// How the export follows the health of a service, if it has `while`.
    pub health: Option<HealthTerms>,
}

static USUAL: LazyLock<Arc<Terms>> = LazyLock::new(Arc::default);
static READY: LazyLock<Arc<Terms>> =
    LazyLock::new(|| Arc::new(Terms { when_ready: true, ..Terms::default() }));

impl Terms {
    /// The export settings for a resource whose name starts with `@@`. Such a resource is only
    /// exported, and is not applied on the exporting host. All callers share one copy of the
    /// settings.
    pub fn usual() -> Arc<Terms> {
        Arc::clone(&USUAL)
    }

    /// The export settings for `export: true`. All callers share one copy.
    pub fn ready() -> Arc<Terms> {
        Arc::clone(&READY)
    }
}

impl Default for Terms {
    fn default() -> Self {
        Terms {
            channel: "default".to_owned(),
            to: HostSelector::everybody(),
            name: None,
            labels: BTreeMap::new(),
            set: BTreeMap::new(),
            only: None,
            seal: BTreeSet::new(),
            is_public: false,
            lifetime: Lifetime::Session,
            when_ready: false,
            health: None,
        }
    }
}

impl HostSelector {
    /// Selects every host.
    pub fn everybody() -> Self {
        HostSelector::Names(vec!["*".to_owned()])
    }

    /// Whether the selector contains the pattern `*`, which matches every host.
    pub fn is_everybody(&self) -> bool {
        matches!(self, HostSelector::Names(names) if names.iter().any(|name| name == "*"))
    }
}
