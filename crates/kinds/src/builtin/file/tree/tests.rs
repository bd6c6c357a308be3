//! Tests of the function `plan`, which decides how to change a directory tree. Some tests use fixed
//! cases, others use random trees on a simulated file system.

use proptest::prelude::*;

use super::*;

const ATTRIBUTES: Attributes = Attributes { uid: 1, gid: 2, mode: 0o100_644 };

fn want(form: Form) -> Want {
    let mode = if form == Form::Directory { 0o040_755 } else { 0o100_644 };
    Want { form, mode, bytes: 0 }
}

fn found(thing: Thing) -> Found {
    let directory = matches!(thing, Thing::Directory { .. });
    let mode = if directory { 0o040_755 } else { 0o100_644 };
    Found { thing, attributes: Attributes { mode, ..ATTRIBUTES } }
}

fn directory() -> Thing {
    Thing::Directory { mount: false }
}

fn map<T: Clone>(entries: &[(&str, T)]) -> BTreeMap<PathBuf, T> {
    entries.iter().map(|(path, entry)| (PathBuf::from(path), entry.clone())).collect()
}

fn words(
    there: &[(&str, Thing)],
    wants: &[(&str, Form)],
    terms: &Terms,
) -> Result<String, Problem> {
    let there: Vec<(&str, Found)> =
        there.iter().map(|(path, thing)| (*path, found(thing.clone()))).collect();
    let wants: Vec<(&str, Want)> =
        wants.iter().map(|(path, form)| (*path, want(form.clone()))).collect();
    plan(&map(&there), &map(&wants), terms).map(|steps| describe(&steps))
}

#[test]
fn only_missing_and_different_entries_are_made() {
    let wants = [("d", Form::Directory), ("d/f", Form::File), ("l", Form::Link("x".into()))];
    let terms = Terms::default();
    assert_eq!(words(&[], &wants, &terms).unwrap(), "d/ created, d/f created, l created");
    let there = [
        ("d", directory()),
        ("d/f", Thing::File { same: false }),
        ("d/mine", Thing::File { same: true }),
        ("l", Thing::Link("y".into())),
    ];
    assert_eq!(words(&there, &wants, &terms).unwrap(), "d/f written, symbolic link `l` written");
    let right = [
        ("d", directory()),
        ("d/f", Thing::File { same: true }),
        ("l", Thing::Link("x".into())),
        ("z", Thing::Special),
    ];
    assert_eq!(words(&right, &wants, &terms).unwrap(), "");
}

#[test]
fn purge_removes_only_unwanted_entries() {
    let wants = [("d", Form::Directory), ("d/f", Form::File)];
    let there = [
        ("d", directory()),
        ("d/f", Thing::File { same: true }),
        ("d/old", Thing::File { same: true }),
        ("e", directory()),
        ("l", Thing::Link("/etc".into())),
        ("mnt", Thing::Directory { mount: true }),
        ("p", Thing::Special),
    ];
    assert_eq!(words(&there, &wants, &Terms::default()).unwrap(), "");
    let purge = Terms { purge: true, ..Terms::default() };
    let all = "d/old removed, e removed, l removed, p removed";
    assert_eq!(words(&there, &wants, &purge).unwrap(), all, "mount points stay");
}

#[test]
fn tree_leaves_managed_paths_alone() {
    let others = BTreeSet::from(["d/f".into(), "e/x/y".into(), "w".into()]);
    let terms = Terms { purge: true, others, ..Terms::default() };
    let there = [
        ("d", directory()),
        ("d/f", Thing::File { same: true }),
        ("d/g", Thing::File { same: true }),
        ("e", directory()),
        ("e/x", directory()),
        ("e/x/y", Thing::File { same: true }),
        ("e/x/z", Thing::File { same: true }),
        ("w", Thing::File { same: false }),
    ];
    let wants = [("w", Form::File)];
    assert_eq!(words(&there, &wants, &terms).unwrap(), "d/g removed, e/x/z removed");
    let force = Terms { force: true, ..terms };
    let held = words(&there, &[("e", Form::File)], &force);
    assert_eq!(held, Err(Problem::Managed("e".into())));
}

#[test]
fn purge_keeps_a_spared_directory_with_its_content() {
    let spared = BTreeSet::from(["e/x".into()]);
    let terms = Terms { purge: true, spared, ..Terms::default() };
    let there = [
        ("e", directory()),
        ("e/x", directory()),
        ("e/x/new", Thing::File { same: true }),
        ("e/y", Thing::File { same: true }),
    ];
    assert_eq!(words(&there, &[], &terms).unwrap(), "e/y removed");
}

#[test]
fn another_type_is_replaced_only_with_force() {
    let path = || PathBuf::from("x");
    let cases = [
        (directory(), Form::File, Err(Problem::IsDirectory(path())), "x removed, x created"),
        (
            directory(),
            Form::Link("t".into()),
            Err(Problem::IsDirectory(path())),
            "x removed, x created",
        ),
        (
            Thing::File { same: false },
            Form::Directory,
            Err(Problem::NotDirectory(path())),
            "x removed, x/ created",
        ),
        (
            Thing::Link("t".into()),
            Form::Directory,
            Err(Problem::NotDirectory(path())),
            "x removed, x/ created",
        ),
        (Thing::Special, Form::File, Err(Problem::IsSpecial(path())), "x removed, x created"),
        (Thing::Link("t".into()), Form::File, Ok("x written".to_owned()), "x written"),
        (
            Thing::File { same: false },
            Form::Link("t".into()),
            Ok("symbolic link `x` written".to_owned()),
            "symbolic link `x` written",
        ),
    ];
    let force = Terms { force: true, ..Terms::default() };
    for (there, wanted, gentle, forced) in cases {
        let (there, wanted) = ([("x", there)], [("x", wanted)]);
        assert_eq!(words(&there, &wanted, &Terms::default()), gentle, "{there:?}");
        assert_eq!(words(&there, &wanted, &force).unwrap(), forced, "{there:?}");
    }
    let mounted = [("x", Thing::Directory { mount: true })];
    let held = words(&mounted, &[("x", Form::File)], &force);
    assert_eq!(held, Err(Problem::Mounted(path())));
}

#[test]
fn permissions_are_copied_to_files_without_special_bits() {
    let attributes = |mode| Attributes { mode, ..ATTRIBUTES };
    let there = map(&[
        ("d", Found { thing: directory(), attributes: attributes(0o042_744) }),
        ("f", Found { thing: Thing::File { same: true }, attributes: attributes(0o104_755) }),
    ]);
    let wants = map(&[
        ("d", Want { form: Form::Directory, mode: 0o041_755, bytes: 0 }),
        ("f", Want { form: Form::File, mode: 0o106_755, bytes: 0 }),
        ("g", Want { form: Form::File, mode: 0o106_755, bytes: 0 }),
    ]);
    let rights = WantedPermissions { ids: Ids::default(), mode: Some(0o755) };
    let steps = vec![
        Step::SetMode("d".into(), 0o2755),
        Step::SetMode("f".into(), 0o755),
        Step::Write { path: "g".into(), rights, new: true },
    ];
    assert_eq!(plan(&there, &wants, &Terms::default()), Ok(steps));
}

#[test]
fn many_steps_are_counted() {
    let names = ["a", "b", "c", "d", "e"];
    let wants: Vec<(&str, Form)> = names.iter().map(|name| (*name, Form::File)).collect();
    let there = [("z", Thing::Special)];
    let purge = Terms { purge: true, ..Terms::default() };
    assert_eq!(words(&there, &wants, &purge).unwrap(), "5 files written, 1 entry removed");
}

/// An entry of a small simulated file system.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Node {
    Directory(u32),
    File(u8, u32),
    Link(PathBuf),
    Special,
}

type Model = BTreeMap<PathBuf, Node>;

/// Simulates a scan of the directory tree in `model`. For each file, the result says whether
/// `source` has the same content.
fn survey(model: &Model, source: &Model) -> BTreeMap<PathBuf, Found> {
    let one = |(path, node): (&PathBuf, &Node)| {
        let (thing, mode) = match node {
            Node::Directory(mode) => (directory(), *mode),
            Node::File(content, mode) => {
                let same =
                    matches!(source.get(path), Some(Node::File(wanted, _)) if wanted == content);
                (Thing::File { same }, *mode)
            }
            Node::Link(target) => (Thing::Link(target.clone()), 0o777),
            Node::Special => (Thing::Special, 0o644),
        };
        (path.clone(), Found { thing, attributes: Attributes { mode, ..ATTRIBUTES } })
    };
    model.iter().map(one).collect()
}

fn wants(source: &Model) -> BTreeMap<PathBuf, Want> {
    let one = |(path, node): (&PathBuf, &Node)| {
        let (form, mode) = match node {
            Node::Directory(mode) => (Form::Directory, *mode),
            Node::File(_, mode) => (Form::File, *mode),
            Node::Link(target) => (Form::Link(target.clone()), 0o777),
            Node::Special => return None,
        };
        Some((path.clone(), Want { form, mode, bytes: 0 }))
    };
    source.iter().filter_map(one).collect()
}

/// Performs one step on the model. Fails wherever the kernel would reject the step.
fn carry_out(model: &mut Model, source: &Model, step: &Step) -> Result<(), String> {
    let path = step.path();
    let inside = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
    let parent = path.parent().unwrap();
    let reachable = parent.is_empty()
        || parent
            .ancestors()
            .filter(|above| !above.is_empty())
            .all(|above| matches!(model.get(above), Some(Node::Directory(_))));
    if !inside || path.is_empty() || !reachable {
        return Err(format!("{step:?} leads outside"));
    }
    let there = model.get(path).cloned();
    let is_directory = matches!(there, Some(Node::Directory(_)));
    match step {
        Step::RemoveTree(_) if is_directory => model.retain(|one, _| !one.starts_with(path)),
        Step::Remove(_) if there.is_some() && !is_directory => drop(model.remove(path)),
        Step::MakeDirectory(_, rights) if there.is_none() => {
            model.insert(path.into(), Node::Directory(rights.mode.unwrap()));
        }
        Step::Write { rights, .. } if !is_directory => {
            let Some(Node::File(content, _)) = source.get(path) else {
                return Err(format!("{step:?} has no source"));
            };
            model.insert(path.into(), Node::File(*content, rights.mode.unwrap()));
        }
        Step::Link { target, .. } if !is_directory => {
            model.insert(path.into(), Node::Link(target.clone()));
        }
        Step::SetMode(_, to) => match model.get_mut(path) {
            Some(Node::Directory(mode) | Node::File(_, mode)) => *mode = *to,
            _ => return Err(format!("{step:?} on {there:?}")),
        },
        _ => return Err(format!("{step:?} on {there:?}")),
    }
    Ok(())
}

/// Random trees with the entry names `a`, `b` and `c`, at most three levels deep.
fn trees(special: bool) -> impl Strategy<Value = Model> {
    let part = prop::sample::select(vec!["a", "b", "c"]);
    let path = prop::collection::vec(part, 1..4);
    let node = (0..if special { 8u8 } else { 7 }, 0..2u8).prop_map(|(sort, variant)| match sort {
        0..=2 => Node::Directory(if variant == 0 { 0o755 } else { 0o744 }),
        3..=5 => Node::File(variant, 0o644),
        6 => Node::Link(if variant == 0 { "/etc".into() } else { "a".into() }),
        _ => Node::Special,
    });
    prop::collection::vec((path, node), 0..14).prop_map(|entries| {
        let mut model = Model::new();
        for (parts, node) in entries {
            let path: PathBuf = parts.iter().collect();
            for above in path.parent().unwrap().ancestors().filter(|a| !a.is_empty()) {
                model.entry(above.into()).or_insert(Node::Directory(0o755));
            }
            model.insert(path, node);
        }
        let paths: Vec<PathBuf> = model.keys().cloned().collect();
        for path in paths {
            let mut above = path.ancestors().skip(1).filter(|one| !one.is_empty());
            if !above.all(|one| matches!(model.get(one), Some(Node::Directory(_)))) {
                model.remove(&path);
            }
        }
        model
    })
}

proptest! {
    /// If `force` is set, applying the plan produces the wanted tree, and a second plan is empty.
    /// Nothing outside the tree is changed, and no link is followed. Unwanted entries are removed
    /// if and only if `purge` is set.
    #[test]
    fn a_plan_carried_out_gives_the_wanted_tree_and_nothing_to_do(
        before in trees(true), source in trees(false), purge: bool,
    ) {
        let terms = Terms { purge, force: true, ..Terms::default() };
        let wants = wants(&source);
        let mut model = before.clone();
        for step in plan(&survey(&model, &source), &wants, &terms).unwrap() {
            carry_out(&mut model, &source, &step).map_err(TestCaseError::fail)?;
        }
        for (path, node) in &source {
            prop_assert_eq!(model.get(path), Some(node), "{:?}", path);
        }
        if purge {
            prop_assert_eq!(&model, &source);
        }
        for (path, node) in before.iter().filter(|_| !purge) {
            let replaced = path.ancestors().any(|one| source.contains_key(one)
                && !matches!((source.get(one), before.get(one)),
                    (Some(Node::Directory(_)), Some(Node::Directory(_)))));
            if !replaced && !source.contains_key(path) {
                prop_assert_eq!(model.get(path), Some(node), "{:?} was not ours", path);
            }
        }
        prop_assert_eq!(plan(&survey(&model, &source), &wants, &terms), Ok(vec![]));
    }

    /// If both `force` and `purge` are off, a plan never removes anything. Planning may fail
    /// instead.
    #[test]
    fn without_force_and_purge_nothing_is_removed(before in trees(true), source in trees(false)) {
        let steps = plan(&survey(&before, &source), &wants(&source), &Terms::default());
        for step in steps.unwrap_or_default() {
            prop_assert!(!matches!(step, Step::Remove(_) | Step::RemoveTree(_)), "{:?}", step);
        }
    }

    /// If another resource manages a path, the plan removes neither that path nor its parent
    /// directories.
    #[test]
    fn managed_paths_survive_every_plan(
        before in trees(true), source in trees(false), pick in any::<prop::sample::Index>(),
        force: bool,
    ) {
        if before.is_empty() {
            return Ok(());
        }
        let (kept, node) = before.iter().nth(pick.index(before.len())).unwrap();
        let others = BTreeSet::from([kept.clone()]);
        let terms = Terms { purge: true, force, others, ..Terms::default() };
        let mut model = before.clone();
        let Ok(steps) = plan(&survey(&model, &source), &wants(&source), &terms) else {
            return Ok(());
        };
        for step in &steps {
            carry_out(&mut model, &source, step).map_err(TestCaseError::fail)?;
        }
        prop_assert_eq!(model.get(kept), Some(node));
    }
}
