//! Notices a typed flag that another one overrules.
//!
//! `--hostname` only chooses among the agents of this machine, but it looks as if it chose the
//! hosts of a command. Variables are never judged, because a profile sets them for all commands.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use super::flags::CONNECTION;
use quorate_agent::installation;
use quorate_base::ident::shown;

/// A message about a flag that has no effect.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Overruled {
    /// The command would reach other hosts than the one that the user has named.
    Refusal(String),
    Warning(String),
}

/// Checks a parsed command line.
pub(super) fn find(mut command: &Command, mut matches: &ArgMatches) -> Option<Overruled> {
    let mut path = Vec::new();
    while let Some((name, below)) = matches.subcommand() {
        path.push(name);
        command = command.find_subcommand(name)?;
        matches = below;
    }

    let argument = |id: &str| command.get_arguments().find(|arg| arg.get_id() == id);
    let is_typed = |id: &str| {
        argument(id).is_some() && matches.value_source(id) == Some(ValueSource::CommandLine)
    };
    if argument("hostname")?.get_help_heading() != Some(CONNECTION) {
        return None;
    }

    let cluster_flag = ["seeds", "cluster"].into_iter().find(|id| is_typed(id));
    if !is_typed("hostname") {
        let flag = cluster_flag.filter(|_| is_typed("prefix"))?;
        return Some(Overruled::Warning(format!("--prefix has no effect together with --{flag}")));
    }

    let name = matches.get_one::<String>("hostname")?;
    let circumstance = match cluster_flag {
        Some(flag) => format!("--{flag}"),
        None => {
            let owner = installation::identity(matches.get_one::<PathBuf>("prefix")?)?.hostname;
            if owner == *name {
                return None;
            }
            format!("the state directory of {}", shown(&owner))
        }
    };
    let name = shown(name);
    let problem = format!(
        "--hostname only chooses among the agents of this machine, and has no effect together \
         with {circumstance}"
    );

    let next = match path[..] {
        _ if argument("on").is_some() && !is_typed("on") && !is_typed("servers") => {
            format!("to select that host, write `--on {name}`")
        }
        ["cluster", "leave"] if !is_typed("host") => format!("write `cluster leave {name}`"),
        ["exports", "purge"] if !is_typed("from") => format!("write `--from {name}`"),
        ["deploy", "rollback"] | ["cluster", "roll"] => {
            "this command has no --on and acts on all hosts, so leave the flag out".to_owned()
        }
        [.., "reset" | "rejoin" | "recover" | "restore" | "accept"] => {
            format!("pass the state directory of {name} with --prefix")
        }
        _ => return Some(Overruled::Warning(problem)),
    };
    Some(Overruled::Refusal(format!("{problem}; {next}")))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn judge(line: &str) -> Option<Overruled> {
        let mut program = crate::cli::Cli::command();
        let words = ["quorate"].into_iter().chain(line.split(' '));
        let matches = program.try_get_matches_from_mut(words).unwrap();
        find(&program, &matches)
    }

    #[test]
    fn hostname_that_would_be_ignored_is_refused() {
        for command in ["deploy", "plan", "deploy rollback", "cluster roll", "cluster leave"] {
            for flag in ["--seeds http://h1", "--cluster shop"] {
                let found = judge(&format!("{command} {flag} --hostname h2"));
                assert!(matches!(found, Some(Overruled::Refusal(_))), "{command}: {found:?}");
            }
        }
    }

    #[test]
    fn hostname_that_changes_no_selection_is_accepted() {
        for command in ["host list", "deploy --on h2", "cluster leave h3"] {
            let found = judge(&format!("{command} --cluster shop --hostname h2"));
            assert!(matches!(found, Some(Overruled::Warning(_))), "{command}: {found:?}");
        }
        assert_eq!(judge("deploy --hostname h2"), None);
        assert_eq!(judge("run --seeds http://h1 --hostname h2 empty"), None);
    }
}
