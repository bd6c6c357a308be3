//! Connects a built book to its repository, whose address is known only at the time of the build.

use std::process::Command;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::project::{Project, git};

/// A remote on any other server may be private, and its files have addresses of an unknown form.
const FORGES: [&str; 2] = ["github.com", "gitlab.com"];
/// How a page writes the command that clones the repository.
const CLONE: &str = "`git clone URL quorate`";

/// A link from a page of quorate's own book to another file of the repository.
static FILE_LINK: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\[([^\[\]]+)\]\((?:\.\./){2,}(examples/[^)]+|[A-Z]+\.md)\)")
        .expect("a constant that compiles")
});

/// The keys of mdBook's configuration that follow from the repository, with their values. `is_set`
/// tells which keys the author has chosen.
pub fn settings(project: &Project, is_set: impl Fn(&str) -> bool) -> Vec<(&'static str, String)> {
    let mut settings = Vec::new();
    // With a domain of its own, a site starts at the root.
    if !is_set("output.html.cname") {
        settings.extend(
            github_name()
                .and_then(|name| pages_path(&name))
                .map(|path| ("output.html.site-url", path)),
        );
    }
    if project.is_own() {
        settings.extend(address(project).map(|url| ("output.html.git-repository-url", url)));
    }
    settings.retain(|(key, _)| !is_set(key));
    settings
}

/// In quorate's own book, points the links to other files at the repository, and those to the
/// manual at its built pages.
#[derive(Debug)]
pub(crate) struct Links {
    address: Option<String>,
}

impl Links {
    /// `None` for any other book.
    pub(crate) fn of(project: &Project) -> Option<Links> {
        project.is_own().then(|| Links { address: address(project) })
    }

    pub(crate) fn put_into(&self, page: &str) -> String {
        with_built_links(&with_links(page, self.address.as_deref()))
    }
}

/// Without an address, only the text of each link remains. It names the path in a clone.
fn with_links(page: &str, address: Option<&str>) -> String {
    let Some(address) = address else { return FILE_LINK.replace_all(page, "$1").into_owned() };
    let link = |found: &Captures<'_>| match &found[2] {
        "README.md" => format!("[{}]({address})", &found[1]),
        path => format!("[{}]({address}/blob/HEAD/{path})", &found[1]),
    };
    FILE_LINK.replace_all(page, link).replace(CLONE, &CLONE.replace("URL", address))
}

/// `OWNER/REPOSITORY`, in a workflow of GitHub.
fn github_name() -> Option<String> {
    std::env::var("GITHUB_REPOSITORY").ok().filter(|name| is_repository_name(name))
}

/// The web address of the repository.
fn address(project: &Project) -> Option<String> {
    if let Some(name) = github_name() {
        let server = std::env::var("GITHUB_SERVER_URL");
        return Some(format!("{}/{name}", server.as_deref().unwrap_or("https://github.com")));
    }
    let mut git = Command::new("git");
    git.args(["config", "--get", "remote.origin.url"]).current_dir(git::checkout(project)?);
    web_address(String::from_utf8(git.output().ok()?.stdout).ok()?.trim())
}

/// Builds the address from the server and the name alone, because a remote can contain a password.
pub fn web_address(remote: &str) -> Option<String> {
    let (authority, path) = match remote.split_once("://") {
        Some((_, rest)) => rest.split_once('/')?,
        None => remote.split_once(':')?,
    };
    let server = authority.rsplit('@').next()?.split(':').next()?;
    let name = path.trim_matches('/').trim_end_matches(".git");
    (FORGES.contains(&server) && is_repository_name(name))
        .then(|| format!("https://{server}/{name}"))
}

fn is_repository_name(name: &str) -> bool {
    name.contains('/') && name.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
}

/// The path below which GitHub Pages serves a repository. `None` for the root.
fn pages_path(name: &str) -> Option<String> {
    let (owner, repository) = name.split_once('/')?;
    let is_root = repository.eq_ignore_ascii_case(&format!("{owner}.github.io"));
    (!is_root).then(|| format!("/{repository}/"))
}

/// The manual's directory, both below the book's directory and below its built pages.
pub(crate) const MANUAL: &str = "authors";

/// Changes the links of a page from the manual's sources to its pages.
fn with_built_links(page: &str) -> String {
    page.replace(&format!("](../{MANUAL}/src/"), &format!("]({MANUAL}/"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn address_has_no_password_and_no_local_path() {
        for remote in [
            "https://me:secret@github.com/a/b.git",
            "git@github.com:a/b.git",
            "ssh://git@github.com:22/a/b/",
        ] {
            assert_eq!(web_address(remote).unwrap(), "https://github.com/a/b");
        }
        for remote in [
            "",
            "/srv/a/b",
            "file:///srv/a/b",
            "git@internal:a/b",
            "https://github.com/a/b?token=secret",
        ] {
            assert_eq!(web_address(remote), None, "{remote}");
        }
    }

    #[test]
    fn pages_of_a_project_are_below_its_name() {
        assert_eq!(pages_path("someone/quorate").unwrap(), "/quorate/");
        assert_eq!(pages_path("Someone/someone.github.io"), None);
    }

    #[test]
    fn examples_link_to_the_repository_if_it_is_known() {
        let page = "[a](../../examples/a/README.md) [b](b.md) `git clone URL quorate`";
        let linked = "[a](https://x/blob/HEAD/examples/a/README.md) [b](b.md) \
                      `git clone https://x quorate`";
        assert_eq!(with_links(page, Some("https://x")), linked);
        assert_eq!(with_links(page, None), "a [b](b.md) `git clone URL quorate`");
        let sub_page = with_links("[a](../../../SECURITY.md)", Some("https://x"));
        assert_eq!(sub_page, "[a](https://x/blob/HEAD/SECURITY.md)");
    }

    #[test]
    fn only_links_to_the_manual_change() {
        let page = "[a](../authors/src/start.md#install) [b](sites.md) `../authors/src/`";
        let built = "[a](authors/start.md#install) [b](sites.md) `../authors/src/`";
        assert_eq!(with_built_links(page), built);
    }
}
