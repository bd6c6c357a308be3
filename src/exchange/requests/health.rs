//! Decides which export-related messages degrade the agent's health. The decision depends on the
//! code that starts each message, such as `XC05`. These codes are part of quorate's interface.

use crate::exchange::collector::outcome::UNREADABLE_POLICY;

/// Whether the message degrades the agent's health. The result is usually true if an export could
/// not be applied or published. Some cases are exempt, for example an export that the policy
/// excludes on purpose.
pub fn degrades(message: &str) -> bool {
    let (code, _) = message.split_once(' ').unwrap_or((message, ""));
    match code {
        "XC02" | "XC11" | "XC12" | "XC13" => false,
        // XC14 usually reports an export that is excluded on purpose. But XC14 can also report an
        // unreadable policy. Only that second case degrades the agent's health.
        "XC14" => message.starts_with(UNREADABLE_POLICY),
        _ => ["XC", "XE"].iter().any(|kind| {
            let number = code.strip_prefix(kind);
            number.is_some_and(|n| n.len() == 2 && n.bytes().all(|byte| byte.is_ascii_digit()))
        }),
    }
}

/// Returns the resources whose templates failed, according to `messages`. The error texts could
/// contain secrets, so the result omits them.
pub fn template_failures(messages: &[String]) -> Vec<String> {
    let resource = |message: &String| {
        let (subject, _) = message.strip_prefix("XC05 ")?.split_once(" is rejected by ")?;
        Some(subject.to_owned())
    };
    messages.iter().filter_map(resource).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::exchange::collector::tests::run;
    use crate::exchange::{Address, Content, DEFAULT_CHANNEL, Export, ReasonCode};
    use crate::ident::HostName;
    use crate::spec::{Fields, HostSelector};

    #[test]
    fn template_failures_are_found_in_the_messages_of_the_collector() {
        let graph = "graph: site
collect:
- {rule: r, kind: file, within: /srv/, set: {path: '/srv/{{ labels.role }}'}}
";
        let program = crate::yaml::parse(graph).0.unwrap();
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
        let messages = run(&exports, &program.collect, &me, &program, &[]).messages;
        assert_eq!(messages.len(), 2, "{messages:?}");
        assert_eq!(template_failures(&messages), ["file[a] from web1"], "{messages:?}");
    }

    #[test]
    fn held_or_unpublished_exports_degrade_health() {
        for (message, wanted) in [
            (
                "XC01 file[motd] is left unchanged, because the exports from web1 and web2 differ \
                 in content",
                true,
            ),
            (
                "XC08 rule `r` expects at least 2 exports, but finds 1; it keeps applying the 2 \
                 exports that it collected earlier",
                true,
            ),
            (
                "XC14 this host collects nothing new, because it cannot read the export policy: \
                 no JSON",
                true,
            ),
            (
                "XE05 host name web1 is already used by another agent (ID I), so this agent \
                 publishes no exports. Give one of the agents a different `--hostname`",
                true,
            ),
            (
                "XC02 file[motd] from web1 is ignored, because a local resource has the same name",
                false,
            ),
            (
                "XC14 file[a] from web1 is ignored: the export's `to` list does not include lb1",
                false,
            ),
            (
                "XC13 file[a] from web1 is ignored: it is encrypted for 2 other hosts, but not for \
                this host",
                false,
            ),
            ("would withdraw 2 exports", false),
            ("XCUSE me", false),
            ("", false),
        ] {
            assert_eq!(degrades(message), wanted, "{message}");
        }
    }

    #[test]
    fn reason_codes_and_messages_agree_on_health() {
        let all = [
            ReasonCode::Xc01,
            ReasonCode::Xc02,
            ReasonCode::Xc05,
            ReasonCode::Xc08,
            ReasonCode::Xc11,
            ReasonCode::Xc12,
        ];
        for code in all.into_iter().chain([ReasonCode::Xc14]) {
            assert_eq!(degrades(&format!("{code} file[a]: x")), code.degrades(), "{code}");
        }
    }
}
