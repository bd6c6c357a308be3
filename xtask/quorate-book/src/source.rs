//! Finds the repository and the commit that this program was built from, so that a workflow can
//! install the same version.

use std::fs;
use std::path::Path;

use chapters::project::git;
use chapters::render::repository::web_address;

/// A version that `cargo install --git ADDRESS --rev COMMIT` finds.
pub(crate) struct ProgramSource {
    pub(crate) address: String,
    pub(crate) commit: String,
}

impl ProgramSource {
    /// `None` if the program was not built from a git repository that still exists.
    pub(crate) fn find() -> Option<ProgramSource> {
        // The workflow that makes a release sets this variable.
        if let Some(released) = option_env!("QUORATE_BOOK_SOURCE") {
            return ProgramSource::parse(released);
        }
        match installed_by_cargo() {
            Some(source) => match source.address.strip_prefix("file://") {
                Some(clone) => of_clone(Path::new(clone), &source.commit).or(Some(source)),
                None => Some(source),
            },
            None => of_clone(Path::new(env!("CARGO_MANIFEST_DIR")), "HEAD"),
        }
    }

    /// The action of this version, as a workflow names it. `None` if it is not on GitHub.
    pub(crate) fn action(&self) -> Option<String> {
        let address = web_address(&self.address)?;
        Some(format!("{}@{}", address.strip_prefix("https://github.com/")?, self.commit))
    }

    /// Reads a text like `https://host/path?tag=v1#COMMIT`.
    fn parse(text: &str) -> Option<ProgramSource> {
        let (address, commit) = text.rsplit_once('#')?;
        let address = without_password(address.split('?').next()?)?;
        Some(ProgramSource { address, commit: commit.to_owned() })
    }
}

/// What `cargo install --git` has noted, beside the directory of this program.
fn installed_by_cargo() -> Option<ProgramSource> {
    let program = std::env::current_exe().ok()?;
    let list = fs::read_to_string(program.parent()?.parent()?.join(".crates.toml")).ok()?;
    let line = list.lines().find(|line| line.starts_with("\"quorate-book "))?;
    ProgramSource::parse(line.split_once("(git+")?.1.rsplit_once(")\"")?.0)
}

/// The clone's origin, if that has the commit. Otherwise the clone itself.
fn of_clone(directory: &Path, revision: &str) -> Option<ProgramSource> {
    let ask = |arguments: &[&str]| git::answer(directory, arguments).filter(|it| !it.is_empty());
    // An unpacked archive may lie inside an unrelated repository.
    ask(&["cat-file", "-t", &format!("{revision}:xtask/quorate-book/Cargo.toml")])?;
    let commit = ask(&["rev-parse", revision])?;

    let is_pushed = ask(&["branch", "--remotes", "--contains", &commit, "origin/*"]).is_some();
    let origin = ask(&["remote", "get-url", "origin"]).filter(|_| is_pushed);
    let address = match origin.and_then(|origin| web_address(&origin).or(without_password(&origin)))
    {
        Some(address) => address,
        None => format!("file://{}", ask(&["rev-parse", "--show-toplevel"])?),
    };
    Some(ProgramSource { address, commit })
}

/// A URL that may go into a public file. `None` for a path, or another form that cargo rejects.
fn without_password(address: &str) -> Option<String> {
    let (scheme, rest) = address.split_once("://")?;
    let (authority, path) = rest.split_once('/')?;
    let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));
    // With https, the user's name alone can be a token.
    let keeps_user = scheme == "ssh" && !user.contains(':');
    Some(format!("{scheme}://{}/{path}", if keeps_user { authority } else { server }))
}
