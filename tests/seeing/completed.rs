//! Tests the shell completion scripts that `quorate completions` prints. If a shell is not
//! installed, its tests are skipped.

use std::collections::BTreeSet;
use std::process::Command;

use support::{PROGRAM, Site, wait_for};

/// A graph with two exports. The export `kv[ab]` tests quoting, because a shell could mistake its
/// name for a glob.
const EXPORTS: &str = "\
graph: site
resources:
  file:
  - name: '@@/out'
    content: x
  kv:
  - name: '@@ab'
    value: x
";

/// A bash script that simulates a press of the Tab key. The script's arguments are the words typed
/// so far. It calls the completion function of `quorate`, and prints the suggestions.
const BASH: &str = r#"
source <(quorate completions bash)
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMP_LINE="$*"
COMP_POINT=${#COMP_LINE}
[[ $(complete -p quorate) =~ -F\ ([^ ]+) ]] || exit 1
"${BASH_REMATCH[1]}" quorate "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD-1]}"
for word in "${COMPREPLY[@]}"; do echo "$word"; done
"#;

/// A zsh script that overrides `compadd` to print the suggestions.
const ZSH: &str = r#"
compdef() { }
compadd() { shift; print -rl -- "$@" }
source <(quorate completions zsh)
"_quorate_$1"
"#;

const FISH: &str = r#"
quorate completions fish | source
# Without the descriptions; where there are none, nothing is replaced, and that is no failure.
complete -C "$argv" | string replace -r "\t.*" ""
true
"#;

/// A test folder with a link `bin/quorate` to the program. The tests start shells in this folder,
/// with `bin` in their `PATH`.
struct Desk(Site);

impl Desk {
    fn new() -> Desk {
        let site = Site::new();
        std::fs::create_dir(site.path("bin")).expect("a folder");
        std::os::unix::fs::symlink(PROGRAM, site.path("bin/quorate")).expect("a link");
        // The test graph has an export named `kv[ab]`. A completion script must quote this name.
        // Otherwise, the shell would treat the name as a glob. Create a file that matches this
        // glob, so that missing quotes cause a wrong suggestion.
        std::fs::write(site.path("kva"), "").expect("a file");
        Desk(site)
    }

    /// Runs a script in `shell` and returns its output, or `None` if the shell is not installed.
    fn asks(&self, shell: &str, script: &str, words: &[&str]) -> Option<BTreeSet<String>> {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(shell);
        match shell {
            "bash" => command.args(["--norc", "--noprofile", "-c", script, "bash"]),
            "zsh" => command.args(["-f", "-c", script, "zsh"]),
            _ => command.args(["--no-config", "-c", script]),
        };
        command.args(words).current_dir(self.0.path(""));
        command.env("PATH", format!("{}:{path}", self.0.path("bin").display()));
        let output = command.env("QUORATE_PREFIX", self.0.path("state")).output().ok()?;
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.is_empty(), "{shell} {words:?}: {said}");
        Some(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
    }

    fn bash(&self, words: &[&str]) -> BTreeSet<String> {
        self.asks("bash", BASH, words).expect("bash is installed where these tests run")
    }
}

fn set(words: &[&str]) -> BTreeSet<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[test]
fn shell_completes_hosts_and_exports_of_the_agent() {
    let desk = Desk::new();
    desk.0.write("site.yaml", EXPORTS);
    let _agent = desk.0.agent(&["yaml", "DIR/site.yaml"]);
    let exports = ["quorate", "exports", "get", ""];
    let (file, kv) = ("file[/out]", "kv[ab]");
    wait_for("both are exported", || {
        Some(desk.bash(&exports)).filter(|words| *words == set(&[file, kv]))
    });
    // Completion gives up if the agent needs more than a second, so repeat each question.
    for (words, want) in [
        (&["quorate", "exports", "--from", ""][..], &["h1"][..]),
        (&["quorate", "exports", "--from", "h"], &["h1"]),
        (&["quorate", "exports", "--from", "x"], &[]),
        (&["quorate", "collect", "explain", "--on", ""], &["h1"]),
        (&["quorate", "host", "label", ""], &["h1"]),
        (&["quorate", "host", "decommission", "h"], &["h1"]),
        (&["quorate", "exports", "get", "k"], &[kv]),
        (&["quorate", "collect", "explain", "f"], &[file]),
        (&["quorate", "ru"], &["run"]),
        (&["quorate", "run", "--ideal"], &["--ideal-cluster-size"]),
    ] {
        wait_for(&format!("{words:?}"), || (desk.bash(words) == set(want)).then_some(()));
    }
    for (what, want) in [("hosts", &["h1"][..]), ("exports", &[file, kv])] {
        let is_right = || desk.asks("zsh", ZSH, &[what]).is_none_or(|words| words == set(want));
        wait_for(&format!("zsh: {what}"), || is_right().then_some(()));
    }
    for (line, want) in [
        ("quorate exports --from ", &["h1"][..]),
        ("quorate host label ", &["h1"]),
        ("quorate exports get k", &[kv]),
    ] {
        let is_right = || desk.asks("fish", FISH, &[line]).is_none_or(|words| words == set(want));
        wait_for(&format!("fish: {line}"), || is_right().then_some(()));
    }
}

#[test]
fn shell_completes_flags_without_an_agent() {
    let desk = Desk::new();
    assert_eq!(desk.bash(&["quorate", "exports", "--from", ""]), set(&[]));
    assert_eq!(desk.bash(&["quorate", "run", "--no-w"]), set(&["--no-watch"]));
}

mod timing {
    use support::{assert_within, timed};

    use super::*;

    #[test]
    fn completion_without_an_agent_ends_within_5_seconds() {
        let desk = Desk::new();
        let (_, took) = timed(|| desk.bash(&["quorate", "exports", "--from", ""]));
        assert_within(5, "completion", took);
    }
}
