//! Creates keys and secrets with the `age` program.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::Said;

/// A private key in a temporary folder.
pub struct Age {
    folder: tempfile::TempDir,
}

impl Age {
    /// Creates a key. Without `age`, reports the test as skipped and returns `None`.
    pub fn key() -> Option<Age> {
        if Command::new("age").arg("--version").output().is_err() {
            crate::skip("the tests of secrets need age");
            return None;
        }
        let age = Age { folder: tempfile::tempdir().expect("a temporary folder") };
        Said::run(Command::new("age-keygen").arg("-o").arg(age.path())).exits(0);
        Some(age)
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("key")
    }

    /// The flag that passes the key to quorate.
    pub fn flag(&self) -> String {
        format!("--age-identity={}", self.path().display())
    }

    /// Writes `text` to an encrypted file.
    pub fn encrypt(&self, text: &str, file: &Path) {
        let mut command = Command::new("age");
        command.args(["--encrypt", "--identity"]).arg(self.path()).arg("-o").arg(file);
        let mut age = command.stdin(Stdio::piped()).spawn().expect("age starts");
        age.stdin.take().expect("a pipe").write_all(text.as_bytes()).expect("age reads");
        assert!(age.wait().expect("age ends").success());
    }
}
