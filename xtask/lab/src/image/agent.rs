//! Builds the programs of this workspace that go into images: the agent and `netshim`.
//!
//! By default, nodes run the debug version of the agent. This saves minutes of build time, because
//! cargo has already compiled the dependencies in debug mode for `xtask`. If an up-to-date
//! optimised agent exists, nodes run that one instead. `test --full` builds the optimised agent.
//! `package` and `bench` build the agent with the profile `dist`.
//!
//! Cargo is started only if a source file has changed since the last build in this checkout. Cargo
//! then decides what to rebuild.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::sources::Given;
use super::stamp::{self, Seen};
use crate::cargo;
use crate::paths::{self, Exit};

/// The command that builds the debug agent. With `--workspace`, the dependencies get the same Cargo
/// features as in the build of `xtask`, so cargo need not compile them again.
pub(crate) const COMMAND: &str = "cargo build --workspace --bin quorate";
const AGENT: Program =
    Program { name: "the agent", command: COMMAND, file: "quorate", memory: "agent.json" };
/// The release build of the agent, which is the build of `cargo install`.
const OPTIMISED: Program = Program {
    name: "the optimised agent",
    command: "cargo build --release --locked --package quorate --bin quorate",
    file: "quorate",
    memory: "optimised.json",
};
/// The agent of the packages, with all optimisations.
const DIST: Program = Program {
    name: "the agent for packages",
    command: "cargo build --profile dist --locked --package quorate --bin quorate",
    file: "quorate",
    memory: "dist.json",
};
const SHIM: Program = Program {
    name: "netshim, which delays packets,",
    command: "cargo build --workspace --bin netshim",
    file: "netshim",
    memory: "netshim.json",
};

/// A program that cargo builds.
struct Program {
    name: &'static str,
    command: &'static str,
    /// The file name of the built program.
    file: &'static str,
    /// The file that records the state of the sources at the last build.
    memory: &'static str,
}

/// The metadata of a binary and of its source files after the last successful build.
#[derive(Serialize, Deserialize)]
struct Memory {
    /// The path of the checkout in which the binary was built. If the target folder is copied to
    /// another checkout, the path no longer matches and the binary counts as out of date.
    root: PathBuf,
    /// The path of the binary, as cargo has reported it.
    program: PathBuf,
    /// The timestamps and the size of each source file and of the program.
    files: Vec<Seen>,
}

impl Memory {
    /// Records a build. Returns `None` if a source changed after the build began, because the
    /// program may not include that change.
    fn new(root: &Path, began: SystemTime, sources: &[PathBuf], program: &Path) -> Option<Memory> {
        let mut files: Vec<Seen> = sources.iter().filter_map(|path| stamp::look(path)).collect();
        if files.iter().any(|seen| seen.is_newer(began)) {
            return None;
        }
        files.extend(stamp::look(program));
        Some(Memory { root: root.to_owned(), program: program.to_owned(), files })
    }

    fn holds(&self, root: &Path) -> bool {
        self.root == root && stamp::unchanged(&self.files)
    }
}

/// Returns the path of the agent binary. A path from the user takes precedence. Otherwise, the
/// function looks for an up-to-date binary from an earlier build. Returns `None` if a build is
/// needed.
pub(crate) fn fresh(given: &Given) -> Option<PathBuf> {
    if let Some(path) = &given.agent {
        return Some(path.clone());
    }
    OPTIMISED.fresh().or_else(|| AGENT.fresh())
}

/// Builds the optimised agent, unless it is up to date.
///
/// # Errors
/// Fails if cargo is missing or exits with an error.
pub async fn optimised() -> anyhow::Result<PathBuf> {
    OPTIMISED.current().await
}

/// Builds the agent with the profile `dist`, unless it is up to date.
///
/// # Errors
/// The same as for [`build`].
pub(crate) async fn dist() -> anyhow::Result<PathBuf> {
    DIST.current().await
}

/// Builds the agent. The output of cargo goes to the terminal.
///
/// # Errors
/// Fails if cargo is missing or exits with an error.
pub(crate) async fn build() -> anyhow::Result<PathBuf> {
    AGENT.build().await
}

/// The path of `netshim`. Builds it unless it is up to date.
///
/// # Errors
/// Fails if cargo is missing or exits with an error.
pub async fn shim() -> anyhow::Result<PathBuf> {
    SHIM.current().await
}

impl Program {
    async fn current(&self) -> anyhow::Result<PathBuf> {
        match self.fresh() {
            Some(path) => Ok(path),
            None => self.build().await,
        }
    }

    fn fresh(&self) -> Option<PathBuf> {
        let memory: Memory = stamp::read(self.memory)?;
        memory.holds(paths::root()).then_some(memory.program)
    }

    async fn build(&self) -> anyhow::Result<PathBuf> {
        let began = SystemTime::now();
        let command = cargo::reporting(&Vec::from_iter(self.command.split(' ').skip(1)));
        let child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .map_err(|e| Exit::error(Exit::MISSING, format!("cargo could not be started: {e}")))?;
        let output = child.wait_with_output().await?;
        if !output.status.success() {
            return Err(Exit::error(
                Exit::FAILED,
                format!("{} does not build: {} failed", self.name, self.command),
            ));
        }

        let binary = cargo::built_program(self.file, &output)?;
        if let Some(memory) = Memory::new(paths::root(), began, &inputs(&binary), &binary) {
            stamp::write(self.memory, &memory);
        }
        Ok(binary)
    }
}

/// The files that a binary is built from. Cargo lists the sources beside it, for tools like this.
fn inputs(binary: &Path) -> Vec<PathBuf> {
    let listed = std::fs::read_to_string(binary.with_extension("d")).unwrap_or_default();
    let mut inputs = sources(&listed);
    let shared = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"];
    inputs.extend(shared.map(|name| paths::root().join(name)));
    let libraries = std::fs::read_dir(paths::root().join("crates")).into_iter().flatten();
    inputs.extend(libraries.flatten().map(|library| library.path().join("Cargo.toml")));
    inputs
}

/// Parses the source paths from a dependency file (`.d`) that cargo wrote. The format is
/// `target: source source`, with escaped spaces.
fn sources(listed: &str) -> Vec<PathBuf> {
    let Some((_, list)) = listed.lines().next().unwrap_or_default().split_once(": ") else {
        return Vec::new();
    };
    let marked = list.replace("\\ ", "\u{0}");
    marked
        .split(' ')
        .filter(|s| !s.is_empty())
        .map(|s| Path::new(&s.replace('\u{0}', " ")).into())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::time::{Duration, SystemTime};

    use super::{Memory, sources};
    use crate::paths;

    /// Returns the line of `source` that reads the environment variable `QUORATE_CHECKOUT`. That
    /// line makes cargo rebuild the program when the checkout's path changes.
    fn mark(source: &str) -> String {
        let text = std::fs::read_to_string(paths::root().join(source)).unwrap();
        text.lines().find(|line| line.contains("(\"QUORATE_CHECKOUT\")")).unwrap().to_owned()
    }

    #[test]
    fn program_of_another_checkout_is_rebuilt() {
        let folder = tempfile::tempdir().unwrap();
        let config = std::fs::read(paths::root().join(".cargo/config.toml")).unwrap();
        let mark = mark("src/lib.rs");
        for source in [
            "xtask/netshim/src/main.rs",
            "xtask/lab/src/lib.rs",
            "xtask/launcher/src/main.rs",
            "xtask/tests/main.rs",
        ] {
            assert_eq!(self::mark(source), mark, "{source}");
        }
        let package = "[package]\nname = \"one\"\nedition = \"2024\"\n[workspace]\n";
        let checkouts = ["first", "second"].map(|name| {
            let root = folder.path().join(name);
            for folder in [".cargo", "src"] {
                std::fs::create_dir_all(root.join(folder)).unwrap();
            }
            std::fs::write(root.join(".cargo/config.toml"), &config).unwrap();
            std::fs::write(root.join("Cargo.toml"), package).unwrap();
            let main = format!("{mark}\nfn main() {{ print!(\"{name}\") }}\n");
            std::fs::write(root.join("src/main.rs"), main).unwrap();
            root
        });
        let run = |root: &Path| {
            let mut cargo = paths::cargo();
            cargo.args(["run", "--quiet", "--offline"]).current_dir(root);
            cargo.env("CARGO_TARGET_DIR", "target").env("CARGO_BUILD_BUILD_DIR", "target");
            let output = cargo.output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        assert_eq!(run(&checkouts[0]), "first");
        std::fs::rename(checkouts[0].join("target"), checkouts[1].join("target")).unwrap();
        assert_eq!(run(&checkouts[1]), "second");
    }

    #[test]
    fn memory_ends_with_checkout_or_source_changes() {
        let folder = tempfile::tempdir().unwrap();
        let [source, program] = ["main.rs", "quorate"].map(|name| folder.path().join(name));
        std::fs::write(&source, "fn main() {}").unwrap();
        std::fs::write(&program, "built").unwrap();
        let (ours, later) = (Path::new("/ours"), SystemTime::now() + Duration::from_secs(60));
        let sources = [source.clone()];
        let memory = Memory::new(ours, later, &sources, &program).unwrap();
        assert!(memory.holds(ours));
        assert!(!memory.holds(Path::new("/a/copy/of/it")));
        assert!(Memory::new(ours, SystemTime::UNIX_EPOCH, &sources, &program).is_none());
        std::fs::write(&source, "fn main() { new() }").unwrap();
        assert!(!memory.holds(ours));
    }

    #[test]
    fn dependency_file_may_name_sources_with_spaces() {
        let wanted = ["/a/src/main.rs", "/a/my src/lib.rs"].map(PathBuf::from);
        assert_eq!(sources("/t/quorate: /a/src/main.rs /a/my\\ src/lib.rs\n"), wanted);
        assert_eq!(sources(""), Vec::<PathBuf>::new());
    }
}
