//! Finds the conditions of a rule that certainly exclude an export.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::offer::{Offer, SurveyedHost, has_placeholder};
use quorate_base::diag::nearest;
use quorate_base::ident::{HostName, listed, shown};
use quorate_base::spec::rule::{LabelTest, Matcher, Own, Where};
use quorate_base::spec::{Fields, HostSelector};
use quorate_exchange::exports::DEFAULT_CHANNEL;
use quorate_template::FullRule;
use quorate_template::matching::{Filter, Globs, Pattern, Subject, ThisHost, is_among};

/// One reason why a rule does not select an export.
pub(super) struct Exclusion {
    cause: ExclusionCause,
    /// Continues "the nearest export is X, but".
    pub(super) text: String,
    pub(super) advice: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ExclusionCause {
    /// The name or the channel differs only a little.
    Typo,
    /// The resource lacks `export`. The rule is specific if it describes this very resource.
    NoExport {
        is_specific: bool,
    },
    Name,
    Kind,
    /// The rule names a channel.
    NamedChannel,
    /// The rule names hosts.
    NamedHost,
    /// The rule asks for a group of the site, for labels of hosts, or for its own host.
    OtherHost,
    Other,
}

impl Exclusion {
    fn new(cause: ExclusionCause, text: String) -> Self {
        Exclusion { cause, text, advice: None }
    }

    fn with_advice(self, advice: impl Into<String>) -> Self {
        Exclusion { advice: Some(advice.into()), ..self }
    }

    pub(super) fn no_export(is_specific: bool) -> Self {
        Exclusion::new(ExclusionCause::NoExport { is_specific }, "it is not exported".to_owned())
            .with_advice("add `export: true` to it")
    }

    /// How much this reason speaks against the export being the one that the author means.
    pub(super) fn distance(&self) -> usize {
        match self.cause {
            ExclusionCause::Typo | ExclusionCause::NoExport { is_specific: true } => 1,
            ExclusionCause::Name | ExclusionCause::Kind | ExclusionCause::NoExport { .. } => 3,
            _ => 2,
        }
    }

    pub(super) fn is_typo(&self) -> bool {
        self.cause == ExclusionCause::Typo
    }

    pub(super) fn is_about_kind(&self) -> bool {
        self.cause == ExclusionCause::Kind
    }

    pub(super) fn is_about_host(&self) -> bool {
        matches!(self.cause, ExclusionCause::NamedHost | ExclusionCause::OtherHost)
    }

    pub(super) fn points_elsewhere(&self) -> bool {
        matches!(self.cause, ExclusionCause::NamedHost | ExclusionCause::NamedChannel)
    }
}

/// The parts of a rule that select exports.
pub(super) struct RuleSelection {
    pub(super) rule: Arc<FullRule>,
    /// The conditions that must all be true. One that cannot be judged is left out.
    conditions: Vec<(Where, Filter)>,
}

impl RuleSelection {
    pub(super) fn of(rule: &Arc<FullRule>) -> Self {
        let bindings = rule.bindings.as_ref();
        let mut conditions = Vec::new();
        let mut open = vec![&rule.filter];
        while let Some(condition) = open.pop() {
            if let Where::All(list) = condition {
                open.extend(list.iter().rev());
            } else if let Ok(filter) = Filter::of_rule(condition, bindings) {
                conditions.push((condition.clone(), filter));
            }
        }

        let has_hidden_values = bindings.is_some_and(|bindings| bindings.is_hidden);
        let is_plain = |leaf: &Where| match leaf {
            Where::If(text) => !has_hidden_values && !text.contains("me."),
            _ => !matcher_of(leaf).into_iter().flat_map(texts).any(has_placeholder),
        };
        conditions.retain(|(condition, _)| all_leaves(condition, &is_plain));
        RuleSelection { rule: rule.clone(), conditions }
    }

    /// Whether the rule says which resource it wants, and not only from where.
    pub(super) fn describes_export(&self) -> bool {
        let is_other = |leaf: &Where| !matches!(leaf, Where::Name(_) | Where::Field(..));
        !all_leaves(&self.rule.filter, &is_other)
    }

    /// Whether the rule selects hosts by name, and this is one of them.
    pub(super) fn names_host(&self, host: &HostName) -> bool {
        let matchers = self.host_matchers();
        let matches = |it: &&Matcher| Pattern::new(it).is_ok_and(|it| it.matches(host.as_str()));
        !matchers.is_empty() && matchers.iter().all(matches)
    }

    fn host_matchers(&self) -> Vec<&Matcher> {
        let mut all = Vec::new();
        for (condition, _) in &self.conditions {
            if let Where::Host(matcher) | Where::HostGroup { hosts: matcher, .. } = condition {
                all.push(matcher);
            }
        }
        all
    }

    fn name_matchers(&self) -> Vec<&Matcher> {
        let mut all = Vec::new();
        for (condition, _) in &self.conditions {
            if let Where::Name(matcher) = condition {
                all.push(matcher);
            }
        }
        all
    }

    /// Empty if the rule may select the export on one of the `collectors`.
    pub(super) fn exclusions(&self, offer: &Offer, collectors: &[SurveyedHost]) -> Vec<Exclusion> {
        let mut all = Vec::new();
        if !self.rule.kinds.iter().any(|kind| kind == offer.id.kind()) {
            let text = format!("the rule has `kind: {}`", self.rule.kinds.join(", "));
            all.push(Exclusion::new(ExclusionCause::Kind, text));
        }
        all.extend(self.other_channel(offer));
        all.extend(self.unmet_conditions(offer));

        // `self: exclude` needs no check, because a second host may join.
        let is_collector = |it: &SurveyedHost| it.pattern.is_some() || it.me.host == offer.host;
        if self.rule.own == Own::Only
            && offer.host_pattern.is_none()
            && !collectors.iter().any(is_collector)
        {
            let text = "the rule has `self: only`, and that host lacks the rule".to_owned();
            all.push(Exclusion::new(ExclusionCause::OtherHost, text));
        }

        if let Some(to) = &offer.to
            && !collectors.iter().any(|collector| may_receive(collector, to))
        {
            let text = "its `to` selects no host that has the rule".to_owned();
            all.push(Exclusion::new(ExclusionCause::Other, text));
        }
        all
    }

    fn other_channel(&self, offer: &Offer) -> Option<Exclusion> {
        let channels = &self.rule.channels;
        let channel = offer.channel.as_ref().filter(|channel| !channels.contains(channel))?;
        let cause = if nearest(channel, channels.iter().map(String::as_str)).is_some() {
            ExclusionCause::Typo
        } else if channels.iter().any(|channel| channel == DEFAULT_CHANNEL) {
            ExclusionCause::Other
        } else {
            ExclusionCause::NamedChannel
        };
        let wanted = listed(channels.iter().map(|channel| format!("`{}`", shown(channel))));
        let text = format!("its channel is `{}`, while the rule reads {wanted}", shown(channel));
        Some(Exclusion::new(cause, text).with_advice("give both the same `channel`"))
    }

    fn unmet_conditions(&self, offer: &Offer) -> Vec<Exclusion> {
        let no_labels = BTreeMap::new();
        let no_fields = Fields::new();
        let subject = Subject {
            name: offer.name.as_deref().unwrap_or_default(),
            kind: offer.id.kind(),
            host: &offer.host,
            channel: offer.channel.as_deref().unwrap_or(DEFAULT_CHANNEL),
            labels: offer.labels.as_ref().unwrap_or(&no_labels),
            host_labels: offer.host_labels.as_ref().unwrap_or(&no_labels),
            fields: offer.fields.as_ref().unwrap_or(&no_fields),
        };
        // No condition that is left reads the collecting host.
        let me = ThisHost::new(offer.host.clone());
        // An invented host speaks for all hosts of its pattern only if none of them could match.
        let is_host_decisive = offer
            .host_pattern
            .as_ref()
            .is_none_or(|pattern| !may_share_a_name(pattern, &self.host_matchers()));
        let is_name_decisive = offer
            .name_pattern
            .as_ref()
            .is_none_or(|pattern| !may_share_a_name(pattern, &self.name_matchers()));

        let mut all: Vec<Exclusion> = Vec::new();
        for (condition, filter) in &self.conditions {
            let is_known = match condition {
                Where::Host(_) | Where::HostGroup { .. } => {
                    is_host_decisive && !all.iter().any(Exclusion::is_about_host)
                }
                Where::Name(_) => is_name_decisive && offer.name.is_some(),
                _ => all_leaves(condition, &|leaf| knows(offer, leaf)),
            };
            if is_known && let Some(miss) = filter.test(&subject, &me) {
                all.push(explained(condition, miss.why, &subject));
            }
        }
        all
    }
}

/// `why` is the collector's own explanation.
fn explained(condition: &Where, why: String, subject: &Subject<'_>) -> Exclusion {
    match condition {
        Where::Name(matcher) => {
            let is_near = nearest(subject.name, texts(matcher)).is_some();
            let cause = if is_near { ExclusionCause::Typo } else { ExclusionCause::Name };
            Exclusion::new(cause, format!("its {why}"))
        }
        Where::Host(_) => Exclusion::new(ExclusionCause::NamedHost, format!("its {why}")),
        Where::HostGroup { groups, .. } => match &groups[..] {
            [group] => {
                let text = format!("its host is not in the group {group} of `host_groups`");
                Exclusion::new(ExclusionCause::OtherHost, text)
            }
            groups => {
                let text = format!("its host is not in all of the groups {}", listed(groups));
                let each = Vec::from_iter(groups.iter().map(|it| format!("{{host_groups: {it}}}")));
                Exclusion::new(ExclusionCause::OtherHost, text).with_advice(format!(
                    "to select the hosts of each group, write `any: [{}]`",
                    each.join(", ")
                ))
            }
        },
        Where::HostLabel(..) => Exclusion::new(ExclusionCause::OtherHost, why),
        _ => Exclusion::new(ExclusionCause::Other, why),
    }
}

fn may_receive(collector: &SurveyedHost, to: &HostSelector) -> bool {
    let is_open = match to {
        HostSelector::Names(names) => collector.pattern.is_some() && !names.is_empty(),
        HostSelector::Labels(_) => collector.is_invented(),
    };
    is_open || is_among(to, &collector.me.host, &collector.me.labels)
}

/// Whether all that a simple condition reads is known about an export.
fn knows(offer: &Offer, leaf: &Where) -> bool {
    match leaf {
        Where::Name(_) => offer.name.is_some() && offer.name_pattern.is_none(),
        Where::Host(_) | Where::HostGroup { .. } => offer.host_pattern.is_none(),
        Where::Label(..) => offer.labels.is_some(),
        Where::HostLabel(..) => offer.host_labels.is_some(),
        Where::Field(..) => offer.fields.is_some(),
        // An expression can read anything.
        _ => {
            offer.name.is_some()
                && offer.labels.is_some()
                && offer.host_labels.is_some()
                && offer.fields.is_some()
        }
    }
}

fn all_leaves(condition: &Where, test: &dyn Fn(&Where) -> bool) -> bool {
    match condition {
        Where::All(list) | Where::Any(list) => list.iter().all(|inner| all_leaves(inner, test)),
        Where::Not(inner) => all_leaves(inner, test),
        leaf => test(leaf),
    }
}

fn matcher_of(leaf: &Where) -> Option<&Matcher> {
    match leaf {
        Where::Name(matcher)
        | Where::Host(matcher)
        | Where::HostGroup { hosts: matcher, .. }
        | Where::Field(_, matcher)
        | Where::Label(_, LabelTest::Matches(matcher))
        | Where::HostLabel(_, LabelTest::Matches(matcher)) => Some(matcher),
        _ => None,
    }
}

fn texts(matcher: &Matcher) -> Vec<&str> {
    match matcher {
        Matcher::Is(text) | Matcher::Glob(text) | Matcher::Regex(text) => vec![text],
        Matcher::Any(all) => all.iter().flat_map(texts).collect(),
        Matcher::Not(inner) => texts(inner),
    }
}

/// Whether a matcher has only names and `*`, so that [`may_share_a_name`] can build its names.
fn is_simple(matcher: &Matcher) -> bool {
    match matcher {
        Matcher::Is(_) => true,
        Matcher::Glob(text) => !text.contains(['?', '[', '{', '\\']),
        Matcher::Any(all) => all.iter().all(is_simple),
        Matcher::Regex(_) | Matcher::Not(_) => false,
    }
}

/// Whether a name could match `pattern` and all `matchers`. In doubt, it could.
fn may_share_a_name(pattern: &str, matchers: &[&Matcher]) -> bool {
    let own = Matcher::Glob(pattern.to_owned());
    if matchers.is_empty() || !is_simple(&own) || !matchers.iter().all(|it| is_simple(it)) {
        return true;
    }
    let Ok(compiled) = matchers.iter().map(|it| Pattern::new(it)).collect::<Result<Vec<_>, _>>()
    else {
        return true;
    };
    let Ok(own_glob) = Globs::new(&[pattern.to_owned()]) else { return true };

    let mut patterns = vec![pattern];
    patterns.extend(matchers.iter().flat_map(|matcher| texts(matcher)));
    let (patterns, literals): (Vec<&str>, Vec<&str>) =
        patterns.into_iter().partition(|it| it.contains('*'));
    let mut names = Vec::from_iter(literals.into_iter().map(str::to_owned));
    for one in &patterns {
        names.extend(patterns.iter().map(|other| common_name(one, other)));
    }
    names.iter().any(|name| own_glob.matches(name) && compiled.iter().all(|it| it.matches(name)))
}

/// If two patterns with `*` share any name, they share this one: it has the longer start, all parts
/// in the middle, and the longer end.
fn common_name(one: &str, other: &str) -> String {
    let mut starts = Vec::new();
    let mut middle = String::new();
    let mut ends = Vec::new();
    for pattern in [one, other] {
        let mut parts = pattern.split('*');
        starts.extend(parts.next());
        ends.extend(parts.next_back());
        middle.extend(parts);
    }
    let [start, end] = [starts, ends].map(|all| all.into_iter().max_by_key(|part| part.len()));
    format!("{}{middle}{}", start.unwrap_or_default(), end.unwrap_or_default())
}
