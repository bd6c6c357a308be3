//! Checks the filters of the `cargo test` commands in documents. With a filter that matches no
//! test, such a command passes without testing anything.

use super::finding::Finding;
use super::source::Source;

/// The options whose next word is not a filter.
const OPTIONS_WITH_VALUE: [&str; 8] =
    ["-p", "--package", "--test", "--bin", "--profile", "--filter", "--part", "--except"];

/// The tests of a file, each with the modules that its path names.
pub(super) fn test_names(source: &Source) -> Vec<String> {
    let module = source.path.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
    let mut names = Vec::new();
    let mut is_test = false;
    // The syntax tree lacks the tests inside of macros, such as `proptest!`.
    for line in source.text.lines().map(str::trim) {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        if is_test
            && let Some(signature) = line.trim_start_matches("async ").strip_prefix("fn ")
            && let Some((name, _)) = signature.split_once('(')
        {
            names.push(format!("{module}::{name}"));
            is_test = false;
        }
    }
    names
}

pub(super) fn check(path: &str, text: &str, tests: &[String]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        for filter in filters(line) {
            if !tests.iter().any(|name| name.contains(filter)) {
                let message = format!("no test has `{filter}` in its name; correct the filter");
                found.push(Finding::new(path, number, message));
            }
        }
    }
    found
}

fn filters(line: &str) -> Vec<&str> {
    let mut filters = Vec::new();
    for command in ["cargo test ", "cargo xtask test "] {
        for rest in line.split(command).skip(1) {
            let arguments = rest.split(['`', '#', '|', ';', '&']).next().unwrap_or_default();
            let mut words = arguments.split_whitespace();
            while let Some(word) = words.next() {
                if OPTIONS_WITH_VALUE.contains(&word) {
                    words.next();
                } else if word.starts_with(|first: char| first.is_ascii_lowercase()) {
                    filters.push(word);
                }
            }
        }
    }
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_without_a_test_is_reported() {
        let code = "#[test]\nfn host_joins() {}\nfn helper() {}";
        let tests = test_names(&Source::parse("tests/life/mod.rs", code).unwrap());
        let text = "cargo test -p quorate --test integration life::host # a comment\n\
                    Run `cargo xtask test --part chaos` or `cargo xtask test NAME` first.\n\
                    A=1 cargo test --release -- joins helper --test-threads=1";
        let found = Vec::from_iter(check("a.md", text, &tests).iter().map(ToString::to_string));
        assert_eq!(found, ["a.md:3: no test has `helper` in its name; correct the filter"]);
    }
}
