//! A collect rule in its full form, as declared. Its patterns and templates are texts here;
//! `matching` compiles them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub use super::lifetime::{Lifetime, duration, seconds};
use super::{Meta, Value};
use crate::diag::Span;
use crate::ident::ResourceId;

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullRule {
    /// The name in messages and references: the value of `rule`, or else the position,
    /// `collect[2]`.
    pub id: Arc<str>,
    /// The hosts on which the rule exists. `None` means all hosts.
    pub hosts: Option<HostSelector>,
    /// The kinds that it selects.
    pub kinds: Vec<String>,
    /// The channels that it selects from.
    pub channels: Vec<String>,
    /// Whether it selects exports of its own host.
    pub own: Own,
    /// The condition for the exports that it selects.
    pub filter: Where,
    /// Whether later rules skip the exports that it selects.
    pub last: bool,
    /// The exported fields that it keeps.
    pub take: Take,
    /// The template for the name on this host.
    pub name: Option<String>,
    /// The directory that replaces the exported one, like `pattern` in a legacy rule.
    pub into: Option<String>,
    /// Fields that it sets. The texts in them are templates.
    pub set: BTreeMap<String, Value>,
    /// Fields that it removes.
    pub unset: Vec<String>,
    /// The meta parameters of its resources.
    pub meta: Arc<Meta>,
    /// The directory that no path may leave.
    pub within: Option<String>,
    /// The risky effects that the rule explicitly allows.
    pub allow: BTreeSet<Consent>,
    /// Which host wins if exporting hosts disagree.
    pub conflict: Conflict,
    /// What happens to a resource whose export was withdrawn.
    pub gone: Gone,
    /// The expected number of exports.
    pub expect: Expect,
    /// How long it waits for more changes. `None` means that it applies changes immediately.
    pub wait: Option<Wait>,
    /// Resources that run before those of this rule.
    pub after: Vec<Reference>,
    /// Resources that run after those of this rule.
    pub before: Vec<Reference>,
    /// Resources that run after the collected resources, and are refreshed when one of them
    /// changes.
    pub notify: Vec<Reference>,
    /// If set, the rule makes one resource from all exports, instead of one from each.
    pub gather: Option<Gather>,
    /// The position of the rule in the file.
    pub span: Span,
}

impl FullRule {
    /// Whether both versions of the rule select the same exports.
    pub fn takes_as(&self, other: &FullRule) -> bool {
        self.id == other.id
            && self.hosts == other.hosts
            && self.kinds == other.kinds
            && self.channels == other.channels
            && (self.own, self.last) == (other.own, other.last)
            && self.filter == other.filter
    }
}

impl FullRule {
    /// A rule that collects all exports of these kinds in the default channel without changes.
    pub fn new(id: &str, kinds: Vec<String>, span: Span) -> Self {
        FullRule {
            id: id.into(),
            hosts: None,
            kinds,
            channels: vec!["default".to_owned()],
            own: Own::Include,
            filter: Where::All(Vec::new()),
            last: true,
            take: Take::All,
            name: None,
            into: None,
            set: BTreeMap::new(),
            unset: Vec::new(),
            meta: Arc::default(),
            within: None,
            allow: BTreeSet::new(),
            conflict: Conflict::Hold,
            gone: Gone::Forget,
            expect: Expect::default(),
            wait: None,
            after: Vec::new(),
            before: Vec::new(),
            notify: Vec::new(),
            gather: None,
            span,
        }
    }

    /// The name in a message: `rule vhosts`, or `collect[2]` for a rule without a name.
    pub fn label(&self) -> String {
        label(&self.id)
    }
}

/// The name in a message for the rule with this ID.
pub fn label(id: &str) -> String {
    if id.starts_with("collect[") { id.to_owned() } else { format!("rule {id}") }
}

/// Whether a rule selects exports of its own host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Own {
    /// Own exports and those of other hosts.
    Include,
    /// Only exports of other hosts.
    Exclude,
    /// Only own exports.
    Only,
}

/// A condition on one export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Where {
    /// All of these conditions are true. An empty list is true.
    All(Vec<Where>),
    /// At least one of these conditions is true.
    Any(Vec<Where>),
    /// This condition is false.
    Not(Box<Where>),
    /// The name it is published under.
    Name(Matcher),
    /// The host that exports it.
    Host(Matcher),
    /// A label of the export.
    Label(String, LabelTest),
    /// A label that an operator gave the exporting host.
    HostLabel(String, LabelTest),
    /// A field of the export.
    Field(String, Matcher),
    /// An expression that returns true or false.
    If(String),
}

/// A condition on a label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabelTest {
    /// Whether the label exists.
    Exists(bool),
    /// The label exists and matches.
    Matches(Matcher),
}

/// A condition on a text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Matcher {
    /// The text is equal to this one.
    Is(String),
    /// The text matches this pattern with `*`, `?`, `[...]` and `{a,b}`.
    Glob(String),
    /// This regular expression matches the whole text.
    Regex(String),
    /// At least one of these matches.
    Any(Vec<Matcher>),
    /// This does not match.
    Not(Box<Matcher>),
}

/// Selects hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostSelector {
    /// Hosts whose name matches one of these patterns.
    Names(Vec<String>),
    /// Hosts whose labels, given by an operator, all match.
    Labels(BTreeMap<String, LabelTest>),
}

/// One rule of the site's export policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRule {
    /// Whether the rule allows the matching exports. Otherwise it denies them.
    pub allow: bool,
    /// The exporting hosts that it applies to.
    pub hosts: HostSelector,
    /// Patterns for the kinds that it applies to.
    pub kinds: Vec<String>,
    /// Patterns for the published names that it applies to.
    pub names: Vec<String>,
    /// Patterns for the channels that it applies to.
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

/// An effect that a rule allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Consent {
    /// Kinds that run programs or change the system.
    Power,
    /// Resources that may remove files of this host.
    Remove,
    /// Files that run with the rights of another user or group.
    Setid,
    /// Resources that read files of this host.
    LocalSource,
    /// Exporting hosts that have not proved their identity.
    Unauthenticated,
}

impl Consent {
    /// All consents.
    pub const ALL: [Consent; 5] = [
        Consent::Power,
        Consent::Remove,
        Consent::Setid,
        Consent::LocalSource,
        Consent::Unauthenticated,
    ];

    /// The name in the file.
    pub fn as_str(self) -> &'static str {
        match self {
            Consent::Power => "power",
            Consent::Remove => "remove",
            Consent::Setid => "setid",
            Consent::LocalSource => "local-source",
            Consent::Unauthenticated => "unauthenticated",
        }
    }
}

/// Which host wins if several hosts export one resource with different values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// No host wins. The applied resource stays as long as some host exports the same values.
    Hold,
    /// The host that published last.
    Newest,
    /// The host that matches the earliest of these patterns.
    Prefer(Vec<String>),
}

/// What happens to a resource whose export was withdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gone {
    /// It is no longer managed and stays unchanged.
    Forget,
    /// It is still managed, with its last values.
    Freeze,
    /// It is undone once. For example, a file is removed.
    Remove,
}

/// How long a rule waits for more changes before it applies them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The rule applies the changes after this much time without a further change.
    pub quiet: Duration,
    /// The maximum delay after the first change.
    pub max: Duration,
}

impl Wait {
    /// The longest time that a rule may wait: one hour.
    pub const MAX: Duration = Duration::from_secs(3_600);
    /// The default for `max`, as a multiple of `quiet`.
    pub const TIMES: u32 = 10;
}

/// The number of exports that a rule expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Expect {
    /// The lowest number.
    pub min: usize,
    /// The highest number.
    pub max: Option<usize>,
    /// The largest sudden drop, in percent.
    pub max_drop: Option<u8>,
    /// How many seconds the last set is kept after a larger drop.
    pub hold: Option<u64>,
}

/// Resources that run before or after those of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    /// One resource of this host.
    Resource(ResourceId),
    /// All resources of this rule. There may be none.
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

/// One resource that is made from many exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gather {
    /// Its kind and name.
    pub id: ResourceId,
    /// Its fields. The texts in them are templates that can use `exports`.
    pub fields: BTreeMap<String, Value>,
}

/// The settings for publishing a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The channel that it is published in.
    pub channel: String,
    /// The hosts that may collect it.
    pub to: HostSelector,
    /// The template for the published name. `None` means its own name.
    pub name: Option<String>,
    /// Labels that collect rules can select by.
    pub labels: BTreeMap<String, String>,
    /// Fields that are set in the published copy. The texts in them are templates.
    pub set: BTreeMap<String, Value>,
    /// The fields that are published. `None` means all fields.
    pub only: Option<Vec<String>>,
    /// The fields that only the hosts in `to` can read.
    pub seal: BTreeSet<String>,
    /// When the export expires.
    pub lifetime: Lifetime,
    /// Whether it is published only after the resources before it have succeeded. Otherwise, it is
    /// published immediately.
    pub when_ready: bool,
}

static USUAL: LazyLock<Arc<Terms>> = LazyLock::new(Arc::default);
static READY: LazyLock<Arc<Terms>> =
    LazyLock::new(|| Arc::new(Terms { when_ready: true, ..Terms::default() }));

impl Terms {
    /// The default terms for a name with the mark `@@`. All callers share one copy.
    pub fn usual() -> Arc<Terms> {
        Arc::clone(&USUAL)
    }

    /// The terms for `export: true`. All callers share one copy.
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
            lifetime: Lifetime::Session,
            when_ready: false,
        }
    }
}

impl HostSelector {
    /// Selects every host.
    pub fn everybody() -> Self {
        HostSelector::Names(vec!["*".to_owned()])
    }

    /// Whether the selector is written as every host.
    pub fn is_everybody(&self) -> bool {
        matches!(self, HostSelector::Names(names) if names.iter().any(|name| name == "*"))
    }
}
