//! The folder of one agent.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::{Agent, PROGRAM, Said};

/// A folder for one test, with a state directory in it.
pub struct Site {
    folder: tempfile::TempDir,
}

impl Site {
    /// Creates an empty folder.
    #[expect(clippy::new_without_default, reason = "a default should not create a folder")]
    pub fn new() -> Self {
        Site { folder: tempfile::tempdir().expect("a temporary folder") }
    }

    /// Creates an empty folder outside `/tmp`. The agent watches the parent folders of its files.
    /// If it watched `/tmp`, it would wake up whenever another program creates a file there.
    pub fn apart() -> Self {
        let folder = tempfile::Builder::new().prefix("quorate-test-").tempdir_in("/var/tmp");
        Site { folder: folder.expect("a temporary folder") }
    }

    /// The folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The state directory.
    pub fn state(&self) -> PathBuf {
        self.path("state")
    }

    /// The path of a file in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file; `DIR` in the text becomes the folder's path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        // Write a temporary file and rename it, so that a reader never sees a partial file.
        let draft = self.path(&format!(".{}.new", name.replace('/', "-")));
        std::fs::write(&draft, self.fill(text)).expect("a file");
        std::fs::rename(&draft, &path).expect("a rename");
        path
    }

    /// The text with `DIR` replaced by the folder's path.
    pub fn fill(&self, text: &str) -> String {
        text.replace("DIR", &self.folder.path().display().to_string())
    }

    /// The content of a file, if it exists.
    pub fn read(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.path(name)).ok()
    }

    /// Starts the agent `h1` with `words` as further arguments.
    pub fn agent(&self, words: &[&str]) -> Agent {
        self.agent_with(None, words)
    }

    /// Like `agent`, but can set one more environment variable.
    pub fn agent_with(&self, variable: Option<(&str, &str)>, words: &[&str]) -> Agent {
        let mut command = PROGRAM.command();
        command.args(["run", "--hostname", "h1", "--prefix"]).arg(self.state());
        command.args(words.iter().map(|word| self.fill(word)));
        command.envs(variable.map(|(name, value)| (name, self.fill(value))));
        self.spawn(command)
    }

    /// Starts a command as the agent of this folder. Each start gets a log file of its own.
    pub fn spawn(&self, command: Command) -> Agent {
        static RUNS: AtomicU32 = AtomicU32::new(0);
        let log = self.path(&format!("log.{}", RUNS.fetch_add(1, Ordering::Relaxed)));
        Agent::spawn(command, self.state(), log)
    }

    /// Runs `quorate WORDS` for the agent of this folder.
    pub fn ask(&self, words: &[&str]) -> Said {
        Said::run(PROGRAM.command().args(words).arg("--prefix").arg(self.state()))
    }
}

/// The mode, and the content or the link target, of each relative path.
pub type Tree = std::collections::BTreeMap<String, (u32, String)>;

/// Reads everything below a directory.
pub fn tree(root: &Path) -> Tree {
    let mut all = Tree::new();
    let mut open = vec![root.to_owned()];
    while let Some(directory) = open.pop() {
        for path in directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
            let Ok(found) = path.symlink_metadata() else { continue };
            let target = path.read_link().map(|target| target.display().to_string());
            let text = target.or_else(|_| std::fs::read_to_string(&path)).unwrap_or_default();
            let name = path.strip_prefix(root).expect("a path below").display().to_string();
            all.insert(name, (std::os::unix::fs::MetadataExt::mode(&found), text));
            open.extend(found.is_dir().then_some(path));
        }
    }
    all
}
