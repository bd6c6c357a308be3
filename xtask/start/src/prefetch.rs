//! Prepares the nodes' image while cargo is still compiling the agent.

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

/// Runs `cargo`, and starts `PROGRAM prefetch ARGUMENTS` as soon as cargo has built `program`. The
/// output of that step goes to `report` after the build, so that it does not disturb cargo's
/// progress bar. Its failure is ignored: the user's command tries again, and reports the error.
pub(crate) fn during_build(
    cargo: &mut Command,
    program: &Path,
    arguments: &[OsString],
    report: &mut impl Write,
) -> io::Result<ExitStatus> {
    cargo.arg("--message-format=json-render-diagnostics").stdout(Stdio::piped());
    let mut cargo = cargo.spawn()?;
    let mut prefetch = None;
    if let Some(messages) = cargo.stdout.take() {
        for message in BufReader::new(messages).lines().map_while(Result::ok) {
            if prefetch.is_none() && announces(&message, program) {
                prefetch = start(program, arguments).ok();
            }
        }
    }
    let status = cargo.wait()?;

    if let Some(mut prefetch) = prefetch {
        if let Some(mut output) = prefetch.stdout.take() {
            drop(io::copy(&mut output, report));
        }
        prefetch.wait()?;
    }
    Ok(status)
}

/// Whether a line of cargo's JSON says that `program` is built.
fn announces(message: &str, program: &Path) -> bool {
    let Some((_, value)) = message.split_once("\"executable\":\"") else { return false };
    let name = program.file_name().unwrap_or_default();
    value.contains(&format!("/{}\"", name.display()))
}

fn start(program: &Path, arguments: &[OsString]) -> io::Result<Child> {
    let mut command = Command::new(program);
    command.arg("prefetch").args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Scratch;

    const MANIFEST: &str = "[package]\nname = \"early\"\nedition = \"2024\"\n[workspace]\n";
    /// Prints its arguments, ends the build below, and fails.
    const EARLY: &str = r#"fn main() {
        print!("{:?}", Vec::from_iter(std::env::args().skip(1)));
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/started"), "").unwrap();
        std::process::exit(1);
    }"#;
    const BUILD: &str =
        r#"mkfifo started && "$0" build -q --offline "$1" && timeout 120 cat started"#;

    #[test]
    fn prefetch_runs_during_the_build_and_may_fail() {
        let scratch = Scratch::new("prefetch");
        scratch.write("Cargo.toml", MANIFEST);
        scratch.write("src/main.rs", EARLY);
        let target = scratch.path.join("target");
        let mut build = Command::new("sh");
        build.args(["-c", BUILD]).arg(crate::cargo().get_program());
        build.current_dir(&scratch.path).env("CARGO_TARGET_DIR", &target);

        let mut report = Vec::new();
        let program = target.join("debug/early");
        let status = during_build(&mut build, &program, &["up".into()], &mut report).unwrap();

        assert!(status.success());
        assert_eq!(String::from_utf8(report).unwrap(), r#"["prefetch", "up"]"#);
    }
}
