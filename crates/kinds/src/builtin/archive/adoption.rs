//! Recognises, at the first run, an installation that another tool has unpacked.

use std::collections::HashSet;
use std::path::Path;

use super::manifest::Manifest;
use super::survey::Survey;

/// Notes in the manifest that the installation is in use, if it is. A file for which
/// `has_other_origin` holds proves nothing, because another resource has put it there.
///
/// An installation is in use if the first run finds other files of the archive. Missing paths in
/// `once`, such as an installer, then stay missing.
pub(super) fn adopt(
    manifest: &mut Manifest,
    survey: &Survey,
    has_other_origin: &dyn Fn(&Path) -> bool,
) {
    let mut is_in_use = false;
    let mut with_files = HashSet::new();
    let mut with_found_files = HashSet::new();
    for (record, found) in manifest.records.iter().zip(survey) {
        if record.item.is_none() || record.is_directory() {
            continue;
        }
        with_files.extend(record.path.ancestors().skip(1));
        if found.is_some() && !has_other_origin(&manifest.header.directory.join(&record.path)) {
            with_found_files.extend(record.path.ancestors().skip(1));
            is_in_use |= !record.once;
        }
    }
    if !is_in_use {
        return;
    }

    // A directory such as /usr/local/bin, which has none of its files yet, belongs to the host.
    let of_host: HashSet<_> =
        with_files.difference(&with_found_files).map(|path| path.to_path_buf()).collect();
    manifest.header.adopted = true;
    for (record, found) in manifest.records.iter_mut().zip(survey) {
        record.shipped |= record.once;
        record.adopted =
            record.is_directory() && found.is_some() && !of_host.contains(&record.path);
    }
}
