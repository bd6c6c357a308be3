//! A book in a temporary directory, and the program that runs it.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

pub(crate) const XTASK: &str = env!("CARGO_BIN_EXE_xtask");

/// The path of `quorate-book`. It belongs to another package, so `cargo test` has not built it.
pub(crate) static PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| lab::cargo::build("quorate-book", &["--workspace", "--quiet"]).unwrap());

/// A book with one chapter.
pub(crate) struct Book {
    parent: tempfile::TempDir,
    /// The name of its only chapter. The names of its containers start with it.
    name: &'static str,
}

impl Book {
    /// A directory that has no book yet.
    pub(crate) fn empty(name: &'static str) -> Book {
        let book = Book { parent: tempfile::tempdir().unwrap(), name };
        fs::create_dir(book.path("")).unwrap();
        book
    }

    /// A book whose chapter has the keys `header` in line 1, and `body` from line 3.
    pub(crate) fn new(name: &'static str, header: &str, body: &str) -> Book {
        let book = Book::empty(name);
        book.write("book.toml", "[preprocessor.quorate]\n");
        book.write("src/SUMMARY.md", format!("- [A](./{name}.md)\n"));
        book.set(header, body);
        book
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.parent.path().join("book").join(file)
    }

    pub(crate) fn write(&self, file: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), bytes).unwrap();
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    /// Replaces the chapter.
    pub(crate) fn set(&self, header: &str, body: &str) {
        self.write(&self.file(), format!("<!-- quorate: {header} -->\n# A\n{body}"));
    }

    /// The path of the chapter in the book.
    pub(crate) fn file(&self) -> String {
        format!("src/{}.md", self.name)
    }

    /// A shell command in the book's directory. It finds `quorate-book`, but not cargo.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let programs = PROGRAM.parent().unwrap();
        let mut command = Command::new("/bin/bash");
        command.args(["-ec", script]).current_dir(self.path(""));
        command.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", programs.display()));
        command.env("XDG_CACHE_HOME", lab::paths::target().join("authors")).env("CI", "true");
        command
    }

    /// Runs `quorate-book`, checks its exit code, and returns its output.
    #[track_caller]
    pub(crate) fn run(&self, arguments: &str, code: i32) -> String {
        run(&mut self.shell(&format!("quorate-book {arguments}")), code)
    }

    /// Builds the pages, and returns that of the chapter.
    pub(crate) fn page(&self) -> String {
        self.run("build --out ../site", 0);
        self.read(&format!("../site/{}.html", self.name))
    }

    /// The names of the chapter's containers, running or not.
    pub(crate) fn containers(&self) -> String {
        let filter = format!("name=quorate-book-{}-", self.name);
        run(Command::new("docker").args(["ps", "-a", "--format={{.Names}}", "-f", &filter]), 0)
    }
}

/// Runs a command, checks its exit code, and returns its output and its errors.
#[track_caller]
pub(crate) fn run(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{command:?}\n{text}");
    text
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in\n{text}");
    }
}

/// Waits until `condition` holds. The deadline only ends a test that would otherwise hang.
#[track_caller]
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_mins(5), "gave up waiting for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
