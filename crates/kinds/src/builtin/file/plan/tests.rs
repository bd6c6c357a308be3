//! Table-driven tests of the changes that are planned for one path.

use Observed::{Directory, File, Missing, ParentMissing, Special};
use State::{Absent, Exists, Undefined};

use super::*;
use crate::builtin::file::describe::describe;
use crate::builtin::file::wanted::{Body, DeclaredContent};
use quorate_base::spec::Value;
use quorate_machine::permissions::{Attributes, Ids, WantedPermissions, with_existing_defaults};

const THERE: Attributes = Attributes { uid: 1, gid: 2, mode: 0o100_644 };
const FILE: Observed = File { attributes: THERE, same: true };
const OTHER: Observed = File { attributes: THERE, same: false };
const EMPTY: Observed = Directory { attributes: THERE, empty: true };
const FULL: Observed = Directory { attributes: THERE, empty: false };
const LINK: Observed = Observed::Link { attributes: THERE, same: false };
const NO_IDS: Ids = Ids { uid: None, gid: None };

/// Plans the changes, using the mode that `wanted` declares.
fn plan(observed: &Observed, wanted: &Wanted, ids: Ids) -> Result<Vec<Action>, Problem> {
    super::plan(observed, wanted, WantedPermissions { ids, mode: wanted.mode })
}

fn wanted(directory: bool, state: State, content: Option<&str>, mode: Option<u32>) -> Wanted {
    let fields = content.map(|text| ("content", Value::Str(text.to_owned())));
    let declared = DeclaredContent::from_fields(&fields.into_iter().collect());
    let body = declared.map_or(Body::Any, Body::Content);
    let (owner, group) = (None, None);
    let (recurse, force, parents) = (false, false, false);
    Wanted {
        directory,
        state,
        body,
        owner,
        group,
        mode,
        symbolic_mode: None,
        recurse,
        force,
        parents,
        once: false,
    }
}

#[test]
fn missing_file_is_made_only_on_request() {
    let new = Action::Write {
        permissions: WantedPermissions { ids: NO_IDS, mode: Some(0o600) },
        new: true,
    };
    let cases = [
        (
            wanted(false, Exists, None, None),
            Ok(Action::MakeFile(WantedPermissions { ids: NO_IDS, mode: None })),
        ),
        (wanted(false, Exists, Some("x"), Some(0o600)), Ok(new)),
        (wanted(false, Undefined, Some("x"), Some(0o600)), Ok(new)),
        (
            wanted(true, Exists, None, Some(0o755)),
            Ok(Action::MakeDirectory(WantedPermissions { ids: NO_IDS, mode: Some(0o755) })),
        ),
        (wanted(false, Undefined, None, Some(0o600)), Err(Problem::MissingAndNotCreated)),
        (wanted(true, Undefined, None, None), Err(Problem::MissingAndNotCreated)),
    ];
    for (wanted, expected) in cases {
        assert_eq!(
            plan(&Missing, &wanted, NO_IDS),
            expected.map(|action| vec![action]),
            "{wanted:?}"
        );
    }
}

#[test]
fn entries_with_possible_data_are_kept() {
    let file = wanted(false, Exists, Some("x"), None);
    let bare = wanted(false, Exists, None, None);
    let directory = wanted(true, Exists, None, None);
    let gone = wanted(false, Absent, None, None);
    let gone_directory = wanted(true, Absent, None, None);
    let cases = [
        (EMPTY, &file, Problem::IsDirectory),
        (FULL, &bare, Problem::IsDirectory),
        (FILE, &directory, Problem::NotDirectory),
        (LINK, &directory, Problem::LinkNotDirectory),
        (LINK, &bare, Problem::IsLink),
        (Special, &file, Problem::IsSpecial),
        (FULL, &gone, Problem::NotEmptyWithoutSlash),
        (FULL, &gone_directory, Problem::NotEmpty),
        (FILE, &gone_directory, Problem::NotDirectory),
    ];
    for (observed, wanted, problem) in cases {
        assert_eq!(plan(&observed, wanted, NO_IDS), Err(problem), "{observed:?} {wanted:?}");
    }
}

#[test]
fn absent_removes_files_links_and_empty_directories() {
    let gone = wanted(false, Absent, None, None);
    let cases = [
        (Missing, vec![]),
        (FILE, vec![Action::RemoveFile]),
        (LINK, vec![Action::RemoveFile]),
        (Special, vec![Action::RemoveFile]),
        (EMPTY, vec![Action::RemoveDirectory]),
    ];
    for (observed, actions) in cases {
        assert_eq!(plan(&observed, &gone, NO_IDS), Ok(actions), "{observed:?}");
    }
}

#[test]
fn new_content_keeps_undeclared_owner_and_mode() {
    let keep = wanted(false, Exists, Some("x"), None);
    let ids = Ids { uid: Some(1), gid: Some(7) };
    assert_eq!(
        plan(&OTHER, &keep, Ids { uid: None, gid: Some(7) }),
        Ok(vec![Action::Write {
            permissions: WantedPermissions { ids, mode: Some(0o100_644) },
            new: false
        }])
    );
}

#[test]
fn file_with_content_replaces_a_link() {
    let file = wanted(false, Exists, Some("x"), None);
    let write =
        Action::Write { permissions: WantedPermissions { ids: NO_IDS, mode: None }, new: false };
    assert_eq!(plan(&LINK, &file, NO_IDS), Ok(vec![write]));
}

#[test]
fn modes_are_compared_without_the_type_bits() {
    for observed in [FILE, EMPTY] {
        let directory = matches!(observed, Directory { .. });
        let same = wanted(directory, Exists, None, Some(0o644));
        assert_eq!(plan(&observed, &same, NO_IDS), Ok(vec![]));
        let set_id = wanted(directory, Exists, None, Some(0o4755));
        let change = Action::SetMode { from: 0o644, to: 0o4755 };
        assert_eq!(plan(&observed, &set_id, NO_IDS), Ok(vec![change]));
    }
}

#[test]
fn new_owner_keeps_the_set_id_bits() {
    let attributes = Attributes { mode: 0o104_755, ..THERE };
    let file = wanted(false, Exists, None, Some(0o4755));
    let ids = Ids { uid: Some(9), gid: Some(2) };
    assert_eq!(
        plan(&File { attributes, same: true }, &file, ids),
        Ok(vec![
            Action::SetOwner(Ids { uid: Some(9), gid: None }),
            Action::SetMode { from: 0o4755, to: 0o4755 },
        ])
    );
}

#[test]
fn steps_are_described_in_words() {
    let mut file = wanted(false, Exists, None, Some(0o4755));
    file.owner = Some("daemon".to_owned());
    let actions = plan(&FILE, &file, Ids { uid: Some(9), gid: None }).unwrap();
    assert_eq!(
        describe(&FILE, &actions, &file),
        "owner set to daemon, mode set to 4755 (was 0644)"
    );
}

#[test]
fn force_replaces_another_type_only_if_something_is_made() {
    let forced = |wanted: Wanted| Wanted { force: true, ..wanted };
    let rights = WantedPermissions::default();
    let file = forced(wanted(false, Exists, Some("x"), None));
    let all = Wanted { recurse: true, ..file.clone() };
    let bare = forced(wanted(false, Exists, None, None));
    let directory = forced(wanted(true, Exists, None, None));
    let write = Action::Write { permissions: rights, new: true };
    let cases = [
        (FULL, &all, vec![Action::RemoveTree, write]),
        (EMPTY, &bare, vec![Action::RemoveDirectory, Action::MakeFile(rights)]),
        (Special, &file, vec![Action::RemoveFile, write]),
        (FILE, &directory, vec![Action::RemoveFile, Action::MakeDirectory(rights)]),
        (LINK, &directory, vec![Action::RemoveFile, Action::MakeDirectory(rights)]),
    ];
    for (observed, wanted, actions) in cases {
        assert_eq!(plan(&observed, wanted, NO_IDS), Ok(actions), "{observed:?} {wanted:?}");
    }
    let nothing = forced(wanted(false, Undefined, None, None));
    assert_eq!(plan(&FULL, &nothing, NO_IDS), Err(Problem::IsDirectory));
    assert_eq!(
        plan(&FULL, &file, NO_IDS),
        Err(Problem::ReplacesNonEmptyDirectory),
        "`recurse` is required"
    );
    assert_eq!(plan(&LINK, &bare, NO_IDS), Err(Problem::IsLink), "`exists` sets no file type");
}

#[test]
fn absent_removes_a_full_directory_only_with_recurse() {
    let gone = wanted(true, Absent, None, None);
    let all = vec![Action::RemoveTree];
    let recurse = Wanted { recurse: true, ..gone.clone() };
    assert_eq!(plan(&FULL, &recurse, NO_IDS), Ok(all));
    let force = Wanted { force: true, ..gone };
    assert_eq!(plan(&FULL, &force, NO_IDS), Err(Problem::NotEmpty));
    assert_eq!(plan(&FILE, &force, NO_IDS), Ok(vec![Action::RemoveFile]));
}

#[test]
fn link_is_created_or_replaced_only_if_it_differs() {
    let link = Wanted { body: Body::Link("/t".into()), ..wanted(false, Undefined, None, None) };
    let make = |new| Ok(vec![Action::MakeLink { ids: NO_IDS, new }]);
    let same = Observed::Link { attributes: THERE, same: true };
    assert_eq!(plan(&Missing, &link, NO_IDS), make(true));
    assert_eq!(plan(&LINK, &link, NO_IDS), make(false));
    assert_eq!(plan(&FILE, &link, NO_IDS), make(false));
    assert_eq!(plan(&same, &link, NO_IDS), Ok(vec![]));
    assert_eq!(plan(&EMPTY, &link, NO_IDS), Err(Problem::IsDirectory));
    let given = Ids { uid: Some(9), gid: None };
    assert_eq!(plan(&same, &link, given), Ok(vec![Action::SetOwner(given)]));
}

#[test]
fn missing_parents_are_created_only_for_new_entries() {
    let file = wanted(false, Exists, None, None);
    let make = Action::MakeFile(WantedPermissions::default());
    assert_eq!(plan(&ParentMissing, &file, NO_IDS), Ok(vec![Action::MakeParents, make]));
    assert_eq!(plan(&ParentMissing, &wanted(true, Absent, None, None), NO_IDS), Ok(vec![]));
    let nothing = wanted(false, Undefined, None, None);
    assert_eq!(plan(&ParentMissing, &nothing, NO_IDS), Err(Problem::MissingAndNotCreated));
}

#[test]
fn old_entry_is_removed_only_when_its_replacement_is_ready() {
    let write = Action::Write { permissions: WantedPermissions::default(), new: true };
    let steps = [Action::RemoveTree, write];
    let turns = |actions: &[Action]| {
        pair_with_removals(actions)
            .map(|(room, action)| (room.copied(), *action))
            .collect::<Vec<_>>()
    };
    assert_eq!(turns(&steps), [(Some(Action::RemoveTree), write)]);
    assert_eq!(turns(&[Action::RemoveTree]), [(None, Action::RemoveTree)]);
    let steps = [Action::MakeParents, write];
    assert_eq!(turns(&steps), [(None, Action::MakeParents), (None, write)]);
    assert_eq!(turns(&[]), []);
}

#[test]
fn new_owner_gets_no_setuid_bit_with_the_new_content() {
    let there = Attributes { uid: 1, gid: 1, mode: 0o4755 };
    let mode = |uid, mode| {
        with_existing_defaults(there, WantedPermissions { ids: Ids { uid, gid: None }, mode }).mode
    };
    assert_eq!(mode(Some(2), None), Some(0o755));
    assert_eq!([mode(Some(1), None), mode(Some(2), Some(0o4755))], [Some(0o4755); 2]);
}
