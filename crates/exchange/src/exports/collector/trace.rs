//! Explains in words what happened to each export. `quorate collect explain` shows this
//! explanation. The collector records the explanation while it evaluates the rules, so the
//! explanation always matches the real result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::judgements::Verdict;
use super::trace_log::Trace;
use super::{Collector, Context, Input, Rule, RuleDelay};
use crate::exports::records::record::shown;
use crate::exports::{Export, HeldExport};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::Collected;

/// Explains why this host did or did not apply one export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explained {
    /// The exporting host.
    pub from: String,
    /// The channel.
    pub channel: String,
    /// The resource kind.
    pub kind: String,
    /// The name under which the export is published.
    pub name: String,
    /// The store revision at which the export last changed.
    pub revision: i64,
    /// `rbac` if etcd authentication confirms that the exporting host wrote the export, otherwise
    /// `no`.
    #[serde(default)]
    pub auth: String,
    /// `claimed` (the export became a resource), `held` (it is not applied) or `unmatched` (no rule
    /// selects it).
    pub state: String,
    /// The resource that was made from the export, or the reason why there is none. Examples:
    /// `file[x]`, `XC05 …`, `the condition … is not met`.
    pub result: String,
    /// The steps of the evaluation: a label and a text for each.
    pub steps: Vec<(String, String)>,
}

impl Explained {
    /// Whether the user has named this export, as `NAME` or `KIND[NAME]`.
    pub fn is_called(&self, name: &str) -> bool {
        self.name == name || format!("{}[{}]", self.kind, self.name) == name
    }
}

/// Runs a new collector on `input`, and returns one explanation for each export, in input order.
/// A new collector has no past, so `delays` has what the rules of a running agent hold back.
pub fn explain(input: Input<'_>, delays: &[RuleDelay]) -> Vec<Explained> {
    let mut all = Vec::new();
    explain_each(input, delays, |one| all.push(one));
    all
}

/// Like [`explain`], but holds only one explanation at a time. Each has a step for each rule.
pub fn explain_each(input: Input<'_>, delays: &[RuleDelay], take: impl FnMut(Explained)) {
    let mut collector = Collector::default();
    let collection = collector.step(Duration::ZERO, input);
    let program = collector.program_here(input.program);
    let Collector { rules, local_index: local, delays: own_delays, .. } = &collector;
    let context = Context::new(Duration::ZERO, &input, &program, rules, local);
    // Index the resources by kind and name. A search through all resources for each export would
    // take quadratic time.
    let made: BTreeMap<&ResourceId, &Collected> =
        collection.resources.iter().map(|one| (&one.id, one)).collect();
    let mut refused: BTreeMap<&ResourceId, &HeldExport> = BTreeMap::new();
    for one in collection.held.iter().rev() {
        refused.insert(&one.id, one);
    }
    let one = |export: &Arc<Export>| {
        let mut trace = Trace::default();
        let verdicts = context.judge(export, &mut trace);
        let (mut became, mut held) = (None, None);
        let mut delayed = None;
        for verdict in verdicts {
            let rule = verdict.rule().map(|at| context.rules.all[at].name());
            let of_rule = |delay: &&RuleDelay| Some(&delay.rule) == rule.as_ref();
            let mut running = delays.iter().filter(of_rule);
            if let Some(delay) = running.find(|delay| delay.unapplied.contains(&export.address)) {
                held = Some(delay.reason().summary());
                continue;
            }
            delayed = delayed.or(delays.iter().chain(own_delays).find(of_rule));

            let id = match verdict {
                Verdict::Taken(_, candidate) => Some(candidate.id),
                Verdict::Gathered(at) => match &context.rules.all[at] {
                    Rule::Full(rule) => {
                        rule.declared.gather.as_ref().map(|gather| gather.id.clone())
                    }
                    Rule::Mgmt(_) => None,
                },
                Verdict::Held(reason) | Verdict::Unselected(reason) => {
                    held.get_or_insert(reason.message);
                    None
                }
            };
            let Some(id) = id else { continue };
            match made.get(&id).filter(|one| one.from.contains(&export.address.from)) {
                Some(one) => drop(became.get_or_insert(one.id.clone())),
                None => {
                    held = held.or(refused.get(&id).map(|one| one.message.clone()));
                }
            }
        }
        let held = held.or(delayed.map(|delay| delay.reason().summary()));
        explained(export, context.is_proved(export), (became, held), trace)
    };
    input.exports.iter().map(one).for_each(take);
}

/// The state in the words of the text output. JSON keeps `held`.
fn shown_state(one: &Explained) -> &str {
    if one.state == "held" { "not applied" } else { &one.state }
}

/// Explains what happened to one export. If a rule made a resource from the export, `became`
/// contains the ID of that resource. If the export is not applied, `held` may contain the reason.
fn explained(
    export: &Export,
    is_proved: bool,
    (became, held): (Option<ResourceId>, Option<String>),
    trace: Trace,
) -> Explained {
    let (state, result) = match (became, held, trace.nearest) {
        (Some(id), _, _) => ("claimed", shown(&id.to_string())),
        (None, Some(message), _) => ("held", message),
        (None, None, _) if trace.claimed => {
            ("held", "another resource conflicts with it".to_owned())
        }
        (None, None, Some((rule, what))) => {
            ("unmatched", format!("the condition `{what}` of {rule} is not met"))
        }
        (None, None, None) => ("unmatched", "no rule selects its channel and kind".to_owned()),
    };
    let address = &export.address;
    Explained {
        from: address.from.to_string(),
        channel: address.channel.clone(),
        kind: address.kind.clone(),
        name: address.name.clone(),
        revision: export.revision,
        auth: if is_proved { "rbac" } else { "no" }.to_owned(),
        state: state.to_owned(),
        result,
        steps: trace.lines,
    }
}

/// The explanations as text: one line for each export, or all steps if `in_full` is true.
pub fn text(all: &[Explained], in_full: bool) -> String {
    let mut text = String::new();
    for one in all {
        let id = format!("{}[{}] from {}", shown(&one.kind), shown(&one.name), one.from);
        if !in_full {
            // The line already starts with the export's name, so the message need not repeat it.
            let result = one.result.replacen(&format!(" {id} is "), " ", 1);
            text.push_str(&format!("{id}: {}: {result}\n", shown_state(one)));
            continue;
        }
        text.push_str(&format!(
            "{id}: revision {}, channel {}, auth {}\n",
            one.revision,
            shown(&one.channel),
            one.auth
        ));
        let steps = one.steps.iter().map(|(word, what)| (word.as_str(), what.as_str()));
        let steps: Vec<_> = steps.chain([(shown_state(one), one.result.as_str())]).collect();
        let width = steps.iter().map(|(word, _)| word.chars().count()).max().unwrap_or_default();
        for (word, what) in steps {
            text.push_str(&format!("  {word:width$}  {what}\n"));
        }
    }
    text
}
