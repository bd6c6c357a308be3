//! Notices what the exit code of a command hides: a failure inside it, and a job that it starts.
//!
//! Traps of bash note each failure, the exit codes of each pipeline, and each new job. They change
//! no exit code and no output, which `set -e` and `pipefail` would. Other shells report only jobs.

use super::curl;
use crate::document::syntax::Command;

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

/// Shell text of one line that sets the traps.
pub(super) fn install() -> String {
    let http = curl::open_notes();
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

#[cfg(test)]
mod tests {

    use super::*;
    use crate::judge::masked_failures::failure;
    use crate::record::TrapEvent;

    /// Runs a command in bash. Returns its output with its exit code, and its trap events.
    fn run(command: &str, is_watched: bool) -> (Vec<String>, Vec<TrapEvent>) {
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
        let trap_events =
            text.lines().filter_map(|line| TrapEvent::parse(line.strip_prefix("sign ")?));
        let lines = text.lines().filter(|line| !line.starts_with("sign "));
        (lines.map(str::to_owned).collect(), trap_events.collect())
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
            let (lines, trap_events) = run(command, true);
            let found = failure(command, &trap_events, &lines).map(|it| it.command);
            assert_eq!(found.as_deref(), Some(expected), "{command}: {trap_events:?}");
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
            let (lines, trap_events) = run(command, true);
            assert_eq!(failure(command, &trap_events, &lines), None, "{command}: {trap_events:?}");
            assert_eq!(lines, run(command, false).0, "{command}");
        }
    }

    #[test]
    fn each_job_is_noted() {
        let (_, trap_events) = run("for a in 1 2 3; do sleep 0 & done", true);
        assert!(
            matches!(trap_events[..], [TrapEvent::Job(_), TrapEvent::Job(_), TrapEvent::Job(_)]),
            "{trap_events:?}"
        );
    }
}
