//! Shell completion. This module generates the completion scripts. It also asks the agent for host
//! names and export names, so that the scripts can suggest them.
//!
//! A name is left out if it contains special shell characters, because the names of exports come
//! from other hosts and cannot be trusted.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::Duration;

use clap_complete::Shell;

use super::agents::Which;
use super::deploy;
use super::outcome::{CommandResult, Completed};
use super::request::read;
use crate::cli::connection::Connection;
use quorate_exchange::exports::requests::{Answer, Request};

/// How long shell completion waits for host names, export names or deploy numbers.
const PATIENCE: Duration = Duration::from_secs(1);

/// Arguments of `complete`, which the completion scripts call.
#[derive(clap::Args)]
pub(super) struct Args {
    what: What,
    #[command(flatten)]
    which: Which,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum What {
    /// The host names.
    Hosts,
    /// The exports, as KIND[NAME].
    Exports,
    /// The deploy numbers.
    Deploys,
}

/// Prints one name per line, or nothing if no agent answers in time.
pub(super) fn run(args: Args) -> CommandResult {
    let (to, from) = mpsc::channel();
    std::thread::spawn(move || to.send(words(args)));
    let words = from.recv_timeout(PATIENCE).unwrap_or_default();
    let text: String = words.iter().map(|word| format!("{word}\n")).collect();
    Ok(Completed::text(text))
}

fn words(args: Args) -> BTreeSet<String> {
    let request = match args.what {
        What::Hosts => Request::Hosts,
        What::Exports => {
            Request::Exports { from: None, channel: None, kind: None, name: None, in_full: false }
        }
        What::Deploys => return deploy::numbers(args.which),
    };
    let all: Vec<String> = match read(&Connection::here(args.which), &request) {
        Ok(Answer::Hosts(hosts)) => hosts.into_iter().map(|row| row.host).collect(),
        Ok(Answer::Exports(listing)) => {
            listing.rows.iter().map(|row| format!("{}[{}]", row.kind, row.name)).collect()
        }
        _ => Vec::new(),
    };
    all.into_iter().filter(|word| is_plain(word)).collect()
}

/// Whether the word has no characters that are special in a shell.
fn is_plain(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._/@+-[]".contains(&byte))
}

/// Returns the completion script for a shell. The script also completes hosts, exports and deploy
/// numbers.
pub(super) fn script(shell: Shell, command: &mut clap::Command) -> String {
    let mut bytes = Vec::new();
    clap_complete::generate(shell, command, "quorate", &mut bytes);
    let script = String::from_utf8_lossy_owned(bytes);
    match shell {
        Shell::Bash => {
            script.replace("complete -F _quorate ", "complete -F _quorate_words ") + BASH
        }
        Shell::Fish => script + FISH,
        Shell::Zsh => script
            .replace(":HOST:_default", ":HOST:_quorate_hosts")
            .replace("':host -- The host:_default'", "':host -- The host:_quorate_hosts'")
            .replace("such as web*:_default'", "such as web*:_quorate_hosts'")
            .replace(
                "The number of the deploy:_default'",
                "The number of the deploy:_quorate_deploys'",
            )
            .replace(
                "The deploy to return to:_default'",
                "The deploy to return to:_quorate_deploys'",
            )
            .replace("KIND\\[NAME\\]:_default'", "KIND\\[NAME\\]:_quorate_exports'")
            .replacen("#compdef quorate\n", ZSH, 1),
        _ => script,
    }
}

const BASH: &str = r#"
_quorate_words() {
    local cur="${COMP_WORDS[COMP_CWORD]}" prev="${COMP_WORDS[COMP_CWORD-1]}" what="" word
    [[ "${COMP_WORDS[1]}:${prev}" != deploy:@(get|rollback) ]] || what=deploys
    case "${COMP_WORDS[1]}:${prev}" in deploy:get) prev="" ;; esac
    case "${prev}" in
        --from | --on | label | decommission) what=hosts ;;
        get | explain) [[ "${cur}" == -* ]] || what=exports ;;
    esac
    if [[ -n "${what}" ]]; then
        # Read line by line. Otherwise, bash would expand KIND[NAME] as a file name pattern.
        COMPREPLY=()
        while IFS= read -r word; do
            COMPREPLY+=("${word}")
        done < <(compgen -W "$(quorate complete ${what} 2>/dev/null)" -- "${cur}")
        return 0
    fi
    _quorate "$@"
}
"#;

/// Additional completion rules for fish. They suggest values for arguments that name a host, a
/// deploy or an export.
const FISH: &str = r#"
function __quorate_words
    quorate complete $argv 2>/dev/null
end
set -l seen __fish_seen_subcommand_from
complete -c quorate -n "$seen exports collect" -l from -x -a "(__quorate_words hosts)"
set -l asking collect deploy status events copy retry pause resume exec host
complete -c quorate -n "$seen $asking" -l on -x -a "(__quorate_words hosts)"
complete -c quorate -n "$seen deploy; and $seen get rollback" -f -a "(__quorate_words deploys)"
complete -c quorate -n "$seen label decommission" -f -a "(__quorate_words hosts)"
complete -c quorate -n "not $seen deploy; and $seen get explain" -f -a "(__quorate_words exports)"
"#;

const ZSH: &str = r#"#compdef quorate

_quorate_hosts() { compadd -- ${(f)"$(quorate complete hosts 2>/dev/null)"} }
_quorate_deploys() { compadd -- ${(f)"$(quorate complete deploys 2>/dev/null)"} }
_quorate_exports() { compadd -- ${(f)"$(quorate complete exports 2>/dev/null)"} }
"#;

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn made(shell: Shell) -> String {
        script(shell, &mut super::super::Cli::command())
    }

    #[test]
    fn completion_rejects_words_with_shell_characters() {
        for word in ["web1", "file[/etc/a.b]", "kv[a_b-c+d@e]"] {
            assert!(is_plain(word), "{word}");
        }
        for word in ["file[$(id)]", "file[`id`]", "a b", "a;b", "a\nb", "a*", "a'b", "a\"b", "a\\b"]
        {
            assert!(!is_plain(word), "{word}");
        }
    }

    #[test]
    fn completion_scripts_request_hosts_and_exports() {
        let bash = made(Shell::Bash);
        assert_eq!(bash.matches("complete -F _quorate_words ").count(), 2, "both versions of bash");
        assert!(!bash.contains("complete -F _quorate "));
        let zsh = made(Shell::Zsh);
        assert!(zsh.starts_with("#compdef quorate\n\n_quorate_hosts()"));
        assert!(!zsh.contains(":HOST:_default"));
        for wanted in ["The host:_quorate_hosts'", "NAME\\]:_quorate_exports'"] {
            assert!(zsh.contains(wanted), "{wanted}");
        }
        assert!(made(Shell::Fish).contains("(__quorate_words hosts)"));
        assert!(!made(Shell::Elvish).contains("quorate complete"));
    }
}
