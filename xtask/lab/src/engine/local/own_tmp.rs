//! Gives each cluster of plain processes a directory of its own for the two harmless examples.
//!
//! They name fixed paths below `/tmp`, which suit containers. On this machine, such a path may
//! belong to another user, another cluster or another program. So it is replaced in the files and
//! commands that go to a node, and changed back in the output of the commands.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::{Captures, Regex};

/// The start of such a path, after a character that cannot belong to a longer path.
static EXAMPLE_PATH: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(^|[^\w.}])/tmp/(hello-|mgmt[A-E])").expect("the pattern is a constant")
});

/// The directory that replaces `/tmp` for the examples of one cluster.
pub(super) struct OwnTmp {
    pub(super) path: PathBuf,
}

impl OwnTmp {
    /// `root` is the folder of the local engine, and `network` the name of the cluster's network.
    pub(super) fn new(root: &Path, network: &str) -> OwnTmp {
        OwnTmp { path: root.join("examples").join(network) }
    }

    /// Redirects the paths of the examples in a text. Doing so twice changes nothing more.
    pub(super) fn redirect<'a>(&self, text: &'a str) -> Cow<'a, str> {
        EXAMPLE_PATH.replace_all(text, |found: &Captures<'_>| {
            format!("{}{}/{}", &found[1], self.path.display(), &found[2])
        })
    }

    /// Changes the paths back in the output of a command.
    pub(super) fn restore(&self, output: Vec<u8>) -> Vec<u8> {
        match String::from_utf8(output) {
            Ok(text) => text.replace(&format!("{}/", self.path.display()), "/tmp/").into_bytes(),
            Err(binary) => binary.into_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_the_examples_leave_tmp() {
        let own = OwnTmp::new(Path::new("/tmp/lab"), "n");
        for (text, wanted) in [
            ("root: /tmp/hello-{{ me.host }}", "root: /tmp/lab/examples/n/hello-{{ me.host }}"),
            ("/tmp/mgmtA/fA", "/tmp/lab/examples/n/mgmtA/fA"),
            ("/tmp/mgmt/mine /tmp/hello", "/tmp/mgmt/mine /tmp/hello"),
            ("/var/tmp/hello-h1", "/var/tmp/hello-h1"),
        ] {
            assert_eq!(own.redirect(text), wanted);
            assert_eq!(own.redirect(wanted), wanted, "a second time");
            assert_eq!(own.restore(wanted.into()), text.as_bytes());
        }
    }
}
