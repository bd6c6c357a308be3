//! The agent's program, and the result of one of its commands.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;

use serde_json::Value;

/// The program under test. Its path comes from the environment variable `QUORATE_AGENT`, and
/// defaults to the binary that cargo built with the tests.
pub const PROGRAM: Program = Program(&UNDER_TEST);
/// The binary that cargo built with the tests. Use it to inject crashes: a debug build kills itself
/// at the fault point given in `QUORATE_FAULT`. Release builds ignore that variable.
pub const WITH_FAULTS: Program = Program(&BUILT);

static BUILT: LazyLock<PathBuf> = LazyLock::new(|| {
    // Cargo, nextest and `cargo xtask test` set the variable. A debugger does not.
    let reported = std::env::var_os("CARGO_BIN_EXE_quorate");
    reported.map_or_else(crate::cargo::build_agent, Into::into)
});
static UNDER_TEST: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::var_os("QUORATE_AGENT").map_or_else(|| BUILT.clone(), Into::into));

/// The path of a `quorate` binary, which is known only at run time.
#[derive(Clone, Copy)]
pub struct Program(&'static LazyLock<PathBuf>);

impl Program {
    /// Builds a command that gets no input and none of the user's `QUORATE_…` variables.
    pub fn command(self) -> Command {
        let mut command = Command::new(self);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        command.stdin(Stdio::null());
        command
    }
}

impl AsRef<OsStr> for Program {
    fn as_ref(&self) -> &OsStr {
        self.0.as_os_str()
    }
}

impl AsRef<Path> for Program {
    fn as_ref(&self) -> &Path {
        self.0
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// Runs `quorate WORDS` to its end.
pub fn quorate(words: &[&str]) -> Said {
    Said::run(PROGRAM.command().args(words))
}

/// The result of a command.
#[derive(Debug)]
pub struct Said {
    /// The exit code.
    pub code: i32,
    /// The standard output.
    pub out: String,
    /// The standard error.
    pub err: String,
}

impl Said {
    /// Runs a command to its end.
    pub fn run(command: &mut Command) -> Said {
        Said::of(command.output().expect("the program starts"))
    }

    /// Reads the output of a command that has exited.
    pub fn of(output: Output) -> Said {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        Said {
            code: output.status.code().expect("an exit code"),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }

    /// The exit code and the whole output, for the message of a failed assertion.
    pub fn all(&self) -> String {
        format!("exit {}\n{}{}", self.code, self.out, self.err)
    }

    /// Checks the exit code.
    #[track_caller]
    pub fn exits(self, code: i32) -> Said {
        assert_eq!(self.code, code, "{}", self.all());
        self
    }

    /// Checks that a text is in the output.
    #[track_caller]
    pub fn says(self, text: &str) -> Said {
        let found = self.out.contains(text) || self.err.contains(text);
        assert!(found, "no `{text}` in: {}", self.all());
        self
    }

    /// Parses the standard output.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|_| panic!("no JSON: {}", self.all()))
    }
}
