//! Checks that data flows one way through a crate: no stage uses a later one, and only the last
//! one prints.

use super::finding::Finding;
use super::source::Source;

/// Checks a file of a crate whose top-level modules are `stages`. Tests may use any stage.
pub(super) fn check(source: &Source, stages: &[String]) -> Vec<Finding> {
    let Some(own) = source.module.get(1) else { return Vec::new() };
    let Some(position) = stages.iter().position(|stage| stage == own) else {
        let message = format!("`{own}` is no stage; move it into one of {}", stages.join(", "));
        return vec![Finding::new(&source.path, 1, message)];
    };
    let later = &stages[position + 1..];

    let mut found = Vec::new();
    for named in source.names() {
        let used = stage_of(&named.parts, source.module.len() - 1);
        if let Some(used) = used.filter(|used| later.contains(used)) {
            let message = format!("`{own}` must not use the later stage `{used}`");
            found.push(Finding::new(&source.path, named.line, message));
        }
    }
    for (line, text) in (1..).zip(source.text.lines()) {
        let prints = text.contains("print!(") || text.contains("println!(");
        if let Some(last) = later.last().filter(|_| prints && !source.in_test(line)) {
            let message = format!("only `{last}` prints; return the text instead");
            found.push(Finding::new(&source.path, line, message));
        }
    }
    found
}

/// The top-level module that a path names, in a module that lies `depth` levels below the root.
fn stage_of(parts: &[String], depth: usize) -> Option<&String> {
    if parts.first()? == "crate" {
        return parts.get(1);
    }
    let upward = parts.iter().take_while(|part| *part == "super").count();
    parts.get(upward).filter(|_| upward >= depth)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_uses_no_later_one_and_only_the_last_prints() {
        let stages = ["read", "judge", "report"].map(str::to_owned);
        for (path, text, findings) in [
            ("judge/a.rs", "use crate::read::A; use super::report;", 0),
            ("judge/a.rs", "use crate::{read, report::A};", 1),
            ("judge/a.rs", "fn f() { super::super::report::f() }", 1),
            ("judge/mod.rs", "fn f() { vec![super::report::A]; }", 1),
            ("judge/a.rs", "#[cfg(test)] mod tests { use crate::report; }", 0),
            ("judge/a.rs", "fn f() { eprintln!() }", 1),
            ("report.rs", "fn f() { eprintln!() }", 0),
            ("other.rs", "", 1),
            ("lib.rs", "mod report;", 0),
        ] {
            let source = Source::parse(&format!("x/src/{path}"), text).unwrap();
            assert_eq!(check(&source, &stages).len(), findings, "{path}: {text}");
        }
    }
}
