//! Generates the benchmark's configuration for CFEngine, and in mgmt's format.
//! Each tool must create the same N files with mode 0644 and different contents of 100 bytes.

use std::fmt::Write as _;
use std::path::Path;

/// The part of the content that all files share.
pub(super) const FILLER: &str =
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";

/// The content of file number `at`, without the newline.
pub(super) fn line(at: usize) -> String {
    format!("{at:08} {FILLER}")
}

/// The content of file number `at`.
pub(super) fn content(at: usize) -> String {
    line(at) + "\n"
}

/// The name of file number `at`.
pub(super) fn name(at: usize) -> String {
    format!("f{at:06}")
}

/// A graph file in mgmt's format, without `language`.
pub(super) fn mgmt(n: usize, target: &Path) -> String {
    let target = target.display();
    let mut text = "graph: bench\nresources:\n  file:\n".to_owned();
    for at in 0..n {
        let (name, line) = (name(at), line(at));
        // Writing to a string cannot fail.
        let _ok = write!(
            text,
            "  - name: {name}\n    path: {target}/{name}\n    mode: '0644'\n    content: \
             \"{line}\\n\"\n"
        );
    }
    text
}

/// A policy for `cf-agent`.
pub(super) fn cfengine(n: usize, target: &Path) -> String {
    let target = target.display();
    let mut text = "body common control\n{\n  bundlesequence => { \"main\" };\n}\n\
        body perms m644\n{\n  mode => \"644\";\n  rxdirs => \"false\";\n}\n\
        body agent control\n{\n  ifelapsed => \"0\";\n}\nbundle agent main\n{\nfiles:\n"
        .to_owned();
    for at in 0..n {
        let (name, line) = (name(at), line(at));
        let _ok = write!(
            text,
            "  \"{target}/{name}\"\n    create => \"true\",\n    perms => \
             m644,\n    content => \"{line}$(const.n)\";\n"
        );
    }
    text + "}\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_holds_100_bytes_of_its_own() {
        assert!([0, 7, 99_999].iter().all(|at| content(*at).len() == 100));
        assert_ne!(content(1), content(2));
    }

    #[test]
    fn each_tool_gets_all_files() {
        let target = Path::new("/t");
        for text in [mgmt(3, target), cfengine(3, target)] {
            assert!((0..3).all(|at| text.contains(&line(at))), "{text}");
            assert!((0..3).all(|at| text.contains(&format!("/t/{}", name(at)))), "{text}");
        }
    }
}
