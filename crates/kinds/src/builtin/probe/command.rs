//! One attempt of a probe with `cmd`.

use std::time::Duration;

use super::target::Unready;
use quorate_base::ident::shown_up_to;
use quorate_base::secrets;
use quorate_machine::process::{self, Ended, Line};

/// How many characters of the output a reason shows.
const EXCERPT_MAX: usize = 300;
/// A variable with one of these in its name holds a credential, as `PGPASSWORD` does.
const CREDENTIAL_WORDS: [&str; 6] = ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "AUTH"];
/// A shorter value is no secret, and to hide it would garble the output.
const CREDENTIAL_BYTES_MIN: usize = 4;

/// The fields that have an effect only with `cmd`.
pub(super) const RELATED_FIELDS: [&str; 7] =
    ["args", "shell", "cwd", "env", "user", "group", "supplementary_groups"];

pub(super) async fn check(line: &Line, limit: Duration) -> Result<(), Unready> {
    // Only a command that has run can show that something is absent.
    let unknown = |text| Unready::Request { text, shows_absence: false };
    let ended = process::run_check(line, limit).await.map_err(unknown)?;

    let output = excerpt(line, &ended);
    match (ended.code, ended.signal) {
        (Some(0), _) => Ok(()),
        // A shell says so with these codes, and so do wrappers such as `env` and `timeout`.
        (Some(code @ (126 | 127)), _) => {
            Err(unknown(format!("it could not run a program (code {code}){output}")))
        }
        (Some(code), _) => {
            let text = format!("it exited with code {code}{output}");
            Err(Unready::Request { text, shows_absence: true })
        }
        (None, Some(signal)) => Err(unknown(format!("it was killed by signal {signal}{output}"))),
        (None, None) => Err(unknown(format!("it did not finish in time, and was killed{output}"))),
    }
}

/// The end of the output on one line, after a colon.
fn excerpt(line: &Line, ended: &Ended) -> String {
    // A secret must be whole to be recognised, so a line that has lost its start is left out.
    let whole = ended.output.whole().map(String::from_utf8_lossy);
    let last_lines = || ended.tail.split_once('\n').map_or("", |(_, rest)| rest).into();
    let mut text = secrets::hide(&whole.unwrap_or_else(last_lines)).into_owned();

    for (name, value) in &line.env {
        let name = name.to_ascii_uppercase();
        let is_credential = CREDENTIAL_WORDS.iter().any(|word| name.contains(word));
        if is_credential && value.len() >= CREDENTIAL_BYTES_MIN {
            text = text.replace(value, secrets::HIDDEN);
        }
    }
    for token in line.args.iter().chain(line.env.values()).flat_map(|text| secrets::tokens(text)) {
        text = text.replace(token, secrets::HIDDEN);
    }

    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let excess = text.chars().count().saturating_sub(EXCERPT_MAX);
    let end = shown_up_to(&String::from_iter(text.chars().skip(excess)), usize::MAX);
    match excess {
        _ if end.is_empty() => end,
        0 => format!(": {end}"),
        _ => format!(": …{end}"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::kind::test_run::{build, context, mistakes, would_change};
    use crate::kind::{Context, Outcome};
    use quorate_base::spec::Value;

    /// Only a test that fails waits so long.
    const LIMIT: Duration = Duration::from_secs(60);

    async fn reason(line: &Line) -> String {
        check(line, LIMIT).await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn output_is_the_reason_on_one_line() {
        let line = Line::shell("/bin/sh", r"printf 'behind\n by \033[2J90 s\n' >&2; exit 3");
        let reason = reason(&line).await;
        assert!(reason.starts_with("it exited with code 3: behind by "), "{reason}");
        assert!(reason.ends_with("90 s") && !reason.contains('\x1b'), "{reason}");
    }

    #[tokio::test]
    async fn reason_hides_secrets_even_where_the_output_is_cut() {
        secrets::keep("probe test", "correct-horse-battery-staple");
        for (before, after) in [(0, 0), (0, 290), (0, 2030), (70_000, 2030)] {
            let script = format!(
                "printf '%{before}s'; echo $PGPASSWORD correct-horse-battery-staple | tr -d '\\n'; \
                 printf '%{after}s'; echo; printf '%{after}s' | tr ' ' . | head -c 290; exit 1"
            );
            let mut line = Line::shell("/bin/sh", &script);
            line.env.insert("PGPASSWORD".to_owned(), "sesame".to_owned());
            let reason = reason(&line).await;
            assert!(!reason.contains("sesame") && !reason.contains("ple"), "{reason}");
        }
    }

    #[tokio::test]
    async fn no_process_outlasts_its_check() {
        for (end, limit, passes) in [("wait", Duration::from_secs(2), false), ("true", LIMIT, true)]
        {
            // The pipe reaches its end only when the last process that has it open is gone.
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("pipe");
            nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
            let mut pipe = tokio::net::unix::pipe::OpenOptions::new().open_receiver(&path).unwrap();
            let script =
                format!("exec 3>{}; trap '' TERM; sleep 600 & echo x >&3; {end}", path.display());

            let result = check(&Line::shell("/bin/sh", &script), limit).await;
            assert_eq!(result.is_ok(), passes, "{result:?}");
            let mut text = String::new();
            tokio::time::timeout(LIMIT, pipe.read_to_string(&mut text)).await.unwrap().unwrap();
            assert_eq!(text, "x\n");
        }
    }

    #[tokio::test]
    async fn dry_run_executes_the_command_once() {
        let dry = Context { apply: false, ..context() };
        for (command, state, wanted) in [
            ("true", "exists", None),
            ("false", "absent", None),
            ("false", "exists", Some("the command `false`: it exited with code 1")),
            ("/no/such/program", "absent", Some("cannot find the program")),
        ] {
            let probe = build("probe", "p", &[("cmd", command), ("state", state)]).unwrap();
            let result = probe.run(&dry).await;
            match wanted {
                None => assert_eq!(result, Ok(Outcome::Unchanged)),
                Some(wanted) => assert!(would_change(result).contains(wanted), "{command}"),
            }
        }
    }

    #[tokio::test]
    async fn missing_program_of_a_shell_shows_no_absence() {
        for script in ["/no/such/program >/dev/null", "/etc/passwd"] {
            let result = check(&Line::shell("/bin/sh", script), LIMIT).await;
            assert!(matches!(result, Err(Unready::Request { shows_absence: false, .. })));
        }
    }

    #[test]
    fn command_excludes_other_targets_and_its_fields_need_it() {
        let text = |text: &str| Value::Str(text.to_owned());
        let path = ("path", text("/a"));
        assert_eq!(mistakes("probe", "p", &[path.clone(), ("cmd", text("true"))]), ["url"]);
        assert_eq!(mistakes("probe", "p", &[path, ("user", text("redis"))]), ["user"]);
    }
}
