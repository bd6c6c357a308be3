//! Prepares the nodes' image while cargo is still compiling the agent.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Starts `PROGRAM prefetch ARGUMENTS`. Its output is held back, so that it does not disturb
/// cargo's progress bar.
pub(crate) fn start(program: &Path, arguments: &[OsString], target: &Path) -> io::Result<Child> {
    let mut command = Command::new(program);
    command.arg("prefetch").args(arguments).env("CARGO_TARGET_DIR", target);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
}

/// Waits for the prefetch, and copies its output to `report`. Its failure is ignored: the user's
/// command tries again, and reports the error.
pub(crate) fn finish(mut prefetch: Child, report: &mut impl Write) {
    if let Some(mut output) = prefetch.stdout.take() {
        drop(io::copy(&mut output, report));
    }
    drop(prefetch.wait());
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
        build.env("CARGO_BUILD_BUILD_DIR", &target);

        let mut prefetch = None;
        let on_program =
            |program: std::path::PathBuf| prefetch = start(&program, &["up".into()], &target).ok();
        assert!(crate::build::run(&mut build, || (), on_program).unwrap().success());

        let mut report = Vec::new();
        finish(prefetch.unwrap(), &mut report);
        assert_eq!(String::from_utf8(report).unwrap(), r#"["prefetch", "up"]"#);
    }
}
