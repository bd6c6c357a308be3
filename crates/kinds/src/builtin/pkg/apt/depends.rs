//! Chooses the versions of the dependencies of a pinned package.
//!
//! apt only ever installs the newest version of a dependency. So a pin fails as soon as the vendor
//! publishes a newer version of a part that the package needs in its own version.

use std::collections::BTreeMap;

use super::{Apt, NAMES_ONLY};
use crate::builtin::pkg::command::query;
use crate::builtin::pkg::database::Database;
use crate::builtin::pkg::goal::is_package_name;
use crate::builtin::pkg::manager::Manager;
use crate::builtin::pkg::versions::Versions;
use crate::builtin::pkg::versions::fits;

/// The search ends after this many parts. Each costs several processes.
const PARTS_MAX: usize = 64;

/// A condition on a version, such as `<< 2.0`.
#[derive(Debug, PartialEq, Eq)]
struct VersionLimit {
    operator: String,
    version: String,
}

impl VersionLimit {
    fn is_upper(&self) -> bool {
        self.operator == "=" || self.operator.starts_with('<')
    }

    fn admits(&self, version: &str) -> bool {
        let words = ["--compare-versions", "--", version, &self.operator, &self.version];
        query("dpkg", &words).is_ok_and(|finished| finished.success)
    }
}

/// The dependencies in the first record of `apt-cache show` that a newer version may not meet.
fn bounded_dependencies(record: &str) -> BTreeMap<String, Vec<VersionLimit>> {
    let lines = record.lines().take_while(|line| !line.is_empty());
    let lists = lines
        .filter_map(|line| line.strip_prefix("Depends:").or(line.strip_prefix("Pre-Depends:")));

    let mut all: BTreeMap<String, Vec<VersionLimit>> = BTreeMap::new();
    // apt chooses among alternatives.
    for dependency in lists.flat_map(|list| list.split(',')).filter(|it| !it.contains('|')) {
        let Some((name, limit)) = dependency.split_once('(') else { continue };
        let Some((operator, version)) = limit.trim().trim_end_matches(')').split_once(' ') else {
            continue;
        };
        let name = name.trim().trim_end_matches(":any");
        if is_package_name(name) {
            let limit = VersionLimit { operator: operator.into(), version: version.into() };
            all.entry(name.to_owned()).or_default().push(limit);
        }
    }
    all.retain(|_, limits| limits.iter().any(VersionLimit::is_upper));
    all
}

/// The newest offered version of a package that `is_wanted` accepts.
fn newest(name: &str, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    Apt.offer(name, true).ok()?.versions.into_iter().find(|version| is_wanted(version))
}

/// The versions in the output of `apt-cache policy`, in the order in which apt prefers them. A
/// negative priority blocks a version.
fn allowed_versions(policy: &str) -> Vec<&str> {
    let mut versions = Vec::new();
    // The sources of a version follow it, with a deeper indentation.
    for row in
        policy.lines().filter_map(|line| line.strip_prefix(" *** ").or(line.strip_prefix("     ")))
    {
        let mut words = row.split(' ');
        if let (Some(version), Some(Ok(priority @ 1..))) =
            (words.next(), words.next().map(str::parse::<i32>))
            && !version.is_empty()
        {
            versions.push((priority, version));
        }
    }
    // apt lists the newest version first, and the sort is stable.
    versions.sort_by_key(|(priority, _)| std::cmp::Reverse(*priority));
    versions.into_iter().map(|(_, version)| version).collect()
}

/// The version that apt would choose among those that `is_wanted` accepts.
fn preferred(name: &str, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    let policy = query("apt-cache", &["policy", NAMES_ONLY, "--", name]).ok()?;
    allowed_versions(&policy.output)
        .into_iter()
        .find(|version| is_wanted(version))
        .map(str::to_owned)
}

/// The versions that a version of a package needs, unless they are installed. This blocks.
pub(super) fn needed_versions(name: &str, pattern: &str, database: &Database) -> Versions {
    let mut needed = Versions::new();
    let Some(version) = newest(name, |version| fits(pattern, version)) else { return needed };

    let mut open = vec![format!("{name}={version}")];
    while let Some(package) = open.pop().filter(|_| needed.len() < PARTS_MAX) {
        let Ok(shown) = query("apt-cache", &["show", NAMES_ONLY, "--", &package]) else { break };
        for (part, limits) in bounded_dependencies(&shown.output) {
            let is_good = |version: &str| limits.iter().all(|limit| limit.admits(version));
            let is_settled = part == name
                || needed.contains_key(&part)
                || database.present(&part).is_some_and(|installed| is_good(&installed.version));
            if !is_settled && let Some(version) = preferred(&part, is_good) {
                open.push(format!("{part}={version}"));
                needed.insert(part, version);
            }
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dependencies_with_an_upper_limit_count() {
        let record = "Package: nginx\nPre-Depends: base (= 1:2-3)\nDepends: libc6 (>= 2.34), \
                      common (<< 1.22-9.1~), common (>= 1.22-9), a (= 1) | b, perl:any\n\n\
                      Package: nginx\nDepends: other (= 1)\n";
        let found = bounded_dependencies(record);
        let counts = Vec::from_iter(found.iter().map(|(name, limits)| (&**name, limits.len())));
        assert_eq!(counts, [("base", 1), ("common", 2)]);
        assert_eq!(found["base"], [VersionLimit { operator: "=".into(), version: "1:2-3".into() }]);
    }

    #[test]
    fn preferences_block_and_order_the_versions_of_a_part() {
        let policy = "lib:\n  Installed: 1.0\n  Version table:\n     2.2 100\n        100 copy:/b \
                      ./ Packages\n     2.1 -1\n        500 copy:/a ./ Packages\n     2.0 500\n \
                      *** 1.0 500\n        100 /var/lib/dpkg/status\n";
        assert_eq!(allowed_versions(policy), ["2.0", "1.0", "2.2"]);
    }

    proptest::proptest! {
        #[test]
        fn any_record_gives_only_names_of_packages(list in "[-a-c(),|=<>: 1é]{0,40}") {
            let found = bounded_dependencies(&format!("Depends: {list}"));
            proptest::prop_assert!(found.keys().all(|name| is_package_name(name)));
        }
    }
}
