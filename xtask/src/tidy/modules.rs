//! Checks the source against the dependency rules in `ARCHITECTURE.md`. That page has a table with
//! one row per module. Each row lists the permitted dependencies of its module. Another table says
//! where each library may be used.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::Finding;
use super::source::Source;

/// The document that contains the tables of permitted dependencies.
pub(super) const PAGE: &str = "ARCHITECTURE.md";

/// The tables of `ARCHITECTURE.md`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tables {
    /// The dependency rules for each module of the agent.
    pub(super) agent: Rows,
    /// The dependency rules for each module of the toolkit.
    pub(super) xtask: Rows,
    /// For each library, the modules that may use it. Names of toolkit modules start with `xtask `.
    pub(super) owners: BTreeMap<String, BTreeSet<String>>,
}

/// The dependency rules of a crate's modules. Each key is a module path, such as `cluster::shell`.
pub(super) type Rows = BTreeMap<String, Row>;

/// The rules for one module.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Row {
    /// The line of this row in `ARCHITECTURE.md`.
    pub(super) line: usize,
    /// The modules that this module may use.
    pub(super) may_use: BTreeSet<String>,
    /// Whether the module must be pure, that is, free of I/O.
    pub(super) pure: bool,
}

impl Tables {
    /// Returns the dependency rules of the crate that contains `path`. Also returns a prefix for
    /// that crate's module names: `"xtask "` for the toolkit, and an empty string for the agent.
    /// The module names in [`Tables::owners`] start with this prefix.
    pub(super) fn rows_of(&self, path: &str) -> (&Rows, &'static str) {
        if path.starts_with("xtask/") { (&self.xtask, "xtask ") } else { (&self.agent, "") }
    }

    /// Finds the dependency rules that apply to a source file. The most specific row wins: a row
    /// for `cluster::shell` takes precedence over the row for `cluster`.
    pub(super) fn row_of(&self, source: &Source) -> Option<(&str, &Row)> {
        owner(self.rows_of(&source.path).0, &source.module)
    }
}

/// Parses `ARCHITECTURE.md`. The heading above each table determines which rules the table holds.
pub(super) fn read(page: &str) -> Tables {
    let mut tables = Tables::default();
    let mut heading = "";
    for (index, line) in page.lines().enumerate() {
        if line.starts_with('#') {
            heading = line;
        }
        let Some(inner) = line.trim().strip_prefix('|') else { continue };
        let cells: Vec<&str> = inner.split('|').map(str::trim).collect();
        let names = quoted(cells[0]);
        if heading.contains("may use each library") {
            let owners = owners_in(cells.get(1).unwrap_or(&""));
            tables.owners.extend(names.into_iter().map(|name| (name, owners.clone())));
            continue;
        }
        let Some(name) = names.into_iter().next() else { continue };
        let rows = match heading {
            _ if heading.contains("`xtask/`") => &mut tables.xtask,
            _ if heading.contains("`src/`") => &mut tables.agent,
            _ => continue,
        };
        let cell = |n: usize| cells.get(n).copied().unwrap_or("");
        let may_use = match cell(2) {
            "all above" => rows.keys().cloned().collect(),
            names => quoted(names).into_iter().collect(),
        };
        rows.insert(name, Row { line: index + 1, may_use, pure: cell(3) == "pure" });
    }
    tables
}

/// Returns each piece of text that is enclosed in backticks in a Markdown table cell.
fn quoted(cell: &str) -> Vec<String> {
    cell.split('`').skip(1).step_by(2).map(Into::into).collect()
}

/// Parses the table cell that says which modules may use a library. The function splits the cell at
/// commas and removes the backticks. The results are module names such as `graph` or `xtask tidy`.
fn owners_in(cell: &str) -> BTreeSet<String> {
    cell.split(',').map(|part| part.replace('`', "").trim().to_owned()).collect()
}

fn owner<'a>(rows: &'a Rows, module: &[String]) -> Option<(&'a str, &'a Row)> {
    (1..=module.len()).rev().find_map(|length| {
        rows.get_key_value(&module[..length].join("::")).map(|(name, row)| (name.as_str(), row))
    })
}

/// Checks the tables in `ARCHITECTURE.md`. Reports rows for modules that do not exist, modules that
/// have no row, and circular dependencies.
pub(super) fn check_page(tables: &Tables, sources: &[Source]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (rows, prefix) in [(&tables.agent, "src/"), (&tables.xtask, "xtask/")] {
        let modules: BTreeSet<String> = sources
            .iter()
            .filter(|source| source.path.starts_with(prefix) && !source.is_test)
            .map(|source| source.module.join("::"))
            .collect();
        for (name, row) in rows {
            if !modules.contains(name) {
                found.push(Finding::new(PAGE, row.line, format!("there is no module `{name}`")));
            }
            for used in row.may_use.iter().filter(|used| !rows.contains_key(*used)) {
                let message = format!(
                    "the row of `{name}` lists `{used}` as a dependency, but \
                     `{used}` has no row in the module table"
                );
                found.push(Finding::new(PAGE, row.line, message));
            }
        }
        for name in modules.iter().filter(|name| !name.is_empty() && !name.contains("::")) {
            if !rows.contains_key(name) {
                let message = format!(
                    "module `{name}` in `{prefix}` is missing from the module table; add \
                         a row with its dependencies"
                );
                found.push(Finding::new(PAGE, 0, message));
            }
        }
        found.extend(circle(rows).map(|names| {
            let message = format!("these modules form a dependency cycle: {}", names.join(", "));
            Finding::new(PAGE, rows[&names[0]].line, message)
        }));
    }
    found
}

/// Finds the modules in a dependency cycle. The function repeatedly removes each module that has no
/// dependencies left. The modules that remain are part of a cycle or depend on a cycle.
fn circle(rows: &Rows) -> Option<Vec<String>> {
    let mut left: BTreeMap<&String, BTreeSet<&String>> = rows
        .iter()
        .map(|(name, row)| {
            (name, row.may_use.iter().filter(|used| rows.contains_key(*used)).collect())
        })
        .collect();
    loop {
        let done: BTreeSet<&String> =
            left.iter().filter(|(_, uses)| uses.is_empty()).map(|(name, _)| *name).collect();
        if done.is_empty() {
            break;
        }
        left.retain(|name, _| !done.contains(name));
        left.values_mut().for_each(|uses| uses.retain(|used| !done.contains(used)));
    }
    (!left.is_empty()).then(|| left.into_keys().cloned().collect())
}

/// Reports each use of a module or library that `ARCHITECTURE.md` does not allow for this file.
pub(super) fn check_uses(tables: &Tables, source: &Source) -> Vec<Finding> {
    let (rows, prefix) = tables.rows_of(&source.path);
    let Some((name, row)) = tables.row_of(source) else { return Vec::new() };
    let mut found = BTreeSet::new();
    for named in source.names() {
        if named.parts[0] == "crate" {
            let Some((used, _)) = owner(rows, &named.parts[1..]) else { continue };
            if used != name && !row.may_use.contains(used) {
                let message = format!("`{name}` may not use `{used}` ({PAGE})");
                found.insert(Finding::new(&source.path, named.line, message));
            }
        }
        if let Some(owners) = tables.owners.get(&named.parts[0]) {
            let permitted = owners.iter().any(|owner| within(&format!("{prefix}{name}"), owner));
            if !permitted {
                let library = &named.parts[0];
                let names = owners.iter().cloned().collect::<Vec<_>>().join(", ");
                let message = format!("only {names} may use the library `{library}` ({PAGE})");
                found.insert(Finding::new(&source.path, named.line, message));
            }
        }
    }
    found.into_iter().collect()
}

fn within(module: &str, owner: &str) -> bool {
    module == owner || module.strip_prefix(owner).is_some_and(|rest| rest.starts_with("::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "## Modules: `src/`
| module | for | may use | pure |
|---|---|---|---|
| `a` | x | - | pure |
| `b` | x | `a` | - |
| `b::deep` | x | all above | - |
## Modules: `xtask/`
| `tool` | x | - | - |
| `lab::ui` | x | - | - |
## Which modules may use each library
| `petgraph` | `b`, xtask `tool` |
";

    fn source(path: &str, text: &str) -> Source {
        Source::parse(path, text).expect("the fixture is Rust")
    }

    fn messages(found: Vec<Finding>) -> Vec<String> {
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn tables_are_read_from_the_page() {
        let tables = read(SAMPLE);
        assert!(tables.agent["a"].pure && !tables.agent["b"].pure);
        let above: Vec<&str> = tables.agent["b::deep"].may_use.iter().map(String::as_str).collect();
        assert_eq!(above, ["a", "b"]);
        assert_eq!(tables.xtask.len(), 2);
        let owners: Vec<&str> = tables.owners["petgraph"].iter().map(String::as_str).collect();
        assert_eq!(owners, ["b", "xtask tool"]);
    }

    #[test]
    fn forbidden_use_is_reported_with_its_line() {
        let tables = read(SAMPLE);
        for (path, text, expected) in [
            ("src/b.rs", "use crate::a::X;", vec![]),
            ("src/a.rs", "\nuse crate::b::X;", vec!["src/a.rs:2: `a` may not use `b`"]),
            ("src/a/x.rs", "fn f() { crate::b::g() }", vec!["src/a/x.rs:1: `a` may not use `b`"]),
            ("src/b.rs", "use self::deep::X;", vec!["src/b.rs:1: `b` may not use `b::deep`"]),
            ("src/b/deep.rs", "use super::X; use crate::a::Y;", vec![]),
            (
                "xtask/src/tool.rs",
                "use lab::ui::Ui;",
                vec!["xtask/src/tool.rs:1: `tool` may not use `lab::ui`"],
            ),
            ("xtask/lab/src/ui.rs", "use crate::ui::Ui; use crate::tool::X;", vec![]),
            (
                "src/b.rs",
                "#[cfg(test)] mod t { use crate::nothing::X; use crate::b::deep::X; }",
                vec![],
            ),
        ] {
            let found = messages(check_uses(&tables, &source(path, text)));
            let found: Vec<&str> =
                found.iter().map(|text| text.trim_end_matches(" (ARCHITECTURE.md)")).collect();
            assert_eq!(found, expected, "{path}: {text}");
        }
    }

    #[test]
    fn library_is_allowed_only_in_its_owner() {
        let tables = read(SAMPLE);
        for (path, fine) in [
            ("src/b.rs", true),
            ("src/b/x.rs", true),
            ("src/a.rs", false),
            ("xtask/src/tool.rs", true),
        ] {
            let found = check_uses(&tables, &source(path, "use petgraph::Graph;"));
            assert_eq!(found.is_empty(), fine, "{path}");
        }
    }

    #[test]
    fn every_module_needs_a_row_and_every_row_a_module() {
        let text = "fn f() {}";
        let sources = [
            "src/lib.rs",
            "src/a.rs",
            "src/b.rs",
            "src/c.rs",
            "xtask/src/tool.rs",
            "xtask/lab/src/ui.rs",
        ]
        .map(|path| source(path, text));
        let found = messages(check_page(&read(SAMPLE), &sources));
        let expected = [
            "ARCHITECTURE.md:6: there is no module `b::deep`",
            "ARCHITECTURE.md: module `c` in `src/` is missing from the module table; add a row \
             with its dependencies",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn circular_permissions_are_reported() {
        let page =
            "## Modules: `src/`\n| `a` | x | `b` | - |\n| `b` | x | `a` | - |\n| `c` | x | - | - |";
        let sources = ["src/a.rs", "src/b.rs", "src/c.rs"].map(|path| source(path, ""));
        let found = messages(check_page(&read(page), &sources));
        assert_eq!(found, ["ARCHITECTURE.md:2: these modules form a dependency cycle: a, b"]);
    }
}
