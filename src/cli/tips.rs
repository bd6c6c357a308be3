//! Names the fix for an unknown flag or command. clap only looks for a similar spelling, so it
//! would answer `deploy --host` with `--hostname`, which selects no host.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// A flag of quorate, and what other tools call it.
pub(super) struct Idea {
    flag: &'static str,
    pub(super) others: &'static [&'static str],
    tip: &'static str,
    /// What to say about a command that lacks the flag.
    if_absent: &'static str,
}

const ON_TIP: &str = "to select hosts, use --on, as in `--on web1,web2`, `--on group:web`, \
                      `--on role=web` or `--on all`";

pub(super) const SYNONYMS: [Idea; 7] = [
    Idea {
        flag: "on",
        others: &[
            "--host",
            "--hosts",
            "--node",
            "--nodes",
            "--limit",
            "-l",
            "--target",
            "--targets",
            "--only",
            "--group",
            "--all",
        ],
        tip: ON_TIP,
        if_absent: "has no flag that selects hosts",
    },
    Idea {
        flag: "dry-run",
        others: &["--noop", "--check", "-C", "-n", "--plan", "--preview", "--simulate"],
        tip: "to only show what would change, use --dry-run",
        if_absent: "has no separate preview",
    },
    Idea {
        flag: "yes",
        others: &["--assume-yes", "--auto-approve", "--no-confirm"],
        tip: "to go on without a question, use --yes",
        if_absent: "asks no question, so leave the flag out",
    },
    Idea {
        flag: "json",
        others: &["--format", "-o"],
        tip: "for output that a program can read, use --json",
        if_absent: "has only one format",
    },
    Idea {
        flag: "wait",
        others: &["--timeout"],
        tip: "to set how long the command waits, use --wait, as in `--wait 5m`",
        if_absent: "has no time limit to set",
    },
    Idea {
        flag: "ttl",
        others: &["--days", "--expires"],
        tip: "to set how long it is valid, use --ttl, as in `--ttl 2d`",
        if_absent: "creates nothing that expires",
    },
    Idea {
        flag: "steps",
        others: &["--canary", "--batch"],
        tip: "to deploy to a few hosts at a time, use --steps, as in `--steps 1,10%,all`",
        if_absent: "has no steps",
    },
];

/// Commands, and the words that users try for them.
const COMMANDS: [(&str, &[&str]); 11] = [
    ("plan", &["diff", "preview", "dry-run", "noop"]),
    ("check", &["validate", "lint", "verify"]),
    ("deploy", &["push", "up"]),
    ("deploy rollback", &["rollback", "revert"]),
    ("deploy list", &["history", "deploys"]),
    ("events", &["log", "logs"]),
    ("host list", &["hosts", "nodes", "inventory", "list", "ls"]),
    ("host reboot", &["reboot"]),
    ("host upgrade", &["upgrade"]),
    ("resume", &["unpause"]),
    ("--version", &["version"]),
];

/// Replaces clap's suggestions, if there is a better one.
pub(super) fn add(program: &Command, args: &[OsString], mut refusal: Error) -> Error {
    if refusal.kind() == ErrorKind::MissingRequiredArgument
        && let Some(ContextValue::Strings(missing)) = refusal.get(ContextKind::InvalidArg)
        && missing.iter().any(|name| name.ends_with("<DURATION>"))
    {
        let tip = "add a duration, such as `30m` or `2h`";
        refusal.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        return refusal;
    }

    let unknown = match refusal.kind() {
        ErrorKind::UnknownArgument => refusal.get(ContextKind::InvalidArg),
        // A second word after `deploy` counts as a subcommand that conflicts with the first.
        ErrorKind::InvalidSubcommand | ErrorKind::ArgumentConflict => {
            refusal.get(ContextKind::InvalidSubcommand)
        }
        _ => None,
    };
    let Some(ContextValue::String(word)) = unknown else { return refusal };

    let mut command = program;
    let mut path = Vec::new();
    for arg in args.iter().skip(1).take_while(|arg| *arg != word.as_str()) {
        if let Some(below) = command.find_subcommand(arg) {
            path.push(below.get_name());
            command = below;
        }
    }

    let has_suggestion = refusal.get(ContextKind::SuggestedArg).is_some();
    let Some(tip) = tip(command, &path, word, has_suggestion) else { return refusal };
    // The usage line also shows the option that clap has suggested.
    refusal.remove(ContextKind::Usage);
    refusal.remove(ContextKind::SuggestedArg);
    refusal.remove(ContextKind::SuggestedSubcommand);
    refusal.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    refusal
}

fn tip(command: &Command, path: &[&str], word: &str, has_suggestion: bool) -> Option<String> {
    if path.is_empty() {
        let (meant, _) = COMMANDS.iter().find(|(_, others)| others.contains(&word))?;
        return Some(format!("use `quorate {meant}`"));
    }
    if let Some(tip) = tip_of_one_command(path, word) {
        return Some(tip.to_owned());
    }

    let has = |flag| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
    if command.find_subcommand(word).is_some() {
        return Some(format!("put the flags after `{word}`"));
    }
    if !word.starts_with('-') {
        return has("on").then(|| ON_TIP.to_owned());
    }

    let name = path.join(" ");
    let help = format!("`quorate {name} --help` lists its flags");
    let is_meant =
        |idea: &&Idea| idea.others.contains(&word) || word.strip_prefix("--") == Some(idea.flag);
    match SYNONYMS.iter().find(is_meant) {
        Some(idea) if has(idea.flag) => Some(idea.tip.to_owned()),
        // These commands take a host's name, or a file with hosts, under a similar flag.
        Some(_) if has_suggestion && !has("cluster") => None,
        Some(idea) => Some(format!("`{name}` {}; {help}", idea.if_absent)),
        None if has_suggestion => None,
        None => Some(help),
    }
}

fn tip_of_one_command(path: &[&str], word: &str) -> Option<&'static str> {
    Some(match (path, word) {
        (["run", ..], "--once" | "--onetime") => {
            "to apply a site once, use `quorate apply --local`"
        }
        (["run"], "site") => "name the site's directory or file, as in `quorate run yaml PATH`",
        (["apply"], "--on" | "--host" | "--limit") => {
            "name a server as ssh://HOST; for the hosts of a cluster, use `quorate deploy --on`"
        }
        (["check" | "plan" | "apply" | "deploy"], "-e" | "--extra-vars" | "--var" | "--set") => {
            "variables come only from the site; set this one under `vars` in site.yaml"
        }
        (["deploy"], "--local") => "to change only this machine, use `quorate apply --local`",
        (["deploy"], "--diff") => "to see the changed lines, use `quorate plan --diff`",
        (["deploy"], "--serial") => "use --steps, as in `--steps 1,10%,all`",
        (["plan"], "--local") => "for this machine, use `quorate apply --local --dry-run`",
        (["status"], "--follow" | "-f") => "use --watch",
        (["events"], "--watch" | "-w") => "use --follow",
        (["exec"], "--cancel") => "use `quorate cancel JOB`",
        (["exec"], _) if !word.starts_with('-') => {
            "put `--` before the command, as in `quorate exec --on all -- uptime`"
        }
        (["undo"], _) if word.parse::<u64>().is_ok() => {
            "to return to an earlier deploy, use `quorate deploy rollback`"
        }
        (["init"], _) if !word.starts_with('-') => {
            "`init` installs a service; to write a site, use `quorate new DIRECTORY`"
        }
        (["host" | "cluster", "remove" | "leave" | "label"], "--on" | "--host") => {
            "write the name of the host without a flag"
        }
        (["plan" | "check"], "--dry-run") => "this command changes nothing, so leave the flag out",
        (["cluster", "snapshot", "save"], _) if !word.starts_with('-') => {
            "to get a snapshot as a file, use `quorate cluster snapshot fetch ssh://HOST FILE`"
        }
        (["host"], "rm" | "delete") => "use `quorate host remove`",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, arguments};

    #[test]
    fn words_of_other_tools_get_the_right_tip() {
        for (line, tip) in [
            ("quorate run yaml f --check", "use --dry-run"),
            ("quorate run --once yaml f", "use `quorate apply --local`"),
            ("quorate run site", "`quorate run yaml PATH`"),
            ("quorate deploy --host h2", "use --on"),
            ("quorate deploy site/ --limit=h2", "use --on"),
            ("quorate deploy rollback --host h2", "has no flag that selects hosts"),
            ("quorate deploy --timeout 5m", "use --wait"),
            ("quorate deploy rollback --plan", "use --dry-run"),
            ("quorate cluster roll --timeout 5m", "use --wait"),
            ("quorate cluster auth issue ci --days 7", "use --ttl"),
            ("quorate deploy . h2", "use --on"),
            ("quorate plan -e release=2", "under `vars`"),
            ("quorate pause --drain", "such as `30m`"),
            ("quorate resume h2", "use --on"),
            ("quorate exec --on h2 uptime", "put `--` before"),
            ("quorate cluster snapshot save a.db", "snapshot fetch"),
            ("quorate rollback", "use `quorate deploy rollback`"),
        ] {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let said = arguments::parse::<Cli>(&args).err().expect(line).to_string();
            assert!(said.contains(tip) && said.matches("tip:").count() == 1, "{said}");
            assert!(!said.contains("--hostname"), "{said}");
        }
    }
}
