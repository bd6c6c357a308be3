//! Checks the style of each Rust file: module documentation, line length, and the use of `unwrap`
//! and `allow`. This module also finds paths that exist only on one machine.

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::finding::Finding;
use super::source::Source;

/// Maximum length of a line in characters.
const COLUMNS: usize = 100;

/// Checks a Rust file against this module's rules.
pub(super) fn check(source: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    if !source.text.starts_with("//! ") {
        let message = "does not begin with `//!`: say what the module is for";
        found.push(Finding::new(&source.path, 1, message));
    }
    for (index, line) in source.text.lines().enumerate() {
        let columns = line.chars().count();
        if columns > COLUMNS {
            let message = format!("the line has {columns} characters; the limit is {COLUMNS}");
            found.push(Finding::new(&source.path, index + 1, message));
        }
    }
    let mut habits = Habits { source, found };
    habits.visit_file(&source.tree);
    habits.found
}

struct Habits<'a> {
    source: &'a Source,
    found: Vec<Finding>,
}

impl Visit<'_> for Habits<'_> {
    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        let line = call.method.span().start().line;
        if call.method == "unwrap" && !self.source.in_test(line) {
            let message = "`unwrap` outside tests; handle the error, or use `expect` with a reason";
            self.found.push(Finding::new(&self.source.path, line, message));
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        let line = attribute.span().start().line;
        if attribute.path().is_ident("allow") {
            let message = "replace `#[allow]` with `#[expect]` and a reason, so rustc warns when \
                 it is no longer needed";
            self.found.push(Finding::new(&self.source.path, line, message));
        }
        if attribute.path().is_ident("ignore") && attribute.meta.require_name_value().is_err() {
            let message =
                "`#[ignore]` has no reason; say what the test needs, such as \"needs etcd\"";
            self.found.push(Finding::new(&self.source.path, line, message));
        }
    }
}

/// Finds paths that exist only on one machine. `here` lists such paths for this machine, for
/// example the repository's root.
pub(super) fn check_machine_paths(path: &str, text: &str, here: &[String]) -> Vec<Finding> {
    // Build these paths from pieces, so that the check does not find them in this source file.
    let common = [["/Us", "ers/"].concat(), ["/root", "/."].concat()];
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        for word in here.iter().chain(&common) {
            if let Some(at) = line.find(word.as_str()) {
                // Match only at the start of a path, so that a search for `/work` ignores
                // `/srv/work`.
                let begins = !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '.');
                // The book copies keys to nodes, as in `h1:/root` followed by `/.ssh`.
                let is_on_node = line[..at].ends_with(':') && line[at..].contains("/.ssh/");
                if begins && !is_on_node {
                    let message = format!("contains a machine-specific path: `{word}`");
                    found.push(Finding::new(path, index + 1, message));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<(usize, String)> {
        let source = Source::parse("src/x.rs", text).expect("the fixture is Rust");
        let first_word = |finding: Finding| {
            (finding.line, finding.message.split([';', ':']).next().unwrap().into())
        };
        check(&source).into_iter().map(first_word).collect()
    }

    #[test]
    fn each_broken_rule_is_reported_with_its_line() {
        for (text, expected) in [
            ("//! For x.\nfn f() { a.expect(\"b\"); }", vec![]),
            ("fn f() {}", vec![(1, "does not begin with `//!`")]),
            ("//! For x.\nfn f() {\n a.unwrap();\n}", vec![(3, "`unwrap` outside tests")]),
            ("//! For x.\n#[test]\nfn f() { a.unwrap(); }", vec![]),
            (
                "//! For x.\n#[allow(dead_code)]\nfn f() {}",
                vec![(
                    2,
                    "replace `#[allow]` with \
                 `#[expect]` and a reason, so rustc warns when it is no longer needed",
                )],
            ),
            ("//! For x.\n#[test]\n#[ignore]\nfn f() {}", vec![(3, "`#[ignore]` has no reason")]),
            ("//! For x.\n#[test]\n#[ignore = \"needs etcd\"]\nfn f() {}", vec![]),
        ] {
            let expected: Vec<(usize, String)> =
                expected.into_iter().map(|(line, text)| (line, text.into())).collect();
            assert_eq!(found(text), expected, "{text}");
        }
    }

    #[test]
    fn columns_count_characters() {
        let line = |signs: usize| format!("//! For x.\n// {}\n", "é".repeat(signs));
        assert!(found(&line(97)).is_empty());
        assert_eq!(found(&line(98)), [(2, "the line has 101 characters".to_owned())]);
    }

    #[test]
    fn paths_of_one_machine_are_found() {
        let here = ["/work/tree".to_owned()];
        for (text, count) in [
            ("see /work/tree/src", 1),
            ("see /srv/work/tree", 0),
            (concat!("/Us", "ers/ann/x"), 1),
            ("/usr/bin/etcd", 0),
        ] {
            assert_eq!(check_machine_paths("a.md", text, &here).len(), count, "{text}");
        }
    }
}
