//! Checks that the modules of a folder form layers: none uses a module above it.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::finding::Finding;
use super::source::Source;

/// The section `layers` of `xtask/tidy.toml`.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Layers {
    /// The files that may use any module.
    except: Vec<String>,
    /// The modules of each folder, from the bottom up. A module that is not listed is at the top,
    /// so no other one may use it.
    #[serde(flatten)]
    folders: BTreeMap<String, Vec<String>>,
}

impl Layers {
    /// Checks one file. Tests may use any module.
    pub(super) fn check(&self, source: &Source) -> Vec<Finding> {
        let mut found = Vec::new();
        if self.except.contains(&source.path) {
            return found;
        }
        for (folder, order) in &self.folders {
            if source.path.starts_with(folder) {
                found.extend(check_in_folder(source, folder, order));
            }
        }
        found
    }
}

fn check_in_folder(source: &Source, folder: &str, order: &[String]) -> Vec<Finding> {
    // In a module path, the crate and the folders above come before the name of the layer.
    let below_src = folder.split_once("src/").map_or("", |(_, below)| below);
    let depth = 1 + below_src.matches('/').count();
    let Some(own) = source.module.get(depth) else { return Vec::new() };
    let height = |name: &String| order.iter().position(|it| it == name).unwrap_or(order.len());

    let mut found = Vec::new();
    for named in source.names() {
        let Some(path) = absolute_path(&named.parts, &source.module) else { continue };
        let Some(used) = path.get(depth) else { continue };
        let is_sibling = path[..depth] == source.module[..depth] && used != own;
        if is_sibling && height(used) >= height(own) {
            let message = format!(
                "`{own}` must not use `{used}`, which is not below it; move the shared code down, \
                 or change the layers of {folder} in xtask/tidy.toml"
            );
            found.push(Finding::new(&source.path, named.line, message));
        }
    }
    found
}

/// Resolves a path that starts with `crate` or `super`, as it is written in `module`.
fn absolute_path(parts: &[String], module: &[String]) -> Option<Vec<String>> {
    if parts.first()? == "crate" {
        return Some([&module[..1], &parts[1..]].concat());
    }
    let upward = parts.iter().take_while(|part| *part == "super").count();
    if upward == 0 {
        return None;
    }
    let ancestor = &module[..module.len().checked_sub(upward)?];
    Some([ancestor, &parts[upward..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_uses_no_forbidden_module() {
        let layers = r#"
            except = ["x/src/kind/lookup.rs"]
            "x/src/" = ["kind", "builtin"]
            "x/src/builtin/" = ["pkg", "svc"]
        "#;
        let layers: Layers = toml::from_str(layers).unwrap();
        for (path, text, findings) in [
            ("builtin/pkg/a.rs", "use crate::kind::Context; use super::b;", 0),
            ("kind/a.rs", "use crate::builtin::file;", 1),
            ("kind/a.rs", "fn f() { super::super::builtin::all(); }", 1),
            ("kind/lookup.rs", "use crate::builtin::all;", 0),
            ("builtin/pkg/mod.rs", "use super::svc;", 1),
            ("builtin/svc.rs", "use super::pkg; use crate::builtin::cron;", 1),
            ("builtin/cron.rs", "use super::svc; use super::timer;", 1),
            ("builtin/mod.rs", "use crate::builtin::cron;", 0),
        ] {
            let source = Source::parse(&format!("x/src/{path}"), text).unwrap();
            assert_eq!(layers.check(&source).len(), findings, "{path}: {text}");
        }
    }
}
