//! Looks for the file that the author meant, when a site names one that does not exist.

use super::files::{Files, Folder};
use quorate_base::diag::nearest;

/// The directories of a site or a role in which input files usually are.
const USUAL_PLACES: [&str; 3] = ["", "templates/", "files/"];

/// The help for a missing `path`, which starts at `folder`.
pub(super) fn help_for_input(path: &str, (files, folder): Folder<'_>) -> Option<String> {
    match path.split_once(":/") {
        Some(("http" | "https", _)) => {
            return Some("a download needs `url` and `sha256`".to_owned());
        }
        Some(_) => {
            return Some("put the file next to this one, and write only its name".to_owned());
        }
        None => {}
    }

    let (own_place, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
    let search = |start: &str| {
        [own_place].into_iter().chain(USUAL_PLACES).find_map(|place| {
            let names = files.names_in(&format!("{start}{place}"));
            Some(format!("{place}{}", similar(name, &names)?))
        })
    };
    match search(folder) {
        // The file exists, but cannot be read.
        Some(found) if found == path => None,
        Some(found) => Some(format!("did you mean `{found}`?")),
        None => search("")
            .map(|found| format!("a role reads only its own files, so move {found} into {folder}")),
    }
}

fn similar<'n>(name: &str, names: &'n [String]) -> Option<&'n str> {
    let names = names.iter().map(String::as_str);
    let is_twin = |other: &&str| other.trim_end_matches(".j2") == name.trim_end_matches(".j2");
    names.clone().find(is_twin).or_else(|| nearest(name, names))
}

/// The help for a role whose file has another name, or is in another place.
pub(super) fn help_for_role(role: &str, files: &dyn Files) -> Option<String> {
    if role.contains('/') || role.starts_with('.') {
        return Some("write only the name of the role's directory below roles/".to_owned());
    }
    let folder = format!("roles/{role}/");
    let own = files.names_in(&folder);
    if own.iter().any(|name| name == "role.yaml") {
        return None;
    }

    let inside = ["role", "roles", "main", "init", "tasks", role];
    let places = [
        (folder.clone(), &inside[..]),
        ("roles/".to_owned(), &[role][..]),
        (format!("role/{role}/"), &["role"][..]),
        (format!("{role}/"), &["role"][..]),
    ];
    for (place, stems) in places {
        for name in files.names_in(&place) {
            if let Some((stem, "yaml" | "yml")) = name.to_lowercase().rsplit_once('.')
                && stems.contains(&stem)
            {
                return Some(format!("rename {place}{name} to {folder}role.yaml"));
            }
        }
    }
    let has_tasks = own.iter().any(|name| name == "tasks");
    has_tasks.then(|| {
        format!("quorate does not read tasks/; write them as `resources` in {folder}role.yaml")
    })
}
