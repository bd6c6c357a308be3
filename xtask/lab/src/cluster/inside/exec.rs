//! `cluster exec`: runs a command in one node or in several, and prints each node's output. If some
//! nodes cannot run the command, the output of the others is still printed.

use std::process::ExitCode;

use futures_util::future::join_all;
use serde_json::json;

use super::command::Output;
use super::{command, input};
use crate::cluster::args::{Exec, Global};
use crate::cluster::find;
use crate::cluster::plan::names;
use crate::engine::{Engine, State};
use crate::interrupt::Stop;
use crate::paths::Exit;

/// Runs the command. An interrupt also ends the processes that the command started.
///
/// # Errors
/// Fails if any node cannot run the command, or if the command times out on any node. The output of
/// the other nodes is printed before the error.
pub(crate) async fn exec(
    engine: &Engine,
    global: &Global,
    exec: Exec,
    stop: &Stop,
) -> anyhow::Result<ExitCode> {
    let named: Vec<String> = exec.node.into_iter().collect();
    let nodes = find::nodes(engine, &global.name, &named).await?;
    let input = if exec.stdin { Some(stop.race(input::read()).await?) } else { None };
    let lacks_terminal = !exec.stdin && is_interactive_shell(&exec.command);
    stop.hold();
    let words = match &exec.workdir {
        Some(directory) => in_directory(directory, exec.command),
        None => exec.command,
    };
    let outputs =
        join_all(nodes.iter().map(|(_, node)| {
            command::typed(engine, &node.id, &words, input.as_deref(), exec.timeout)
        }));
    let outputs = match stop.race(async { Ok(outputs.await) }).await {
        Ok(outputs) => outputs,
        Err(interrupted) => {
            // Kill the command in each node. Ignore errors: a stopped node has no processes to
            // kill.
            drop(join_all(nodes.iter().map(|(_, node)| command::end(engine, &node.id))).await);
            return Err(interrupted);
        }
    };
    stop.release();
    let (mut done, mut lost) = (Vec::new(), Vec::new());
    for ((node, container), output) in nodes.iter().zip(outputs) {
        match output {
            Ok(output) => done.push((node.as_str(), output)),
            Err(failure) => {
                let why = obstacle(&global.name, node, container.state);
                let why = why.unwrap_or_else(|| failure.to_string());
                lost.push(format!("{node} cannot run the command: {why}"));
            }
        }
    }
    print(global, &done, nodes.len() > 1);
    if !exec.stdin && input::is_waiting(std::io::stdin()) {
        eprintln!("warning: standard input was ignored; to pass it to the command, add --stdin");
    } else if lacks_terminal && let Some((node, _)) = done.first() {
        eprintln!(
            "note: `exec` has no terminal, so the shell exited immediately; to open one, run \
             `cargo xtask cluster{} shell {node}`",
            names::flag(&global.name)
        );
    }
    if !lost.is_empty() {
        let code = if done.is_empty() { Exit::FAILED } else { Exit::PARTIAL };
        return Err(Exit::error(code, lost.join("; ")));
    }
    let late: Vec<&str> = done.iter().filter(|(_, o)| o.timed_out).map(|(node, _)| *node).collect();
    if !late.is_empty() {
        let text = format!("timed out after {} s", exec.timeout.as_secs_f64());
        let text = if done.len() > 1 { format!("{} {text}", late.join(", ")) } else { text };
        return Err(Exit::error(Exit::TIMED_OUT, text));
    }
    let codes: Vec<i64> = done.iter().map(|(_, output)| output.exit).collect();
    Ok(ExitCode::from(code(&codes)))
}

/// Whether the command is a shell that has nothing to run, and so would wait for typed commands.
fn is_interactive_shell(command: &[String]) -> bool {
    let mut words = command.iter().flat_map(|argument| argument.split_whitespace());
    let program = words.next().and_then(|path| path.rsplit('/').next());
    matches!(program, Some("sh" | "ash" | "bash" | "dash"))
        && words.all(|flag| ["-i", "-l", "-il", "-li", "--login"].contains(&flag))
}

/// Makes a command start in another directory. A single word is a line for the shell.
fn in_directory(directory: &str, command: Vec<String>) -> Vec<String> {
    let mut words = vec!["sh", "-c", "cd -- \"$0\" && exec \"$@\"", directory];
    if command.len() == 1 {
        words.extend(["sh", "-c"]);
    }
    words.into_iter().map(str::to_owned).chain(command).collect()
}

/// Says why a node in this state cannot run a command, and how to change that.
fn obstacle(cluster: &str, node: &str, state: State) -> Option<String> {
    let (condition, verb) = match state {
        State::Exited | State::Created => ("not running", "start"),
        State::Paused => ("paused", "unpause"),
        State::Running | State::Other => return None,
    };
    Some(format!(
        "it is {condition}; run `cargo xtask cluster{} {verb} {node}`",
        names::flag(cluster)
    ))
}

fn print(global: &Global, done: &[(&str, Output)], several: bool) {
    if global.json {
        let node = |(node, output): &(&str, Output)| {
            json!({"node": node, "exit": output.exit, "lines": output.lines,
                   "timed_out": output.timed_out})
        };
        let nodes: Vec<_> = done.iter().map(node).collect();
        println!("{}", json!({"schema": 1, "cluster": global.name, "nodes": nodes}));
        return;
    }
    let indent = if several { "  " } else { "" };
    for (node, output) in done {
        if several {
            println!("{node} (exit {})", output.exit);
        }
        output.lines.iter().for_each(|line| println!("{indent}{line}"));
    }
}

/// The exit code of `cluster exec`. With one node, it is the command's own exit code. With several
/// nodes, it is 0 if the command succeeded everywhere, [`Exit::FAILED`] if it failed everywhere,
/// and [`Exit::PARTIAL`] otherwise.
fn code(codes: &[i64]) -> u8 {
    let failed = codes.iter().filter(|code| **code != 0).count();
    match codes {
        _ if failed == 0 => 0,
        [code] => u8::try_from(*code).unwrap_or(Exit::FAILED),
        _ if failed == codes.len() => Exit::FAILED,
        _ => Exit::PARTIAL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_and_program_run_in_the_given_directory() {
        let folder = tempfile::Builder::new().prefix("a $b").tempdir().unwrap();
        std::fs::write(folder.path().join("file"), "here").unwrap();
        for command in [vec!["true && cat f*"], vec!["cat", "file"]] {
            let command = command.into_iter().map(str::to_owned).collect();
            let words = in_directory(folder.path().to_str().unwrap(), command);
            let output = std::process::Command::new(&words[0]).args(&words[1..]).output().unwrap();
            assert_eq!(output.stdout, b"here");
        }
    }

    #[test]
    fn only_a_shell_without_a_script_needs_a_terminal() {
        for (command, wanted) in [
            (&["sh"][..], true),
            (&["/bin/bash", "-l"], true),
            (&["sh -i"], true),
            (&["sh", "-c", "true"], false),
            (&["sh script"], false),
            (&["ls"], false),
        ] {
            let words = Vec::from_iter(command.iter().map(|word| (*word).to_owned()));
            assert_eq!(is_interactive_shell(&words), wanted, "{command:?}");
        }
    }

    #[test]
    fn exit_code_depends_on_the_number_of_nodes() {
        for (codes, wanted) in [
            (&[0][..], 0),
            (&[7], 7),
            (&[300], Exit::FAILED),
            (&[0, 0], 0),
            (&[7, 9], Exit::FAILED),
            (&[0, 7], Exit::PARTIAL),
        ] {
            assert_eq!(code(codes), wanted, "{codes:?}");
        }
    }
}
