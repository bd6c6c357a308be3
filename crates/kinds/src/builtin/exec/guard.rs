//! Evaluates the guards of an `exec` resource. A guard is a condition, such as `ifcmd`, that
//! decides whether the main command runs. If a signal kills a guard command, the run fails.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_machine::process::{Ended, Line};

/// The modification times of files, in nanoseconds of the system clock.
pub(super) type Times = BTreeMap<PathBuf, i128>;

/// Texts to compare with the output of `ifcmd`. If one of them matches, the main command is
/// skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Equals {
    pub(super) output: Option<String>,
    pub(super) stdout: Option<String>,
}

impl Equals {
    /// Whether `ifcmd` printed one of the expected texts, `self.output` or `self.stdout`. A final
    /// line break is ignored.
    fn matches(&self, ended: &Ended) -> bool {
        let same = |wanted: &Option<String>, printed: Option<&str>| match (wanted, printed) {
            (Some(wanted), Some(printed)) => {
                printed == wanted || printed.strip_suffix('\n') == Some(wanted)
            }
            _ => false,
        };
        same(&self.output, ended.output.text()) || same(&self.stdout, ended.stdout.text())
    }
}

/// Whether the result of `ifcmd` allows the main command to run.
pub(super) fn allows(line: &Line, ended: &Ended, equals: &Equals) -> Result<bool, String> {
    Ok(code(line, ended)? == 0 && !equals.matches(ended))
}

/// Whether the result of `nifcmd` allows the main command to run.
pub(super) fn allows_not(line: &Line, ended: &Ended) -> Result<bool, String> {
    Ok(code(line, ended)? != 0)
}

fn code(line: &Line, ended: &Ended) -> Result<i32, String> {
    ended.code.ok_or_else(|| format!("cannot check the condition: {}", ended.describe(line)))
}

/// Whether any file was modified after the last run. `last` holds the modification times from that
/// run. A file without an entry in `last` counts as modified. So does any other time than one that
/// is ahead of the `clock`, because no edit could exceed that.
pub(super) fn is_newer(now: &Times, last: &Times, clock: i128) -> bool {
    let is_modified = |time, before| time > before || (before > clock && time != before);
    now.iter().any(|(path, time)| last.get(path).is_none_or(|before| is_modified(*time, *before)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(code: Option<i32>, stdout: &str, output: &str) -> Ended {
        let signal = code.is_none().then_some(9);
        Ended { code, signal, stdout: stdout.into(), output: output.into(), ..Ended::default() }
    }

    #[test]
    fn guard_with_the_wanted_output_skips_the_command() {
        let equals = |output: Option<&str>, stdout: Option<&str>| Equals {
            output: output.map(str::to_owned),
            stdout: stdout.map(str::to_owned),
        };
        let line = Line::split("guard");
        let cases = [
            (equals(None, None), Some(0), Ok(true)),
            (equals(None, None), Some(1), Ok(false)),
            (equals(Some("x\ne"), None), Some(0), Ok(false)),
            (equals(Some("x\ne\n"), None), Some(0), Ok(false)),
            (equals(Some("x"), None), Some(0), Ok(true)),
            (equals(None, Some("x")), Some(0), Ok(false)),
            (equals(Some(""), Some("y")), Some(0), Ok(true)),
            (equals(Some(""), Some("y")), Some(2), Ok(false)),
            (equals(None, Some("x")), None, Err(())),
        ];
        for (equals, code, expected) in cases {
            let said = allows(&line, &ended(code, "x\n", "x\ne\n"), &equals);
            assert_eq!(said.map_err(drop), expected, "{equals:?} {code:?}");
        }
    }

    #[test]
    fn reversed_guard_allows_the_command_if_it_fails() {
        let line = Line::split("guard");
        for (code, expected) in [(Some(0), Ok(false)), (Some(1), Ok(true)), (None, Err(()))] {
            assert_eq!(allows_not(&line, &ended(code, "", "")).map_err(drop), expected);
        }
    }

    #[test]
    fn file_is_newer_with_a_later_or_unknown_time() {
        let times = |given: &[(&str, i128)]| -> Times {
            given.iter().map(|(path, time)| (PathBuf::from(path), *time)).collect()
        };
        let last = times(&[("/a", 5), ("/b", 7)]);
        for (now, newer) in [
            (times(&[("/a", 5), ("/b", 7)]), false),
            (times(&[("/a", 6), ("/b", 7)]), true),
            (times(&[("/a", 4)]), false),
            (times(&[("/a", 5), ("/c", 1)]), true),
            (times(&[("/b", 4)]), true),
            (times(&[]), false),
        ] {
            assert_eq!(is_newer(&now, &last, 6), newer, "{now:?}");
        }
    }
}
