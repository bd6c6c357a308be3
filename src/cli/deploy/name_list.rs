//! Shortens a long list of resources for one line of output.

use quorate_fleet::deploy::source::shown_path;

/// Joins the first names, and counts the rest.
pub(super) fn first_names(mut resources: impl Iterator<Item = impl ToString>) -> String {
    const NAMED: usize = 20;
    let mut names =
        Vec::from_iter(resources.by_ref().take(NAMED).map(|id| shown_path(&id.to_string())));
    let more = resources.count();
    if more > 0 {
        names.push(format!("{more} more"));
    }
    names.join(", ")
}
