//! Rejects the paths that Git for Windows cannot check out. One such path fails the whole clone.
//!
//! The rules are those of Microsoft's page "Naming Files, Paths, and Namespaces".

use std::collections::BTreeMap;

use super::finding::Finding;

const DEVICES: [&str; 6] = ["aux", "con", "conin$", "conout$", "nul", "prn"];
const NUMBERED_DEVICES: [&str; 2] = ["com", "lpt"];
const FORBIDDEN_CHARACTERS: [char; 8] = ['<', '>', ':', '"', '|', '?', '*', '\\'];

pub(super) fn check(files: &[String]) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut by_lower_case = BTreeMap::new();
    for path in files {
        let mut problem = path.split('/').find_map(problem_of_name);
        if let Some(twin) = by_lower_case.insert(path.to_lowercase(), path) {
            problem = Some(format!("it differs from {twin} only in case"));
        }
        if let Some(problem) = problem {
            let message = format!("Windows cannot check this path out: {problem}; rename it");
            found.push(Finding::new(path, 0, message));
        }
    }
    found
}

fn problem_of_name(name: &str) -> Option<String> {
    if name.contains(|c: char| c.is_ascii_control() || FORBIDDEN_CHARACTERS.contains(&c)) {
        return Some(format!("{name:?} has a forbidden character"));
    }
    if name.ends_with(['.', ' ']) {
        return Some(format!("{name:?} ends with a dot or a space"));
    }

    // An extension does not help: `nul.yaml` is the device too.
    let stem = name.split('.').next().unwrap_or(name).trim_end().to_lowercase();
    let is_numbered = NUMBERED_DEVICES.iter().any(|device| {
        stem.strip_prefix(device).is_some_and(|rest| matches!(rest.as_bytes(), [b'0'..=b'9']))
    });
    if is_numbered || DEVICES.contains(&stem.as_str()) {
        return Some(format!("`{stem}` is the name of a device"));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_windows_forbids_are_reported() {
        let bad = ["a/nul.yaml", "AUX/b", "com1", "con .tar.gz", "a:b", "a?", "a./b", "b ", "Ok"];
        let good = ["ok", "a/nul-byte.yaml", "console.rs", "com10", ".gitignore", "a.nul"];
        let files = Vec::from_iter(good.iter().chain(&bad).map(|path| (*path).to_owned()));

        let reported = Vec::from_iter(check(&files).into_iter().map(|finding| finding.path));
        assert_eq!(reported, bad);
    }
}
