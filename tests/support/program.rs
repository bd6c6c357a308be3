//! The path of the agent that the tests run.

use std::ffi::OsStr;
use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

/// The program under test. Its path comes from the environment variable `QUORATE_AGENT`, and
/// defaults to the binary that cargo built with the tests. `cargo xtask test` sets the variable to
/// an optimised build, which makes the tests much faster.
pub(crate) const PROGRAM: Program = Program;

/// The path of the program under test. A string constant would not work, because the path is known
/// only at run time. This unit struct provides the path through `AsRef` and `Display`.
#[derive(Clone, Copy)]
pub(crate) struct Program;

impl Program {
    fn path(self) -> &'static str {
        static PATH: OnceLock<String> = OnceLock::new();
        let built = || env!("CARGO_BIN_EXE_quorate").to_owned();
        PATH.get_or_init(|| std::env::var("QUORATE_AGENT").unwrap_or_else(|_| built()))
    }
}

impl AsRef<OsStr> for Program {
    fn as_ref(&self) -> &OsStr {
        self.path().as_ref()
    }
}

impl AsRef<Path> for Program {
    fn as_ref(&self) -> &Path {
        self.path().as_ref()
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path())
    }
}
