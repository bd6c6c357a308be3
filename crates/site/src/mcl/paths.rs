//! Resolves the relative paths in an mcl program, which must stay inside the site.

use quorate_machine::path::clean;

/// Follows a relative path from `folder`, and keeps its last slash. `None` if it leaves the site.
pub(crate) fn inside(folder: &str, path: &str) -> Option<String> {
    let whole = clean(&format!("{folder}{path}"));
    match whole.split('/').next() {
        _ if path.starts_with('/') => None,
        Some("..") => None,
        Some(".") => Some(String::new()),
        _ => Some(whole + if path.ends_with('/') { "/" } else { "" }),
    }
}
