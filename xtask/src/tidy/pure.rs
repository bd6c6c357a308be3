//! Checks the modules that must be free of I/O. These "pure" modules may not use clocks,
//! randomness, async code, files, processes, sockets or threads.

use std::path::Path;

use serde::Deserialize;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::finding::Finding;
use super::permissions::PERMISSIONS;
use super::source::Source;

/// Prefixes of the Rust paths that are forbidden in pure modules. A pure module must be free of
/// I/O, clocks and randomness. [`ENDS`] lists the forbidden suffixes.
const BEGINNINGS: [&[&str]; 9] = [
    &["tokio"],
    &["tokio_util"],
    &["futures_util"],
    &["std", "fs"],
    &["std", "process"],
    &["std", "thread"],
    &["std", "env"],
    &["nix"],
    &["tracing"],
];
const ENDS: [&[&str]; 8] = [
    &["Instant", "now"],
    &["SystemTime", "now"],
    &["Uuid", "new_v4"],
    &["net", "TcpStream"],
    &["net", "TcpListener"],
    &["net", "UdpSocket"],
    &["net", "ToSocketAddrs"],
    &["time", "SystemTime"],
];

/// The files and folders that must be pure.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pure {
    paths: Vec<String>,
    /// The parts of `paths` that do input and output.
    except: Vec<String>,
}

impl Pure {
    pub(super) fn has(&self, file: &str) -> bool {
        let contains = |path: &String| Path::new(file).starts_with(path);
        self.paths.iter().any(contains) && !self.except.iter().any(contains)
    }

    /// Reports the paths without a file. After a move, they would let the code go unchecked.
    pub(super) fn check_paths(&self, files: &[String]) -> Vec<Finding> {
        let mut found = Vec::new();
        for path in self.paths.iter().chain(&self.except) {
            if !files.iter().any(|file| Path::new(file).starts_with(path)) {
                let message = format!("`{path}` is not in the repository; correct it in `pure`");
                found.push(Finding::new(PERMISSIONS, 0, message));
            }
        }
        found
    }
}

/// Checks a file of a module that must be free of I/O. Reports async code, and each use of a
/// forbidden item such as `std::fs`.
pub(super) fn check(source: &Source) -> Vec<Finding> {
    let mut found = Vec::new();
    for named in source.names() {
        let parts: Vec<&str> = named.parts.iter().map(String::as_str).collect();
        let forbidden = BEGINNINGS.iter().any(|words| parts.starts_with(words))
            || ENDS.iter().any(|words| parts.ends_with(words));
        if forbidden {
            let message = format!(
                "a pure (I/O-free) module must not use `{}`; let the caller pass the value in",
                parts.join("::")
            );
            found.push(Finding::new(&source.path, named.line, message));
        }
    }
    let mut asyncs = Asyncs { lines: Vec::new() };
    asyncs.visit_file(&source.tree);
    let lines = asyncs.lines.into_iter().filter(|line| !source.in_test(*line));
    found.extend(lines.map(|line| {
        Finding::new(
            &source.path,
            line,
            "a pure module must not be async; move this code to a module that does I/O",
        )
    }));
    found
}

struct Asyncs {
    lines: Vec<usize>,
}

impl Visit<'_> for Asyncs {
    fn visit_signature(&mut self, signature: &syn::Signature) {
        self.lines.extend(signature.asyncness.map(|word| word.span().start().line));
        visit::visit_signature(self, signature);
    }

    fn visit_expr_async(&mut self, expression: &syn::ExprAsync) {
        self.lines.push(expression.span().start().line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_folders_are_pure_without_their_exceptions() {
        let pure = Pure { paths: vec!["a".into()], except: vec!["a/io".into()] };
        let files = ["a/x.rs", "a/io/x.rs", "a/iota.rs", "ab/x.rs"];
        assert_eq!(files.map(|file| pure.has(file)), [true, false, true, false]);
    }

    #[test]
    fn listed_path_without_a_file_is_reported() {
        let pure = Pure { paths: vec!["a".into(), "b".into()], except: Vec::new() };
        let found = pure.check_paths(&["a/x.rs".into()]);
        let expected = "xtask/tidy.toml: `b` is not in the repository; correct it in `pure`";
        assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), [expected]);
    }

    #[test]
    fn effects_are_found_in_pure_modules() {
        for (text, lines) in [
            ("use std::net::IpAddr; use std::time::Duration;", vec![]),
            ("use std::fs;", vec![1]),
            ("fn f() {\n std::fs::read(\"x\");\n}", vec![2]),
            ("fn f() { let now = Instant::now(); }", vec![1]),
            ("use std::time::SystemTime;", vec![1]),
            ("use std::net::{IpAddr, TcpStream};", vec![1]),
            ("async fn f() {}", vec![1]),
            ("fn f() { let later = async {}; }", vec![1]),
            ("fn f() { tokio::select! {} }", vec![1]),
            ("#[cfg(test)]\nmod tests { async fn f() { std::fs::read(\"x\"); } }", vec![]),
        ] {
            let source = Source::parse("src/x.rs", text).expect("the fixture is Rust");
            let found: Vec<usize> =
                check(&source).into_iter().map(|finding| finding.line).collect();
            assert_eq!(found, lines, "{text}");
        }
    }
}
