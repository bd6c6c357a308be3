//! Runs cargo, and reads from its answers where the programs are.

use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Cargo reports the libraries that are up to date as soon as it has its locks. If it is silent for
/// this long, it is probably waiting for them, which `--quiet` hides.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);

/// Asks `cargo` for the target directory of the workspace in `root`.
pub(crate) fn target_directory(mut cargo: Command, root: &Path) -> Result<PathBuf, String> {
    cargo.args(["metadata", "--no-deps", "--format-version=1", "--manifest-path"]);
    let output = cargo.arg(root.join("Cargo.toml")).output();
    let output = output.map_err(|e| format!("cannot start cargo: {e}"))?;
    path_in(&String::from_utf8_lossy(&output.stdout), "target_directory").ok_or_else(|| {
        format!("cargo names no target directory: {}", String::from_utf8_lossy(&output.stderr))
    })
}

/// Runs a build, and calls `on_program` with the path of each program as soon as it is built.
pub(crate) fn run(
    cargo: &mut Command,
    on_silence: impl FnOnce() + Send,
    mut on_program: impl FnMut(PathBuf),
) -> io::Result<ExitStatus> {
    cargo.arg("--message-format=json-render-diagnostics").stdout(Stdio::piped());
    let mut cargo = cargo.spawn()?;
    let output = cargo.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;

    std::thread::scope(|scope| {
        let (sender, first_message) = mpsc::channel();
        scope.spawn(move || {
            if first_message.recv_timeout(SILENCE_LIMIT) == Err(RecvTimeoutError::Timeout) {
                on_silence();
            }
        });
        for message in BufReader::new(output).lines().map_while(Result::ok) {
            sender.send(()).ok();
            if let Some(program) = path_in(&message, "executable") {
                on_program(program);
            }
        }
    });
    cargo.wait()
}

/// Reads the string with this key from cargo's JSON. A library would delay the first start.
fn path_in(json: &str, key: &str) -> Option<PathBuf> {
    let mut rest = json.split_once(&format!("\"{key}\":\""))?.1.chars();
    let mut path = String::new();
    loop {
        path.push(match rest.next()? {
            '"' => return Some(path.into()),
            '\\' => match rest.next()? {
                'n' => '\n',
                't' => '\t',
                literal @ ('"' | '\\' | '/') => literal,
                _ => return None,
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Scratch;

    #[test]
    fn program_is_found_wherever_cargo_puts_it() {
        let scratch = Scratch::new("layout");
        scratch.write("Cargo.toml", "[package]\nname = \"one\"\nedition = \"2024\"\n[workspace]\n");
        scratch.write("src/main.rs", "fn main() {}");
        let settings = "[build]\ntarget-dir = 'my \"résults\"'\nbuild-dir = 'parts'\n\
                        target = 'host-tuple'\n";
        scratch.write(".cargo/config.toml", settings);
        let cargo = || {
            let mut cargo = crate::cargo();
            for name in ["CARGO_TARGET_DIR", "CARGO_BUILD_TARGET_DIR", "CARGO_BUILD_BUILD_DIR"] {
                cargo.env_remove(name);
            }
            cargo.current_dir(&scratch.path);
            cargo
        };

        let target = target_directory(cargo(), &scratch.path).unwrap();
        assert!(target.ends_with("my \"résults\""), "{target:?}");
        let mut programs = Vec::new();
        run(cargo().args(["build", "-q", "--offline"]), || (), |path| programs.push(path)).unwrap();
        assert!(programs.len() == 1 && programs[0].starts_with(target), "{programs:?}");
        assert!(Command::new(&programs[0]).status().unwrap().success());
    }

    #[test]
    fn wait_for_another_build_is_noticed() {
        let (reader, writer) = io::pipe().unwrap();
        let mut blocked = Command::new("sh");
        blocked.args(["-c", "timeout 120 cat"]).stdin(reader);
        assert!(run(&mut blocked, || drop(writer), drop).unwrap().success());
    }
}
