//! Understands the `cargo xtask` commands that a reader copies from a page to the command line.
//! The toolkit is never started for them, because no text of the reader may run on the machine.

use crate::document::attributes;

/// What a command of the toolkit asks for.
#[derive(Debug)]
pub(super) enum ToolkitCommand {
    /// Runs a script on these nodes. An empty list means all nodes.
    Exec { nodes: Vec<String>, script: String },
    /// Does what a button of the picture does.
    Event(lab::Event),
    /// Needs a terminal.
    Other,
}

impl ToolkitCommand {
    /// `None` for the command of any other program.
    pub(super) fn parse(command: &str) -> Option<ToolkitCommand> {
        let (head, script) = command.split_once(" -- ").unwrap_or((command, ""));
        let words = Vec::from_iter(head.split_whitespace());
        Some(match words.strip_prefix(&["cargo", "xtask"])? {
            ["cluster", "exec", nodes] if !script.is_empty() => {
                let nodes = match *nodes {
                    "all" | "--all" => Vec::new(),
                    list => list.split(',').map(str::to_owned).collect(),
                };
                let script = match attributes::split(script).as_deref() {
                    Some([quoted]) => quoted.clone(),
                    _ => script.to_owned(),
                };
                ToolkitCommand::Exec { nodes, script }
            }
            ["cluster", event @ ..] if !event.iter().any(|word| word.starts_with('-')) => {
                let event = Vec::from_iter(event.iter().map(|word| (*word).to_owned()));
                lab::Event::parse(&event).map_or(ToolkitCommand::Other, ToolkitCommand::Event)
            }
            _ => ToolkitCommand::Other,
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn exec_becomes_a_script_for_its_nodes() {
        for (rest, wanted_nodes, wanted_script) in [
            ("h1,h2 -- sed 's/a b/c/' x | wc", "h1 h2", "sed 's/a b/c/' x | wc"),
            ("--all -- 'grep . /tmp/?'", "", "grep . /tmp/?"),
        ] {
            let parsed = ToolkitCommand::parse(&format!("cargo xtask cluster exec {rest}"));
            let Some(ToolkitCommand::Exec { nodes, script }) = parsed else { panic!("{rest}") };
            assert_eq!(nodes.join(" "), wanted_nodes);
            assert_eq!(script, wanted_script);
        }
    }

    #[test]
    fn nothing_reaches_the_machine_or_another_cluster() {
        let parse = |rest| ToolkitCommand::parse(&format!("cargo xtask {rest}"));
        for rest in ["cluster cp h1:/a /b", "cluster kill --name demo h1", "cluster down", "test"] {
            assert!(matches!(parse(rest), Some(ToolkitCommand::Other)), "{rest}");
        }
        assert!(matches!(parse("cluster kill h1"), Some(ToolkitCommand::Event(_))));
        assert!(ToolkitCommand::parse("cargo build").is_none());
    }
}
