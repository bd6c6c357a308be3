//! Warns about `QUORATE_…` variables that set nothing. Unlike a misspelt flag, a misspelt variable
//! would go unnoticed: without its seeds, for example, a host creates a cluster of its own.

use clap::{Command, CommandFactory};

use quorate_agent::graph_file::handover;
use quorate_agent::own_service::{check, fallback};
use quorate_agent::temporary_state::STATE_DIR_VARIABLE;
use quorate_base::diag;
use quorate_base::ident::shown;
use quorate_machine::process::environment::AGENT_VARIABLE;

const PREFIX: &str = "QUORATE_";

/// The variables for users that have no flag.
const WITHOUT_FLAG: [&str; 2] = ["QUORATE_ETCD", "QUORATE_LOG"];

/// The variables that an agent may inherit from another agent, from the toolkit or from tests.
const INHERITED: [&str; 20] = [
    check::VARIABLE,
    fallback::VARIABLE,
    handover::VARIABLE,
    AGENT_VARIABLE,
    STATE_DIR_VARIABLE,
    "QUORATE_AGENT",
    "QUORATE_BLESS",
    "QUORATE_BUSYBOX",
    "QUORATE_CHECKOUT",
    "QUORATE_CLUSTER",
    "QUORATE_ENGINE",
    "QUORATE_ETCDCTL",
    "QUORATE_ETCD_NEXT",
    "QUORATE_EXEC",
    "QUORATE_FAULT",
    "QUORATE_IMAGE",
    "QUORATE_LAB_NODE",
    "QUORATE_LEASES",
    "QUORATE_LOCAL",
    "QUORATE_REQUIRE_ENGINE",
];

/// Returns a warning for each unknown variable of this process.
pub(super) fn warnings() -> Vec<String> {
    let command = super::Cli::command();
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    set.filter_map(|(name, _)| warning(command.find_subcommand("run")?, name.to_str()?)).collect()
}

fn warning(run: &Command, name: &str) -> Option<String> {
    let upper = name.to_ascii_uppercase();
    let word = upper.strip_prefix(PREFIX)?;
    let of_flags = run.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    let known: Vec<&str> = of_flags.chain(WITHOUT_FLAG).collect();
    if known.contains(&name) || INHERITED.contains(&name) {
        return None;
    }
    // The alias of a flag, such as `--peer-urls`, has no variable of its own.
    let flag = word.to_ascii_lowercase().replace('_', "-");
    let has_alias =
        |arg: &&clap::Arg| arg.get_all_aliases().is_some_and(|all| all.contains(&&*flag));
    let aliased = run.get_arguments().find(has_alias).and_then(|arg| arg.get_env()?.to_str());
    // Compare without the prefix, which would make all names look alike.
    let words = known.iter().filter_map(|name| name.strip_prefix(PREFIX));
    let meant = aliased.and_then(|name| name.strip_prefix(PREFIX));
    let advice = match meant.or_else(|| diag::nearest(word, words)) {
        Some(meant) => format!("did you mean {PREFIX}{meant}?"),
        None => "`quorate run --help` lists the variables".to_owned(),
    };
    Some(format!("ignoring the unknown variable {}; {advice}", shown(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_variable_gets_a_warning_with_the_nearest_name() {
        let command = super::super::Cli::command();
        let run = command.find_subcommand("run").unwrap();
        for (name, advice) in [
            ("QUORATE_SEED", "did you mean QUORATE_SEEDS?"),
            ("quorate_seeds", "did you mean QUORATE_SEEDS?"),
            ("QUORATE_CLIENT_URL", "did you mean QUORATE_CLIENT_URLS?"),
            ("QUORATE_PEER_URLS", "did you mean QUORATE_SERVER_URLS?"),
            ("QUORATE_STATE_DIR", "did you mean QUORATE_PREFIX?"),
            ("QUORATE_COLOUR_SCHEME", "`quorate run --help` lists the variables"),
        ] {
            let wanted = format!("ignoring the unknown variable {name}; {advice}");
            assert_eq!(warning(run, name), Some(wanted));
        }
        for name in ["QUORATE_SEEDS", "QUORATE_TOKEN", "QUORATE_LOG", AGENT_VARIABLE, "QUORATE"] {
            assert_eq!(warning(run, name), None);
        }
    }
}
