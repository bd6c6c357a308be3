//! The collector's messages, and how they affect the agent's health.

use super::Problems;
use super::outcome::{GatherFailure, HeldExport, ReasonCode};
use quorate_protocol::verdict::{HostProblem, ProblemKind};

/// A message for the user about a rule or an export.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Message {
    /// The complete text, which starts with the code. It is the first field, so that messages are
    /// sorted by it.
    text: String,
    kind: ProblemKind,
    /// See [`HeldExport::template_failure`].
    template_failure: Option<String>,
    gather_failure: Option<Box<GatherFailure>>,
}

fn kind_of(code: ReasonCode) -> ProblemKind {
    match code {
        ReasonCode::Xc08 => ProblemKind::ExpectationMissed,
        _ if code.degrades() => ProblemKind::ExportRejected,
        _ => ProblemKind::ExportWarning,
    }
}

impl Message {
    /// Creates a message that consists of `code` and `text`.
    pub(super) fn new(code: ReasonCode, text: &str) -> Self {
        Message {
            text: format!("{code} {text}"),
            kind: kind_of(code),
            template_failure: None,
            gather_failure: None,
        }
    }

    /// Like [`Message::new`], but the message degrades the health whatever its code is.
    pub(super) fn failure(code: ReasonCode, text: &str) -> Self {
        Message { kind: ProblemKind::ExportRejected, ..Message::new(code, text) }
    }

    /// Reports that this host cannot read the export policy. Other messages with this code report
    /// an export that is excluded on purpose, but this one degrades the health.
    pub(super) fn unreadable_policy(why: &str) -> Self {
        let text = format!(
            "this host collects nothing new, because it cannot read the export policy: {why}"
        );
        Message::failure(ReasonCode::Xc14, &text)
    }

    /// Reports a template of a rule whose result may not be meant.
    pub(super) fn template_warning(rule: &super::rule::CompiledRule) -> Option<Self> {
        let text = format!("in a template of the rule {}, {}", rule.declared.id, rule.warning()?);
        Some(Message { kind: ProblemKind::ExportWarning, ..Message::new(ReasonCode::Xc05, &text) })
    }

    /// Reports an export that is not applied.
    pub(super) fn for_held_export(held: &HeldExport) -> Self {
        Message {
            text: held.message.clone(),
            kind: kind_of(held.code),
            template_failure: held.template_failure.clone(),
            gather_failure: held.gather_failure.clone(),
        }
    }
}

/// The command that ends the hold of a rule, in backticks.
pub(super) fn accept_command(rule: &str) -> String {
    // A rule without a name is called `collect[0]`, which a shell would take for a pattern.
    format!("`quorate collect accept {}`", shlex::try_quote(rule).unwrap_or(rule.into()))
}

/// Returns the texts of the messages, and the problems that they report.
pub(super) fn into_texts_and_problems(messages: Vec<Message>) -> (Vec<String>, Problems) {
    let mut texts = Vec::with_capacity(messages.len());
    let mut problems = Problems::default();
    for Message { text, kind, template_failure, gather_failure } in messages {
        problems.gather_failures.extend(gather_failure.map(|failure| *failure));
        problems.add(match template_failure {
            Some(resource) => HostProblem::new(ProblemKind::TemplateFailed, &text).of(resource),
            None => HostProblem::new(kind, &text),
        });
        texts.push(text);
    }
    (texts, problems)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::exports::collector::tests::run;
    use crate::exports::{Address, Content, DEFAULT_CHANNEL, Export};
    use quorate_base::ident::HostName;
    use quorate_base::spec::{Fields, HostSelector};

    #[test]
    fn collection_names_the_exports_whose_templates_failed() {
        let graph = "graph: site
collect:
- {rule: r, kind: file, within: /srv/, set: {path: '/srv/{{ labels.role }}'}}
";
        let program = quorate_site::yaml::parse(graph).0.unwrap();
        let export = |name: &str, content| {
            let address = Address {
                channel: DEFAULT_CHANNEL.to_owned(),
                kind: "file".to_owned(),
                from: HostName::parse("web1").unwrap(),
                name: name.to_owned(),
            };
            let (labels, to) = (BTreeMap::new(), HostSelector::everybody());
            Arc::new(Export { address, content, revision: 1, labels, to })
        };
        let exports = [
            export("a", Content::Fields(Fields::new())),
            export("b", Content::Broken("torn".to_owned())),
        ];
        let me = HostName::parse("lb1").unwrap();
        let found = run(&exports, &program.collect, &me, &program, &[]);
        assert_eq!(found.problems.count, 2, "{found:?}");
        assert_eq!(found.problems.template_failures, ["file[a] from web1"]);
    }

    #[test]
    fn only_unexpectedly_missing_exports_degrade_health() {
        for (message, count) in [
            (Message::new(ReasonCode::Xc01, "conflict"), 1),
            (Message::new(ReasonCode::Xc08, "too few exports"), 1),
            (Message::new(ReasonCode::Xc10, "invalid rule"), 1),
            (Message::unreadable_policy("no JSON"), 1),
            (Message::new(ReasonCode::Xc02, "local resource"), 0),
            (Message::new(ReasonCode::Xc11, "different patterns"), 0),
            (Message::new(ReasonCode::Xc12, "unknown kind"), 0),
            (Message::new(ReasonCode::Xc13, "encrypted for other hosts"), 0),
            (Message::new(ReasonCode::Xc14, "excluded"), 0),
        ] {
            let (texts, problems) = into_texts_and_problems(vec![message]);
            assert_eq!(problems.count, count, "{texts:?}");
        }
    }
}
