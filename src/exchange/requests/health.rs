//! Decides which export-related messages degrade the agent's health. The decision depends on the
//! code that starts each message, such as `XC05`. These codes are part of quorate's interface.

/// Whether the message degrades the agent's health. The result is usually true if an export could
/// not be applied or published. Some cases are exempt, for example an export that the policy
/// excludes on purpose.
pub fn degrades(message: &str) -> bool {
    let (code, text) = message.split_once(' ').unwrap_or((message, ""));
    match code {
        "XC02" | "XC11" | "XC12" | "XC13" => false,
        // XC14 usually reports an export that is excluded on purpose. But XC14 can also report an
        // unreadable policy. Only that second case degrades the agent's health.
        "XC14" => text.starts_with("exports:"),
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
        let (subject, _) = message.strip_prefix("XC05 ")?.split_once(": ")?;
        Some(subject.to_owned())
    };
    messages.iter().filter_map(resource).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::ReasonCode;

    #[test]
    fn held_or_unpublished_exports_degrade_health() {
        for (message, wanted) in [
            ("XC01 file[motd]: web1, web2 differ in content; no change applied", true),
            (
                "XC08 rule `r`: found 1 export, expected at least 2; keeping the previous set of 2",
                true,
            ),
            (
                "XC14 exports: cannot read the export policy (no JSON); nothing new is collected",
                true,
            ),
            (
                "XE05 host name web1 is already used by instance I; this agent publishes no \
                 exports",
                true,
            ),
            ("XC02 file[motd]: the local resource overrides the export from web1", false),
            ("XC14 file[a] from web1: not for lb1; ignored", false),
            ("XC13 file[a] from web1: sealed for others; ignored", false),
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
