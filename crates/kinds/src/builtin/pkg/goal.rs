//! The declared state of one package, and its comparison with the installed packages.

use super::database::{Database, Package};
use super::versions::{Upgrade, Versions};

/// The value of the field `state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Installed,
    Uninstalled,
    Newest,
    /// A whole version, or the start of one followed by `*`.
    Version(String),
}

impl State {
    pub(super) fn parse(text: &str) -> Option<State> {
        match text {
            "installed" => Some(State::Installed),
            "uninstalled" => Some(State::Uninstalled),
            "newest" => Some(State::Newest),
            _ => {
                let start = text.trim_suffix('*');
                let is_version = start.starts_with(|c: char| c.is_ascii_digit())
                    && start.chars().all(|c| c.is_ascii_alphanumeric() || ".+-~:_^".contains(c))
                    && !text.ends_with('-');
                is_version.then(|| State::Version(text.to_owned()))
            }
        }
    }
}

/// Whether a package manager takes `name` for the name of one package. It would take other texts
/// for an option, a pattern, a file, or a request to remove a package (`nginx-`).
pub(super) fn is_package_name(name: &str) -> bool {
    let is_word = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_alphanumeric())
            && word.chars().all(|c| c.is_ascii_alphanumeric() || ".+-_".contains(c))
            && !["-", ".deb", ".rpm"].iter().any(|end| word.ends_with(end))
    };
    name.splitn(2, ':').all(is_word)
}

/// A change of what the package manager notes about an installed package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// Protects the package from `apt autoremove`.
    Manual,
    Hold,
    Unhold,
    /// Lets `apt autoremove` remove a part, which apt takes for a wish of the user.
    Automatic,
}

impl Mark {
    /// The marks that a goal can ask for.
    pub(super) const ALL: [Mark; 3] = [Mark::Manual, Mark::Hold, Mark::Unhold];

    /// The step in the outcome of a run.
    pub(super) fn step(self) -> &'static str {
        match self {
            Mark::Manual => "automatic mark removed",
            Mark::Hold => "hold set",
            Mark::Unhold => "hold removed",
            Mark::Automatic => "automatic mark set",
        }
    }
}

/// The declaration of one `pkg` resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Goal {
    /// The name, which may end in an architecture such as `:i386`.
    pub(super) name: String,
    pub(super) state: State,
    /// The absolute path of the file to install, if the package comes from no source.
    pub(super) file: Option<String>,
    /// `None` leaves a hold alone.
    pub(super) hold: Option<bool>,
    pub(super) allow_downgrade: bool,
    pub(super) allow_untrusted: bool,
    /// The goals that need the same transaction as this one.
    pub(super) companions: Vec<Goal>,
    /// The other packages that get a certain version with this one. A transaction finds them.
    pub(super) parts: Versions,
    /// The earlier upgrades of the package, if a rollback is to take them back.
    pub(super) upgrades: Vec<Upgrade>,
}

impl Goal {
    pub(super) fn removes(&self) -> bool {
        self.state == State::Uninstalled
    }

    /// The subject of an error, such as `installing nginx`.
    pub(super) fn action(&self) -> String {
        format!("{} {}", if self.removes() { "removing" } else { "installing" }, self.name)
    }

    /// Whether the right files are installed. Any version meets `newest`, because the database does
    /// not know which versions exist.
    pub(super) fn is_met(&self, database: &Database) -> bool {
        let pattern = match &self.state {
            State::Uninstalled => return database.present(&self.name).is_none(),
            State::Installed | State::Newest => "*",
            State::Version(pattern) => pattern,
        };
        match database.present(&self.name) {
            Some(package) => package.works() && package.has_version(pattern),
            None => database.provider(&self.name, pattern).is_some(),
        }
    }

    /// The marks that the installed package lacks.
    pub(super) fn marks(&self, database: &Database) -> Vec<Mark> {
        let package = database.present(&self.name);
        package.map(|package| self.marks_of(package)).unwrap_or_default()
    }

    pub(super) fn marks_of(&self, package: &Package) -> Vec<Mark> {
        let is_needed = |mark: &Mark| match mark {
            Mark::Manual => package.automatic,
            Mark::Hold => self.hold == Some(true) && !package.held,
            Mark::Unhold => self.hold == Some(false) && package.held,
            Mark::Automatic => false,
        };
        Mark::ALL.into_iter().filter(|mark| !self.removes() && is_needed(mark)).collect()
    }
}
