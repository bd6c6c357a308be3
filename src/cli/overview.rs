//! `quorate -h`: the commands, grouped by task.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Write a site", &["new", "check", "explain", "test", "graph", "schema"]),
    ("Apply it", &["run", "apply", "deploy"]),
    ("Set up servers", &["host", "init", "join", "login", "cluster"]),
    ("See what happens", &["status", "events", "copy", "collect", "exports"]),
    ("Intervene", &["exec", "retry", "undo", "pause", "resume", "lock", "state"]),
    ("Other", &["completions"]),
];

pub(super) fn text(program: &Command) -> String {
    let mut text = "Usage: quorate <COMMAND>\n".to_owned();
    for (task, names) in GROUPS {
        text += &format!("\n{task}:\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            text += &format!(
                "  {:12} {}\n",
                command.get_name(),
                command.get_about().unwrap_or_default()
            );
        }
    }
    text + "\n`quorate --help` and `quorate COMMAND --help` add examples and exit codes.\n"
}
