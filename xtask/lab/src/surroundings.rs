//! What the libraries need to know about the program that uses them: the toolkit in a clone of
//! quorate, or `quorate-book` on any machine.

use std::path::PathBuf;
use std::sync::OnceLock;

use crate::paths;

/// A book sets this variable for its commands. They then print no notes about this machine.
pub const RECORDED: &str = "QUORATE_RECORDED";

/// The surroundings of this process.
#[derive(Debug)]
pub struct Surroundings {
    /// The directory for downloads and generated files.
    pub cache: PathBuf,
    /// The program behind `cargo xtask`. With `None`, there is no clone of quorate and no agent.
    pub toolkit: Option<PathBuf>,
}

static SURROUNDINGS: OnceLock<Surroundings> = OnceLock::new();

/// Sets the surroundings. Call this first: without it, they are those of the toolkit.
pub fn set(surroundings: Surroundings) {
    SURROUNDINGS.get_or_init(|| surroundings);
}

/// The surroundings of this process.
pub fn get() -> &'static Surroundings {
    SURROUNDINGS.get_or_init(|| Surroundings {
        cache: paths::target(),
        toolkit: Some(paths::program().unwrap_or_else(|_| "xtask".into())),
    })
}

/// A command that a message can suggest. It is shown as the user of this program types it.
#[derive(Clone, Copy, Debug)]
pub enum Hint {
    /// The words that all commands for books start with.
    Book,
    /// Compares the output of chapters with their text.
    Check,
    /// Records the output of chapters.
    Accept,
    /// Lists what this machine lacks.
    Doctor,
    /// Removes leftovers.
    Clean,
}

impl std::fmt::Display for Hint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (toolkit, alone) = match self {
            Hint::Book => ("cargo xtask book", "quorate-book"),
            Hint::Check => ("cargo xtask book check", "quorate-book check"),
            Hint::Accept => ("cargo xtask book accept", "quorate-book accept"),
            Hint::Doctor => ("cargo xtask doctor", "quorate-book doctor"),
            Hint::Clean => ("cargo xtask cluster gc", "quorate-book clean"),
        };
        f.write_str(if get().toolkit.is_some() { toolkit } else { alone })
    }
}
