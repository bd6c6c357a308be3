//! The entries of `after`, `before` and `notify`, and the names that they can match.

use super::values::brief;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_template::Value;

/// An entry of `after`, `before` or `notify`.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) relation: Relation,
    pub(super) target: Target,
    pub(super) span: Span,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    After,
    Before,
    Notify,
}

/// The kind under which the index lists the names of rules.
pub(super) const RULE: &str = "rule:";

/// What an entry of `after`, `before` or `notify` names.
#[derive(Clone, Debug)]
pub(super) enum Target {
    Resource(ResourceId),
    /// An output that a template reads. The ID is that of the graph.
    Output(ResourceId),
    Rule(String),
    /// All uses of a role, or those with this name.
    Role(String, Option<String>),
    /// All resources that a template without a result could have named.
    Matching(Pattern),
}

impl Target {
    /// What a template with this fixed start and end could name.
    pub(super) fn like([start, end]: [&str; 2]) -> Option<Self> {
        if let Some(role) = start.strip_prefix("role:") {
            return Some(Target::Role(role.split_once('/')?.0.trim().to_owned(), None));
        }
        let (kind, start) = start.split_once('[')?;
        let ends = [start, end.strip_suffix(']')?].map(str::to_owned);
        Some(Target::Matching(Pattern::Open(kind.to_owned(), ends)))
    }

    pub(super) fn parse(value: &Value, span: Span) -> Result<Self, Diagnostic> {
        let text = if let Value::Str(text) = value { text.trim() } else { "" };
        if let Some(rule) = text.strip_prefix(RULE) {
            return Ok(Target::Rule(rule.trim().to_owned()));
        }
        if let Some(role) = text.strip_prefix("role:").map(str::trim) {
            let (role, name) = role.split_once('/').map_or((role, None), |(a, b)| (a, Some(b)));
            return Ok(Target::Role(role.to_owned(), name.map(str::to_owned)));
        }
        match text.strip_suffix(']').and_then(|text| text.split_once('[')) {
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                Ok(Target::Resource(ResourceId::new(kind, name)))
            }
            _ => {
                let message =
                    format!("`{}` does not name a resource, a rule or a role", brief(value));
                let help = "write KIND[NAME], rule:ID, role:ROLE or role:ROLE/NAME";
                Err(Diagnostic::error(span, message).with_help(help))
            }
        }
    }
}

pub(super) fn rule_id(name: &str) -> ResourceId {
    ResourceId::new(RULE, name)
}

/// The names that one declaration can have.
#[derive(Clone, Debug)]
pub(super) enum Pattern {
    Exact(ResourceId),
    /// A kind, and the fixed start and end of the name.
    Open(String, [String; 2]),
    /// A name that mcl computes for this kind. It can be any.
    Computed(String),
}

impl Pattern {
    /// The names that a target with a `*` means, such as `file[/etc/sites/*]`.
    pub(super) fn of_wildcard(id: &ResourceId) -> Option<Pattern> {
        let (start, end) = id.name().split_once('*')?;
        Some(Pattern::Open(id.kind().to_owned(), [start, end].map(str::to_owned)))
    }

    pub(super) fn matches(&self, id: &ResourceId) -> bool {
        match self {
            Pattern::Exact(own) => own == id,
            Pattern::Computed(kind) => kind == id.kind(),
            Pattern::Open(kind, [start, end]) => {
                kind == id.kind() && id.name().starts_with(start) && id.name().ends_with(end)
            }
        }
    }

    /// Whether the pattern is a template without any fixed text.
    pub(super) fn is_vague(&self) -> bool {
        matches!(self, Pattern::Open(_, ends) if ends.iter().all(String::is_empty))
    }
}
