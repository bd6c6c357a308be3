//! Finds the keys that a package source names, so that packages can wait for them.

use std::path::{Path, PathBuf};

use crate::kind::Relations;
use quorate_machine::path::clean;

/// Whether apt or dnf reads this file as a list of sources.
pub(crate) fn is_source_list(path: &Path) -> bool {
    let path = path.as_os_str().as_encoded_bytes();
    path.starts_with(b"/etc/apt/sources.list") || path.starts_with(b"/etc/yum.repos.d")
}

/// The paths after `signed-by=`, `Signed-By:` and `gpgkey=`. A value can go on in the next line.
pub(crate) fn named_in(text: &str) -> Vec<PathBuf> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default());
    let words = lines.flat_map(|line| line.split([' ', '\t', ',', '=', ':', '[', '"', '\'']));

    let mut keys = Vec::new();
    let mut is_in_value = false;
    for word in words.filter(|word| !matches!(*word, "" | "file")) {
        if is_in_value && word.starts_with('/') {
            keys.push(clean(word.trim_end_matches(']')).into());
            is_in_value = !word.ends_with(']');
        } else {
            is_in_value = word.eq_ignore_ascii_case("signed-by") || word == "gpgkey";
        }
    }
    keys
}

/// The relations of a resource that adds a text to the file at `path`.
pub(crate) fn relations_of_edit(path: &Path, text: impl FnOnce() -> String) -> Option<Relations> {
    is_source_list(path)
        .then(|| Relations { package_keys: named_in(&text()), ..Relations::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_in_each_syntax() {
        for text in [
            "deb [arch=amd64 signed-by=/a,/b] file:/srv ./\n# deb [signed-by=/c] x y",
            "deb [ signed-by=/a ] file:/srv ./\ndeb [signed-by=\"/b\"] file:/srv ./",
            "Signed-By: /a\r\n /b\r\nURIs: file:/srv\r\n",
            "gpgkey = file:///a\n  file:///b\nbaseurl=file:///srv",
        ] {
            assert_eq!(named_in(text), ["/a", "/b"].map(PathBuf::from), "{text}");
        }
    }
}
