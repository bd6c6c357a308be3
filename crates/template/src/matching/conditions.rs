//! The compiled conditions of a rule's `where`. If an export does not match, the result names the
//! condition that failed.

use std::sync::Arc;

use super::pattern::Test;
use super::{Expression, Pattern, Subject, ThisHost, Vars};
use crate::Bindings;
use quorate_base::ident::listed;
use quorate_base::spec::Value;
use quorate_base::spec::rule::{LabelTest, Matcher, Where};

/// A [`Where`], compiled.
#[derive(Debug)]
pub enum Filter {
    /// All of these conditions are true.
    All(Vec<Filter>),
    /// At least one of these conditions is true.
    Any(Vec<Filter>),
    /// The negation of the inner condition.
    Not(Box<Filter>),
    /// A condition on one property of the export, such as its name or a field.
    Part(Part, Pattern, String),
    /// A condition on a label.
    Label(Whose, String, LabelPattern, String),
    /// An expression.
    If(Expression),
}

/// The part of an export that a condition tests.
#[derive(Clone, Debug)]
pub enum Part {
    /// The export's name.
    Name,
    /// The exporting host.
    Host,
    /// The exporting host, for one of the groups in `host_groups`.
    Group,
    /// A field.
    Field(String),
}

/// Whose labels a condition tests: those of the export, or those of the exporting host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// The export.
    Export,
    /// The exporting host.
    Host,
}

/// A compiled condition on a label.
#[derive(Clone, Debug)]
pub struct LabelPattern(Test);

/// Explains why an export does not satisfy a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Miss {
    /// The property of the export that was tested, for instance `labels.role`.
    pub what: String,
    /// The full explanation, for messages.
    pub why: String,
    /// Whether the condition could not be evaluated: a name in it is undefined, or its result is
    /// neither true nor false.
    pub skipped: bool,
}

impl Filter {
    /// Compiles a condition.
    pub fn new(filter: &Where) -> Result<Self, String> {
        Filter::of_rule(filter, None)
    }

    /// Compiles the condition of a rule. The rule of a site has `bindings`.
    pub fn of_rule(filter: &Where, bindings: Option<&Arc<Bindings>>) -> Result<Self, String> {
        let inner = |filter: &Where| Filter::of_rule(filter, bindings);
        let part = |part: Part, matcher: &Matcher| {
            let pattern = match &part {
                Part::Field(name) if name == "path" => Pattern::of_path(matcher),
                _ => Pattern::new(matcher),
            };
            Ok(Filter::Part(part, pattern?, shown(matcher)))
        };
        let all = |list: &[Where]| list.iter().map(inner).collect::<Result<Vec<_>, _>>();
        let label = |whose, key: &String, test: &LabelTest| {
            let shown = match test {
                LabelTest::Exists(true) => "any value".to_owned(),
                LabelTest::Exists(false) => "none".to_owned(),
                LabelTest::Matches(matcher) => shown(matcher),
            };
            Ok(Filter::Label(whose, key.clone(), LabelPattern(Test::new(test)?), shown))
        };
        match filter {
            Where::All(list) => all(list).map(Filter::All),
            Where::Any(list) => all(list).map(Filter::Any),
            Where::Not(one) => inner(one).map(|one| Filter::Not(Box::new(one))),
            Where::Name(matcher) => part(Part::Name, matcher),
            Where::Host(matcher) => part(Part::Host, matcher),
            Where::HostGroup { hosts, groups } => {
                let wanted = match &groups[..] {
                    [group] => format!("the group {group}"),
                    _ => format!("all of the groups {}", listed(groups)),
                };
                Ok(Filter::Part(Part::Group, Pattern::new(hosts)?, wanted))
            }
            Where::Field(name, matcher) => part(Part::Field(name.clone()), matcher),
            Where::Label(key, test) => label(Whose::Export, key, test),
            Where::HostLabel(key, test) => label(Whose::Host, key, test),
            Where::If(text) => Expression::of_rule(text, bindings).map(Filter::If),
        }
    }

    /// Returns `None` if the condition is true, or else the reason why it is false.
    pub fn test(&self, subject: &Subject<'_>, me: &ThisHost) -> Option<Miss> {
        self.ask(&Asked { subject, me })
    }

    /// The first warning of an `if` for any export so far.
    pub fn warning(&self) -> Option<&'static str> {
        match self {
            Filter::All(list) | Filter::Any(list) => list.iter().find_map(Filter::warning),
            Filter::Not(inner) => inner.warning(),
            Filter::If(expression) => expression.warning(),
            Filter::Part(..) | Filter::Label(..) => None,
        }
    }

    /// Whether the condition could be true for this export. Used before the export's fields are
    /// known.
    pub fn may_hold(&self, subject: &Subject<'_>, me: &ThisHost) -> bool {
        // The labels of the exporting host may not be known yet either.
        self.bounds(&Asked { subject, me }, Whose::Host).0
    }

    /// Whether the condition could be true for an export that is missing from the store. Only its
    /// address and the labels of its host are known.
    pub fn may_hold_for_missing(&self, subject: &Subject<'_>, me: &ThisHost) -> bool {
        self.bounds(&Asked { subject, me }, Whose::Export).0
    }

    /// Evaluates the condition without the export's fields, and without the `unknown` labels.
    /// Returns two flags: whether the condition could be true, and whether it could be false.
    fn bounds(&self, asked: &Asked<'_>, unknown: Whose) -> (bool, bool) {
        match self {
            Filter::All(list) => list.iter().fold((true, false), |(holds, fails), one| {
                let (may, may_not) = one.bounds(asked, unknown);
                (holds && may, fails || may_not)
            }),
            Filter::Any(list) => list.iter().fold((false, true), |(holds, fails), one| {
                let (may, may_not) = one.bounds(asked, unknown);
                (holds || may, fails && may_not)
            }),
            Filter::Not(one) => {
                let (may, may_not) = one.bounds(asked, unknown);
                (may_not, may)
            }
            Filter::Part(Part::Field(_), ..) | Filter::If(_) => (true, true),
            Filter::Label(whose, ..) if *whose == unknown => (true, true),
            known => {
                let holds = known.ask(asked).is_none();
                (holds, !holds)
            }
        }
    }

    fn ask(&self, asked: &Asked<'_>) -> Option<Miss> {
        match self {
            Filter::All(list) => list.iter().find_map(|one| one.ask(asked)),
            Filter::Any(list) => {
                let mut misses = Vec::with_capacity(list.len());
                for one in list {
                    misses.push(one.ask(asked)?);
                }
                // No condition in the list is true. Prefer to report a condition that could not be
                // evaluated. Such a report is more useful than a report of a false condition.
                let at = misses.iter().position(|miss| miss.skipped).unwrap_or(0);
                let miss = (at < misses.len()).then(|| misses.swap_remove(at));
                Some(miss.unwrap_or_else(|| Miss::no("any", "the list is empty".to_owned())))
            }
            Filter::Not(one) => match one.ask(asked) {
                None => Some(Miss::no("not", "the condition in `not` is true".to_owned())),
                // If the inner condition could not be evaluated, its negation cannot be evaluated
                // either.
                Some(miss) if miss.skipped => Some(miss),
                Some(_) => None,
            },
            Filter::Part(part, pattern, wanted) => asked.part(part, pattern, wanted),
            Filter::Label(whose, key, LabelPattern(test), wanted) => {
                let (labels, word) = match whose {
                    Whose::Export => (asked.subject.labels, "labels"),
                    Whose::Host => (asked.subject.host_labels, "host_labels"),
                };
                let value = labels.get(key).map(String::as_str);
                (!test.holds(value)).then(|| Miss::of(&format!("{word}.{key}"), value, wanted))
            }
            Filter::If(expression) => {
                match expression.truth(&Vars::of_export(asked.subject, asked.me)) {
                    Ok(true) => None,
                    Ok(false) => Some(Miss::no("if", "the `if` condition is false".to_owned())),
                    Err(why) => Some(Miss { what: "if".to_owned(), why, skipped: true }),
                }
            }
        }
    }
}

struct Asked<'a> {
    subject: &'a Subject<'a>,
    me: &'a ThisHost,
}

impl Asked<'_> {
    fn part(&self, part: &Part, pattern: &Pattern, wanted: &str) -> Option<Miss> {
        match part {
            Part::Name => miss("name", self.subject.name, pattern, wanted),
            Part::Host => miss("host", self.subject.host.as_str(), pattern, wanted),
            Part::Group => {
                let host = self.subject.host;
                let miss = || Miss::no("host_groups", format!("{host} is not in {wanted}"));
                (!pattern.matches(host.as_str())).then(miss)
            }
            Part::Field(name) => {
                let value = self.subject.fields.get(name);
                let holds = value.is_some_and(|value| any_text(value, pattern));
                let text = match value {
                    Some(Value::Str(text)) => Some(text.as_str()),
                    Some(_) => Some("something else"),
                    None => None,
                };
                (!holds).then(|| Miss::of(&format!("fields.{name}"), text, wanted))
            }
        }
    }
}

fn miss(what: &str, text: &str, pattern: &Pattern, wanted: &str) -> Option<Miss> {
    (!pattern.matches(text)).then(|| Miss::of(what, Some(text), wanted))
}

/// Whether `pattern` matches the text form of `value`. For a list, one matching element is enough.
/// A map never matches.
fn any_text(value: &Value, pattern: &Pattern) -> bool {
    match value {
        Value::Str(text) => pattern.matches(text),
        Value::Int(number) => pattern.matches(&number.to_string()),
        Value::Bool(truth) => pattern.matches(if *truth { "true" } else { "false" }),
        Value::List(items) => items.iter().any(|item| any_text(item, pattern)),
        Value::Map(_) => false,
    }
}

impl Miss {
    fn no(what: &str, why: String) -> Self {
        Miss { what: what.to_owned(), why, skipped: false }
    }

    fn of(what: &str, found: Option<&str>, wanted: &str) -> Self {
        let why = match found {
            Some(found) => format!("{what} is \"{}\", expected {wanted}", brief(found)),
            None => format!("{what} is missing, expected {wanted}"),
        };
        Miss::no(what, why)
    }
}

/// Text from another host, shortened for a one-line message.
fn brief(text: &str) -> String {
    text.chars().take(60).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// Describes a matcher for a message to the user, for example `one of "web", "db"`.
fn shown(matcher: &Matcher) -> String {
    match matcher {
        Matcher::Is(text) | Matcher::Glob(text) => format!("\"{text}\""),
        Matcher::Regex(text) => format!("regex \"{text}\""),
        Matcher::Any(all) => {
            format!("one of {}", all.iter().map(shown).collect::<Vec<_>>().join(", "))
        }
        Matcher::Not(one) => format!("not {}", shown(one)),
    }
}
