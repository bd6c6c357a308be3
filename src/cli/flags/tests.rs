//! Walks all commands, and checks that each spells the shared ideas in the same way.

use clap::{Command, CommandFactory as _};

use super::*;
use crate::cli::Cli;
use crate::cli::tips::SYNONYMS;

/// Flags that look like another spelling of a shared idea, but mean something else.
const OTHER_IDEAS: [&str; 11] = [
    "check --hosts",
    "deploy status --check",
    "cluster history --limit",
    "dev --host",
    "dev --hosts",
    "exec --timeout",
    "explain --hosts",
    "graph --format",
    "retry --all",
    "test --host",
    "test --hosts",
];

/// Each command that the help shows, with the words that lead to it.
fn commands() -> Vec<(String, Command)> {
    let mut found = Vec::new();
    let mut open = vec![(String::new(), Cli::command())];
    while let Some((path, command)) = open.pop() {
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            open.push((format!("{path}{} ", below.get_name()), below.clone()));
        }
        found.push((path, command));
    }
    assert!(found.len() > 80);
    found
}

fn arguments() -> Vec<(String, Arg)> {
    let mut found = Vec::new();
    for (path, command) in commands() {
        let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
        found.extend(shown.map(|arg| (path.clone(), arg.clone())));
    }
    found
}

fn value_name(arg: &Arg) -> &str {
    arg.get_value_names().map_or("", |names| names[0].as_str())
}

fn read(parser: ValueParser, text: &str) -> Option<clap::ArgMatches> {
    let command = Command::new("test").arg(Arg::new("value").value_parser(parser));
    command.try_get_matches_from(["test", text]).ok()
}

#[test]
fn no_command_spells_a_shared_idea_differently() {
    let mut wrong = Vec::new();
    for (path, arg) in arguments() {
        for name in arg.get_long_and_visible_aliases().unwrap_or_default() {
            let flag = format!("--{name}");
            if SYNONYMS.iter().any(|idea| idea.others.contains(&flag.as_str())) {
                wrong.push(format!("{path}{flag}"));
            }
        }
    }
    wrong.retain(|flag| !OTHER_IDEAS.contains(&flag.as_str()));
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn shared_flags_have_the_same_form_everywhere() {
    for (path, arg) in arguments() {
        let is_switch = !arg.get_action().takes_values();
        let is_right = match arg.get_long().unwrap_or_default() {
            "on" if path == "collect explain " => value_name(&arg) == "HOST",
            "on" => {
                arg.get_num_args() == Some(1.into())
                    && arg.get_help().unwrap().to_string().ends_with(SELECTORS)
            }
            "yes" => is_switch && arg.get_short() == Some('y'),
            "json" | "dry-run" => is_switch && arg.get_short().is_none(),
            "wait" | "timeout" | "pause" | "since" | "ttl" => value_name(&arg) == "DURATION",
            "seeds" | "cert-file" if path != "run " => arg.get_help_heading() == Some(CONNECTION),
            _ => true,
        };
        assert!(is_right, "{path}{}", arg.get_id());
    }
}

#[test]
fn every_duration_takes_a_unit_and_a_bare_number() {
    for (path, arg) in arguments() {
        let place = format!("{path}{}", arg.get_id());
        let other_names = ["SECONDS", "MS", "MINUTES", "HOURS", "DAYS", "TIME"];
        assert!(!other_names.contains(&value_name(&arg)), "{place}");
        if value_name(&arg) != "DURATION" {
            continue;
        }

        let takes = |text| read(arg.get_value_parser().clone(), text).is_some();
        assert!((takes("5m") && takes("300")) || (takes("2d") && takes("172800")), "{place}");
        for default in arg.get_default_values() {
            assert!(duration::parse(default.to_str().unwrap()).is_ok(), "{place}");
        }
    }
}

#[test]
fn seconds_are_rounded_up_and_kept_in_range() {
    let parsed = |text| read(seconds(1..=3600), text)?.remove_one::<Duration>("value");
    for (text, wanted) in [("90", 90), ("5m", 300), ("5min", 300), ("200ms", 1)] {
        assert_eq!(parsed(text), Some(Duration::from_secs(wanted)), "{text}");
    }
    for text in ["0", "61m", "soon"] {
        assert_eq!(parsed(text), None, "{text}");
    }
    assert_eq!(parse_seconds(&u64::MAX.to_string()), Ok(u32::MAX));
    assert_eq!([parse_millis("200"), parse_millis("2s")], [Ok(200), Ok(2_000)]);
}
