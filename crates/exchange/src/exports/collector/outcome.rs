//! The results of the collect rules: resources, and the reasons why exports were not applied.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::saved_guards::SavedGuards;
use crate::exports::records::record::shown;
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::graph::{Collected, EdgeSpec, RulePlace};
use quorate_kinds::kind;
use quorate_protocol::verdict::{HostProblem, ProblemKind};
use quorate_template::FullRule;

/// Why an export was not applied, or why a rule caused a warning. The codes are a stable interface
/// and must not be renumbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReasonCode {
    /// Two hosts export the same kind and name with different values.
    Xc01,
    /// A local resource has the same kind and name, but different values.
    Xc02,
    /// Another resource manages the same path.
    Xc03,
    /// The path is outside the directory that the collect rule permits.
    Xc04,
    /// A template failed because of an undefined name, a wrong type, or too much computation.
    Xc05,
    /// The export's kind or one of its fields needs an entry in the rule's `allow` list.
    Xc06,
    /// The export has an invalid record, name or field.
    Xc07,
    /// The rule found more or fewer exports than it expects.
    Xc08,
    /// The collect rule would create a cycle in the graph, or would add too many edges.
    Xc09,
    /// The rule is not valid.
    Xc10,
    /// Several short rules (in mgmt's format) collect the same kind, but have different `pattern`
    /// values. Only the last pattern is used.
    Xc11,
    /// This agent does not know the kind or the record version.
    Xc12,
    /// This host cannot decrypt the export. Either the export was not encrypted for this host, or
    /// the decryption failed.
    Xc13,
    /// The export is excluded: the policy denies it, the exporting host is decommissioned, or the
    /// export's `to` list omits this host.
    Xc14,
}

impl ReasonCode {
    // Names for the codes on which decisions depend.
    pub(crate) const TEMPLATE_FAILED: Self = ReasonCode::Xc05;
    pub(crate) const INVALID_EXPORT: Self = ReasonCode::Xc07;
    pub(crate) const CANNOT_DECRYPT: Self = ReasonCode::Xc13;
    pub(crate) const EXCLUDED: Self = ReasonCode::Xc14;

    /// The numeric part of the code, such as 5 for `XC05`.
    fn number(self) -> u8 {
        match self {
            ReasonCode::Xc01 => 1,
            ReasonCode::Xc02 => 2,
            ReasonCode::Xc03 => 3,
            ReasonCode::Xc04 => 4,
            ReasonCode::Xc05 => 5,
            ReasonCode::Xc06 => 6,
            ReasonCode::Xc07 => 7,
            ReasonCode::Xc08 => 8,
            ReasonCode::Xc09 => 9,
            ReasonCode::Xc10 => 10,
            ReasonCode::Xc11 => 11,
            ReasonCode::Xc12 => 12,
            ReasonCode::Xc13 => 13,
            ReasonCode::Xc14 => 14,
        }
    }

    /// Formats the message for a resource that this host does not apply. The message states the
    /// result first and the cause last.
    fn message(self, subject: &str, rule: Option<&FullRule>, cause: &str) -> String {
        // A collect rule could select this export, but this host cannot read the export yet. Either
        // its content has not been downloaded, or its format needs an upgrade of quorate.
        if self == ReasonCode::Xc12 && cause != UNKNOWN_KIND {
            let rule = rule.map(|rule| format!(" ({})", rule.mention())).unwrap_or_default();
            return format!("{self} {subject} is not applied yet: {cause}{rule}");
        }
        let result = match (self.degrades(), rule) {
            (false, _) => "ignored",
            (true, Some(_)) => "rejected",
            (true, None) => "not applied",
        };
        let by = rule.map(|rule| format!(" by {}", rule.mention())).unwrap_or_default();
        let source = if self == ReasonCode::Xc05 { "template error: " } else { "" };
        format!("{self} {subject} is {result}{by}: {source}{cause}")
    }

    /// Whether this code means that an expected resource is missing. The agent then reports its
    /// health as degraded.
    pub fn degrades(self) -> bool {
        !matches!(
            self,
            ReasonCode::Xc02
                | ReasonCode::Xc11
                | ReasonCode::Xc12
                | ReasonCode::Xc13
                | ReasonCode::Xc14
        )
    }
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "XC{:02}", self.number())
    }
}

/// An export that was not applied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldExport {
    /// The kind and name that the resource would have on this host.
    pub id: ResourceId,
    /// The hosts that export the resource.
    pub from: Vec<HostName>,
    /// The message code that says why the export was not applied, such as XC01.
    pub code: ReasonCode,
    /// The complete message for the user. It starts with the code.
    pub message: String,
    /// If a template failed: the resource as the message names it, such as `file[a] from web1`.
    pub template_failure: Option<String>,
    /// Set if that template belongs to a rule with `gather`.
    pub gather_failure: Option<Box<GatherFailure>>,
}

/// The failure of a template in a rule with `gather`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GatherFailure {
    /// The resource that the rule makes.
    pub id: ResourceId,
    pub cause: String,
    /// Whether a variable or a parameter is unset, which no export can change.
    pub lacks_variable: bool,
    /// The complete message for the user.
    pub message: String,
}

impl HeldExport {
    /// Formats the message for the resource `id`, which the message calls `subject`. If a collect
    /// rule rejected the resource, pass that rule in the parameter `rule`.
    pub(super) fn new(
        id: ResourceId,
        from: Vec<HostName>,
        subject: String,
        rule: Option<&FullRule>,
        (code, cause): (ReasonCode, &str),
    ) -> Self {
        let message = code.message(&subject, rule, cause);
        let template_failure = (code == ReasonCode::Xc05).then_some(subject);
        HeldExport { id, from, code, message, template_failure, gather_failure: None }
    }

    /// Whether this host may have applied an earlier version of the export. That version may have
    /// created a file, which `purge` must not remove.
    pub(super) fn may_be_applied(&self) -> bool {
        match self.code {
            ReasonCode::Xc01 | ReasonCode::Xc05 => true,
            // The agent always rejects an export whose name has control characters. So no earlier
            // version of this export was applied.
            ReasonCode::Xc07 => !self.id.name().chars().any(char::is_control),
            // XC12 means an unknown kind or an unknown record format. If the kind is unknown, this
            // agent has never applied the export. But if only the format is unknown, the agent may
            // have applied the export earlier, in an older format.
            ReasonCode::Xc12 => kind::find(self.id.kind()).is_some(),
            _ => false,
        }
    }
}

/// Creates a [`HeldExport`] and formats its message. If a collect rule rejected the export, pass
/// that rule in the parameter `rule`.
pub(super) fn held(
    id: ResourceId,
    from: &HostName,
    code: ReasonCode,
    text: &str,
    rule: Option<&FullRule>,
) -> HeldExport {
    let subject = format!("{} from {from}", subject(&id));
    HeldExport::new(id, vec![from.clone()], subject, rule, (code, text))
}

/// The resource's kind and name, formatted for a message. The name comes from another host, so it
/// is escaped.
pub(super) fn subject(id: &ResourceId) -> String {
    format!("{}[{}]", shown(id.kind()), shown(id.name()))
}

/// Hosts, by the name of a rule.
pub type KeptHosts = BTreeMap<Arc<str>, BTreeSet<HostName>>;

/// The result of one step of the collector.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Collection {
    /// The resources that this host should manage, sorted by kind and name.
    pub resources: Vec<Collected>,
    /// The graph edges that the collect rules declare.
    pub edges: Vec<EdgeSpec>,
    /// The gathered resources that a kept template makes other than their rule would.
    pub outdated: Vec<ResourceId>,
    /// The edges that follow from them.
    pub implied_edges: ImpliedEdges,
    /// The place of each rule in the graph.
    pub places: Vec<RulePlace>,
    /// For each rule whose guard reports a hold, the hosts that stay only because of it.
    pub kept_hosts: KeptHosts,
    /// The exports that are not applied, sorted by kind and name.
    pub held: Vec<HeldExport>,
    /// All messages for the user, sorted and deduplicated. The list includes warnings about rules.
    /// The list also has the message from each entry of `held`.
    pub messages: Vec<String>,
    /// The problems that `messages` reports.
    pub problems: Problems,
    /// Whether some exports are not applied because of a problem, such as a conflict or a failed
    /// template. If so, `purge` must not run, because it could remove the files of these exports.
    pub is_withheld: bool,
    /// Whether a collect rule is waiting before it applies changed exports, because of its `wait`
    /// setting, a download, or an export of this host.
    pub is_waiting: bool,
    /// The time at which the caller must run the next step, even if the input stays the same. This
    /// time uses the same clock as the `now` argument of [`super::Collector::step`].
    pub next_step_at: Option<Duration>,
    /// A list that says how to remove the collected resources. The agent saves the list on disk,
    /// because an export may be withdrawn while the agent is stopped. After a restart, the agent
    /// uses the list to remove the resource that came from that export.
    pub pending_removals: Vec<Collected>,
    /// What the guards must remember. The agent saves it before it applies `resources`.
    pub guards: SavedGuards,
    /// How many exports were evaluated in this step. Unchanged exports are skipped.
    pub judged: usize,
}

/// The error for an export whose kind this agent does not know.
pub(super) const UNKNOWN_KIND: &str = "this version of quorate does not know its kind";

/// The edges between other resources that follow from the rules. An edge that would close a
/// cycle is omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImpliedEdges {
    /// From the resources before an empty rule to those after it.
    pub ordering: Vec<(ResourceId, ResourceId)>,
    /// From a directory whose `purge` deletes the files of a rule to what the rule notifies.
    pub notifying: Vec<(ResourceId, ResourceId)>,
}

/// How a list of messages affects the agent's health and its report about a deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems {
    /// The number of messages that degrade the health.
    pub count: usize,
    /// The resources whose templates failed. The error texts could contain secrets, so the list
    /// omits them.
    pub template_failures: Vec<String>,
    /// The details of those that `gather` makes, for the preview of a deploy.
    pub gather_failures: Vec<GatherFailure>,
    /// The number of rules that hold back a change until the exports return or an operator acts.
    pub held_rules: usize,
    /// All messages, for the verdict on the host.
    pub findings: Vec<HostProblem>,
}

impl Problems {
    /// Adds a message.
    pub fn add(&mut self, finding: HostProblem) {
        self.count += usize::from(finding.kind != ProblemKind::ExportWarning);
        if finding.kind == ProblemKind::TemplateFailed {
            self.template_failures.push(finding.subject.clone());
        }
        self.findings.push(finding);
    }
}
