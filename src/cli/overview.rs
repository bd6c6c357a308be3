//! The help of the program itself: the commands, grouped by task.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Every day", &["check", "plan", "apply", "deploy", "status"]),
    ("Write a site", &["new", "dev", "explain", "test", "graph", "schema"]),
    ("Set up servers", &["host", "init", "join", "login", "cluster", "run"]),
    ("See what happens", &["view", "events", "copy", "collect", "exports"]),
    ("Intervene", &["exec", "cancel", "retry", "undo", "pause", "resume", "lock", "state"]),
    ("Other", &["completions"]),
];

/// The text of `quorate -h`.
pub(super) fn text(program: &Command) -> String {
    format!(
        "Usage: quorate <COMMAND>    (--help adds examples and exit codes)\n{}",
        groups(program)
    )
}

/// Gives `quorate --help` the same groups. clap itself can list commands only under one heading.
pub(super) fn with_groups(program: Command) -> Command {
    let template =
        ["{about}\n\nUsage: {usage}\n", &groups(&program), "\nOptions:\n{options}{after-help}"]
            .concat();
    program.help_template(template)
}

fn groups(program: &Command) -> String {
    let mut text = String::new();
    for (task, names) in GROUPS {
        text += &format!("\n{task}:\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let summary = command.get_about().unwrap_or_default();
            text += &format!("  {:12} {summary}\n", command.get_name());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let program = crate::cli::Cli::command();
        let text = groups(&program);
        for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            assert_eq!(text.matches(&format!("\n  {name} ")).count(), 1, "{name}");
        }
    }
}
