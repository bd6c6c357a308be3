//! The codes that start the messages about exports. The help of `collect` and `exports` lists
//! them, and the book's page on messages is generated from them.

/// What a code means, and what the user can do about it.
pub(super) struct MessageCode {
    pub(super) code: &'static str,
    pub(super) meaning: &'static str,
    pub(super) remedy: &'static str,
}

/// The codes of a collecting host.
pub(super) const COLLECTING: &[MessageCode] = &[
    MessageCode {
        code: "XC01",
        meaning: "Several hosts export the same name with different values.",
        remedy: "Choose one of them with the rule's `conflict`, or give each its own name with \
                 `as`.",
    },
    MessageCode {
        code: "XC02",
        meaning: "A local resource has the same name as the export, and takes precedence.",
        remedy: "To keep both, rename the local resource, or rename the collected one with `as`.",
    },
    MessageCode {
        code: "XC03",
        meaning: "Two resources would manage the same path. Only resources that manage a part \
                  of a file, such as `line` and `setting`, can share it, and no two of them may \
                  manage the same part.",
        remedy: "Give the collected resource another path with `set:`, or remove one of the two.",
    },
    MessageCode {
        code: "XC04",
        meaning: "The path is outside the rule's directory, or an exported value is not a valid \
                  file name because it is empty, is `.` or `..`, or contains a slash.",
        remedy: "Correct the export, or change `within`. If the message names a symbolic link, \
                 remove the link.",
    },
    MessageCode {
        code: "XC05",
        meaning: "A template of the rule has failed, for example because a variable is undefined.",
        remedy: "Correct the template in `as`, `set:` or `gather`.",
    },
    MessageCode {
        code: "XC06",
        meaning: "The exported resource could harm this host.",
        remedy: "If you trust the exporting host, add the permission that the message names to the \
                 rule's `allow`.",
    },
    MessageCode {
        code: "XC07",
        meaning: "The name or a field of the resource is not valid.",
        remedy: "Correct the export, or override the field with `set:`.",
    },
    MessageCode {
        code: "XC08",
        meaning: "The number of exports is outside the range in `expect`, or has fallen by more \
                  than `max_drop`, so the rule keeps its earlier exports.",
        remedy: "Check `quorate exports list`. If the number is right, change `expect`. To go on \
                 with fewer exports, you can also run `quorate collect accept RULE`.",
    },
    MessageCode {
        code: "XC09",
        meaning: "The rule would create a dependency cycle or too many dependencies, or it refers \
                  to an unknown resource or rule.",
        remedy: "Correct `after`, `before` or `notify`.",
    },
    MessageCode {
        code: "XC10",
        meaning: "The rule is not valid.",
        remedy: "Correct the line that `quorate check` shows.",
    },
    MessageCode {
        code: "XC11",
        meaning: "An earlier rule already collects every export that this rule selects. This code \
                  also appears if two rules in mgmt's syntax give different directories in \
                  `pattern` for one kind.",
        remedy: "Reorder the rules, or narrow the earlier one with `where`. Use only one `pattern` \
                 for each kind.",
    },
    MessageCode {
        code: "XC12",
        meaning: "This version of quorate does not know the kind or the format of the export, or a \
                  large export is still downloading.",
        remedy: "Upgrade quorate on this host, or wait for the download.",
    },
    MessageCode {
        code: "XC13",
        meaning: "This host cannot decrypt the sealed export.",
        remedy: "Add this host to `export.to`. If this host has a new key, the exporting host must \
                 be online to encrypt the export again. To continue without the export, run \
                 `quorate collect accept RULE`.",
    },
    MessageCode {
        code: "XC14",
        meaning: "This host may not collect the export, because `export.to` does not list it, the \
                  export policy denies the export, or the exporting host was removed. If this host \
                  cannot read the policy, it keeps what it has collected, but collects nothing \
                  new.",
        remedy: "Change `to` or the policy, or let the host back in with `quorate host \
                 decommission HOST --undo`. If the policy is unreadable, run `quorate exports \
                 policy set FILE` again.",
    },
];

/// The codes of an exporting host.
pub(super) const PUBLISHING: &[MessageCode] = &[
    MessageCode {
        code: "XE01",
        meaning: "The export has an invalid name, channel or label, or a template in `export` has \
                  failed.",
        remedy: "Correct the name, `as`, `channel`, `labels` or `set:`.",
    },
    MessageCode {
        code: "XE02",
        meaning: "The export is too large. The host still publishes its other exports.",
        remedy: "Split the export, or publish fewer fields with `only`.",
    },
    MessageCode {
        code: "XE03",
        meaning: "The export policy does not allow the export or its channel, and the host \
                  publishes only its other exports. Or this host was removed, or the store has \
                  rejected the write, for example because it is full.",
        remedy: "Change the policy, or let the host back in with `quorate host decommission HOST \
                 --undo`. The agent retries a rejected write by itself.",
    },
    MessageCode {
        code: "XE04",
        meaning: "The host exports the same name twice.",
        remedy: "Remove one of the exports, or rename it with `as`.",
    },
    MessageCode {
        code: "XE05",
        meaning: "Another agent uses the same host name, so this agent publishes nothing. It \
                  starts publishing within a minute after the other agent stops.",
        remedy: "Rename one host with `quorate run --hostname NAME`. On a cloned machine, first \
                 run `quorate state reset --new-identity`. With TLS, the clone then needs a new \
                 join token.",
    },
    MessageCode {
        code: "XE06",
        meaning: "The host cannot encrypt the fields in `seal`, so it does not publish the new \
                  version of the export. If only some recipients have no key, the others get it.",
        remedy: "Use a group or exact host names in `to`, and give each sealed field a value. If \
                 `quorate host list` shows no key for a recipient, start that host's agent.",
    },
];

/// The section of a help page that explains these codes.
pub(super) fn help(codes: &[MessageCode]) -> String {
    let mut text = "Codes in messages about exports:\n".to_owned();
    for MessageCode { code, meaning, remedy } in codes {
        text += &format!("  {code}\n      {meaning} {remedy}\n");
    }
    text
}
