//! Compares the features of the agent's libraries in two builds: the one that users install, and
//! the one that tests run. A feature that only tests have could hide a failure from them.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::Finding;
use super::permissions::PERMISSIONS;

/// The arguments of cargo that print the input of [`check`].
pub(super) const TREE: [&str; 3] = ["tree", "--prefix=none", "--format={p}|{f}"];

/// Reports features that only the tested build has, and unused entries of `harmless`.
pub(super) fn check(
    installed: &str,
    tested: &str,
    harmless: &BTreeMap<String, String>,
) -> Vec<Finding> {
    let tested = features(tested);
    let mut differing = BTreeSet::new();
    for (package, installed) in features(installed) {
        let name = package.split(' ').next().unwrap_or(package);
        let tested = tested.get(package).unwrap_or(&installed);
        for feature in tested.difference(&installed) {
            differing.insert(format!("{name}/{feature}"));
        }
    }

    let mut found = Vec::new();
    for feature in differing.iter().filter(|feature| !harmless.contains_key(*feature)) {
        let message = format!(
            "tests run the agent with `{feature}`, but `cargo install` builds it without; enable \
             the feature for the agent, or add it to `harmless_features` in {PERMISSIONS}"
        );
        found.push(Finding::new("Cargo.toml", 0, message));
    }
    for feature in harmless.keys().filter(|feature| !differing.contains(*feature)) {
        let message = format!("`{feature}` no longer differs; remove it from `harmless_features`");
        found.push(Finding::new(PERMISSIONS, 0, message));
    }
    found
}

/// The features of each package, by its name and version.
fn features(tree: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut packages: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (package, list) in tree.lines().filter_map(|line| line.rsplit_once('|')) {
        // Cargo marks a package that it has printed before.
        let names = list.trim_end_matches(" (*)").split(',');
        packages.entry(package).or_default().extend(names.filter(|name| !name.is_empty()));
    }
    packages
}

#[cfg(test)]
mod tests {
    use super::*;

    const INSTALLED: &str = "regex v1.0.0|std\nlog v0.4.0|\nbase64 v0.22.0|std\n";

    fn findings(tested: &str, harmless: &[&str]) -> Vec<String> {
        let harmless = harmless.iter().map(|name| ((*name).to_owned(), "why".to_owned())).collect();
        check(INSTALLED, tested, &harmless).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn feature_of_only_the_tested_agent_is_found() {
        let tested = "regex v1.0.0|std,unicode (*)\nlog v0.4.0|\n";
        let expected = "Cargo.toml: tests run the agent with `regex/unicode`, but `cargo install` \
            builds it without; enable the feature for the agent, or add it to `harmless_features` \
            in xtask/tidy.toml";
        assert_eq!(findings(tested, &[]), [expected]);
        assert_eq!(findings(tested, &["regex/unicode"]), [""; 0]);
    }

    #[test]
    fn other_packages_and_versions_are_not_compared() {
        let tested = format!("{INSTALLED}base64 v0.23.0|alloc,std\ntoml v1.0.0|serde\n");
        assert_eq!(findings(&tested, &[]), [""; 0]);
    }

    #[test]
    fn unused_permission_is_found() {
        let expected = "xtask/tidy.toml: `log/std` no longer differs; remove it from \
            `harmless_features`";
        assert_eq!(findings(INSTALLED, &["log/std"]), [expected]);
    }
}
