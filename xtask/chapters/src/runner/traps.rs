//! Notices what the exit code of a command hides: a failure inside it, and a job that it starts.
//!
//! Traps of bash note each failure, the exit codes of each pipeline, and each new job. They change
//! no exit code and no output, which `set -e` and `pipefail` would. Other shells report only jobs.

use super::http;
use crate::chapter::syntax::{self, Command};

/// For all shells. The notes go into a file, because the output of a subshell may be captured.
const JOBS: &str = r#"__log=/dev/shm/.quorate-book-signs-$$; __job=; __http=;
__jobs() { [ "${!:-}" = "$__job" ] || { __job=$!; echo "job $!" >>"$__log"; }; }"#;

/// For bash. `__ran` holds the programs of the last commands. A failure in a file that the page
/// only sources is that file's own affair. The last argument of `__before` keeps `$_` as it is.
const TRAPS: &str = r#"__shell=$BASHPID; __notes=0; __ran=(- - - - - - - -);
__note() { ((__notes++ > 99)) || echo "$1" >>"$__log"; };
__piped() {
 local IFS=, __codes __words; __codes=$*; IFS=' '; __words=${__ran[*]};
 [[ $# -lt 2 || $__codes != *[1-9]* || -f ${BASH_SOURCE[2]-} ]] ||
 __note "pipe $__codes $__words"; };
__before() {
 local IFS=,; __seen="${*:1:$#-1}"; __piped "${@:1:$#-1}"; __jobs;
 [[ $BASHPID == "$__shell" ]] ||
 { __shell=$BASHPID; trap '{ __piped "${PIPESTATUS[@]}"; } 2>/dev/null' EXIT; };
 __ran=("${__ran[@]:1}" "${BASH_COMMAND%%[[:space:]]*}"); };
__failed() { [[ -f ${BASH_SOURCE[1]-} ]] || __note "failed $1 ${BASH_COMMAND%%$'\n'*}"; };
__replay() {
 local codes=${__pipe:-0} sign='||'; [[ $codes =~ (^|,)0$ ]] || sign='&&';
 echo "{ __status ${codes//,/ | __status } $sign :; } 2>/dev/null;"; };
trap '{ __before "${PIPESTATUS[@]}" "${_-}"; } 2>/dev/null' DEBUG"#;

const ON_ERROR: &str = r#"trap '{ __failed $? "${_-}"; } 2>/dev/null' ERR"#;

/// Shell text that prints the notes after a command, each as a mark.
pub(super) const REPORT: &str = "__jobs; __notes=0; [ ! -s \"$__log\" ] || \
    { while read -r __line; do __mark \"sign $__line\"; done <\"$__log\"; : >|\"$__log\"; };";

/// The exit code after SIGPIPE, which only says that the reader has had enough.
const BROKEN_PIPE: i64 = 141;

/// Shell text of one line that sets the traps.
pub(super) fn install() -> String {
    let http = http::open_notes();
    let traps = lab::quoted(&format!("{http}; {TRAPS}; {ON_ERROR}"));
    format!("{JOBS}; [ -z \"${{BASH-}}\" ] || eval {traps}").replace('\n', " ")
}

/// Shell text that lets the traps look into the functions and subshells of this command. A job
/// with traps would not replace its subshell, and `kill $!` would miss it. Also lists the jobs
/// whose requests `curl.sh` must ignore.
pub(super) fn depth(command: &str) -> String {
    let has_job = Command::of(command).has_job();
    let sign = if has_job { '+' } else { '-' };
    let ignored = if has_job { "echo off" } else { "jobs -rp; echo ${!:-}" };
    format!(
        "{{ [ -z \"${{BASH-}}\" ] || set {sign}ET; \
         [ -z \"$__http\" ] || {{ {ignored}; }} >|\"$__http\"; }} 2>/dev/null; "
    )
}

/// The command, followed by one that keeps `$?`, `$_` and `PIPESTATUS`. `eval` would replace them.
pub(super) fn completed(text: &str) -> String {
    let command = Command::of(text);
    if command.is_open() {
        return text.to_owned();
    }
    let ends_trap = |words: &[String]| {
        words.starts_with(&["trap".to_owned(), "-".to_owned()]) && words.contains(&"ERR".to_owned())
    };
    let again = if command.calls().any(ends_trap) { ON_ERROR } else { ":" };
    format!("{text}\n{{ __code=$? __last=${{_-}} __pipe=${{__seen-}}; {again}; }} 2>/dev/null")
}

/// An argument of `eval` that brings back the last `PIPESTATUS`, if this command reads it.
pub(super) fn replay(command: &str) -> &'static str {
    if command.contains("PIPESTATUS") { "\"$(__replay 2>/dev/null)\" " } else { "" }
}

/// What the traps have noted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// A command outside any condition has failed.
    Failed { code: i64, command: String },
    /// An element of a pipeline has failed. `ran` ends with the first words of its simple commands.
    Pipe { codes: Vec<i64>, ran: Vec<String> },
    /// A job with this process ID has started.
    Job(i64),
    /// `curl` has received an answer.
    Http(http::Answer),
}

impl Sign {
    pub(super) fn parse(note: &str) -> Option<Sign> {
        let (kind, rest) = note.split_once(' ')?;
        let (number, text) = rest.split_once(' ').unwrap_or((rest, ""));
        match kind {
            "failed" => Some(Sign::Failed { code: number.parse().ok()?, command: text.to_owned() }),
            "pipe" => Some(Sign::Pipe {
                codes: number.split(',').map(|code| code.parse().ok()).collect::<Option<_>>()?,
                ran: text.split(' ').map(str::to_owned).collect(),
            }),
            "http" => http::Answer::parse(rest).map(Sign::Http),
            "job" => number.parse().ok().map(Sign::Job),
            _ => None,
        }
    }
}

/// A command that has failed inside another one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) command: String,
    pub(super) code: i64,
}

/// The first failure among the signs of the command `text`, which has printed `output`.
pub(super) fn failure(text: &str, signs: &[Sign], output: &[String]) -> Option<Failure> {
    // Such a command looks at exit codes by itself.
    if signs.is_empty() || text.contains("$?") || text.contains("PIPESTATUS") {
        return None;
    }
    let whole = Command::of(text);
    signs.iter().find_map(|sign| match sign {
        Sign::Failed { code, command } => {
            let parsed = Command::of(command);
            // A subshell or a substitution only passes on a code, whose cause has its own sign.
            let is_outer = command.starts_with("( ")
                || (parsed.assigned().next().is_some() && command.contains("$("));
            let is_answer = command.starts_with("((")
                || parsed.runs_any(&["let", "read", "wait"])
                || (*code == 1 && is_captured(text, command) && parsed.runs_any(&ANSWERING));
            let is_failure = !is_answer && !is_outer && *code != BROKEN_PIPE;
            is_failure.then(|| Failure { command: command.clone(), code: *code })
        }
        Sign::Pipe { codes, ran } => in_pipeline(&whole, codes, ran, output),
        Sign::Job(_) | Sign::Http(_) => None,
    })
}

/// Exit code 1 of these programs means "no". Before a pipe and in `$(…)`, it is no failure.
const ANSWERING: [&str; 8] = ["grep", "egrep", "fgrep", "rg", "pgrep", "pidof", "diff", "cmp"];

/// Whether the program of `command` stands in a `$(…)` of `text`.
fn is_captured(text: &str, command: &str) -> bool {
    let program = command.split(' ').next().unwrap_or(command);
    text.split("$(").skip(1).any(|rest| rest.contains(program))
}

fn in_pipeline(
    whole: &Command,
    codes: &[i64],
    ran: &[String],
    output: &[String],
) -> Option<Failure> {
    let is_reported = |elements: &Vec<Option<&[String]>>| {
        let simple = elements.iter().flatten().map(|words| stem(&words[0])).rev();
        elements.len() == codes.len() && simple.zip(ran.iter().rev()).all(|(a, b)| a == stem(b))
    };
    let elements = whole.untested_pipelines().into_iter().find(is_reported)?;
    // Programs that ignore SIGPIPE share no exit code for it.
    let has_lost_reader = output.iter().any(|it| it.contains("roken pipe") || it.contains("EPIPE"));
    // The code of the last element is that of the pipeline.
    elements.iter().zip(&codes[..codes.len() - 1]).find_map(|(words, code)| {
        let is_right = match (syntax::program((*words)?).0, *code) {
            (_, 0 | BROKEN_PIPE) | ("curl", 23) | ("timeout", 124) => true,
            (program, 1) if ANSWERING.contains(&program) => true,
            _ => has_lost_reader,
        };
        (!is_right).then_some(Failure { command: (*words)?.join(" "), code: *code })
    })
}

/// The start of a word, up to the first character that bash might print in another way.
fn stem(word: &str) -> &str {
    word.split(|c: char| !c.is_alphanumeric() && !"_-./".contains(c)).next().unwrap_or(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a command in bash. Returns its output with its exit code, and its signs.
    fn run(command: &str, is_watched: bool) -> (Vec<String>, Vec<Sign>) {
        let start = r#"__mark() { echo "$*"; }; __status() { return $1; }"#;
        let script = match is_watched {
            true => format!(
                "{start}; {}; {}eval {}; {REPORT} echo $__code; rm -f $__log",
                install(),
                depth(command),
                lab::quoted(&completed(command))
            ),
            false => format!("eval {}; echo $?", lab::quoted(command)),
        };
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let signs = text.lines().filter_map(|line| Sign::parse(line.strip_prefix("sign ")?));
        let lines = text.lines().filter(|line| !line.starts_with("sign "));
        (lines.map(str::to_owned).collect(), signs.collect())
    }

    #[test]
    fn failure_inside_a_command_is_found() {
        for (command, expected) in [
            ("{\n ls /none\n true\n}", "ls /none"),
            ("for a in 1 2; do false; echo; done", "false"),
            ("if true; then cp; :; fi", "cp"),
            ("cat /none | sh", "cat /none"),
            ("echo a | env sort --wrong | cat # why", "env sort --wrong"),
            ("cat /none | while read a; do :; done | sort", "cat /none"),
            ("echo \"$(ls /none)\"", "ls /none"),
            ("export A=$(cat /none | wc -l)", "cat /none"),
            ("echo `ls /none`", "ls /none"),
            ("f() { none; :; }; f", "none"),
            ("(cd /none; true)", "cd /none"),
            ("IFS=:; set -u; ls /none | head", "ls /none"),
            ("grep a /none | wc -l", "grep a /none"),
            ("ls /none; sleep 0 &", "ls /none"),
        ] {
            let (lines, signs) = run(command, true);
            let found = failure(command, &signs, &lines).map(|it| it.command);
            assert_eq!(found.as_deref(), Some(expected), "{command}: {signs:?}");
            assert_eq!(lines, run(command, false).0, "{command}");
        }
    }

    #[test]
    fn what_a_command_expects_is_no_failure() {
        for command in [
            "yes | head -n 1",
            "a=$(yes | head -n 1)",
            "{ false || true; false | cat || true; a=$(false) || :; }",
            "if false | cat; then :; fi; while false; do :; done; ! true; [ -f /none ] && ls; :",
            "f() { false; :; }; if f; then :; fi",
            "sleep 0 & wait",
            "(sleep 60) & kill $!; wait $!; :",
            "i=0; ((i++)); read -rd '' a <<<b; echo $i $a",
            "grep a /dev/null | wc -l; echo $(grep -c a /dev/null); a=$(echo | grep b); :",
            "false | true; echo ${PIPESTATUS[@]}; false; echo $?",
            "echo a; echo $_",
            "f=$(mktemp); echo 'false; false | cat; :' >$f; . $f; rm $f",
        ] {
            let (lines, signs) = run(command, true);
            assert_eq!(failure(command, &signs, &lines), None, "{command}: {signs:?}");
            assert_eq!(lines, run(command, false).0, "{command}");
        }
    }

    #[test]
    fn each_job_is_noted() {
        let (_, signs) = run("for a in 1 2 3; do sleep 0 & done", true);
        assert!(matches!(signs[..], [Sign::Job(_), Sign::Job(_), Sign::Job(_)]), "{signs:?}");
    }
}
