//! A table for each rule. A row has the old site, the new one, and what must hold between them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use quorate_base::ident::ResourceId;
use quorate_base::spec::{UndoPolicy, UndoTerms, UndoWhen};
use quorate_engine::graph::Graph;
use quorate_engine::undo::{
    Arrangement, Conditions, InSource, Inputs, Owners, Plan, Progress, SiteQueries, Undoer, Work,
    arrange,
};
use quorate_kinds::kind;
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Basis, Deploy, Entries, Entry, Fate, Ledger, Owner, Part};
use quorate_kinds::names::UNDO;

/// The step that undoes a resource.
fn id_of(resource: &str) -> ResourceId {
    ResourceId::new(UNDO, resource)
}

/// All that follows `start`.
fn reached(graph: &Graph, start: &ResourceId) -> BTreeSet<ResourceId> {
    let mut found = BTreeSet::new();
    let mut open = vec![start];
    while let Some(id) = open.pop() {
        for (from, to) in graph.edges.keys() {
            if from == id && found.insert(to.clone()) {
                open.push(to);
            }
        }
    }
    found
}

/// A change of a site, with a ledger in which the agent has created every object.
#[derive(Default)]
struct Change {
    is_rollback: bool,
    /// The objects that were there before, and whose parts have only been changed.
    older: &'static [&'static str],
    progress: Progress,
}

/// Reads resources, and after `|` their edges, such as `file[/a]>svc[b]`.
fn owners(site: &str) -> Owners {
    let (resources, edges) = site.split_once('|').unwrap_or((site, ""));
    let end = |id| {
        let id = Owner::parse(id);
        format!("{{kind: {}, name: {}}}", id.kind(), id.name())
    };
    let edges = edges.split_whitespace().filter_map(|edge| edge.split_once('>'));
    let edges: Vec<_> =
        edges.map(|(from, to)| format!("{{from: {}, to: {}}}", end(from), end(to))).collect();
    let text = format!("graph: g\nresources: {{{resources}}}\nedges: [{}]", edges.join(", "));
    let (program, findings) = crate::yaml::parse(&text);
    let program = program.unwrap_or_else(|| panic!("{text}: {findings:?}"));
    let graph = quorate_engine::graph::compile(&program, &[]).unwrap().graph;
    let mut policy = UndoPolicy::default();
    for id in graph.vertices.keys() {
        // The name `r-a` puts a resource into the role `r`.
        let role = id.name().split_once('-').map(|(role, _)| format!("role:{role}"));
        let terms = UndoTerms { when: UndoWhen::Gone, roles: role.into_iter().collect() };
        policy.resources.insert(id.clone(), terms);
    }
    Owners::new(Arc::new(graph), Arc::new(policy), BTreeSet::new())
}

fn ids(names: &str) -> BTreeSet<ResourceId> {
    names.split_whitespace().map(Owner::parse).collect()
}

impl SiteQueries for Change {
    fn deselected(&self, _: &Basis, _: &Basis) -> Option<BTreeSet<String>> {
        Some(BTreeSet::new())
    }

    fn in_source(&self, _: &Path, _: &Path) -> InSource {
        InSource::Unknown
    }
}

impl Change {
    fn ledger(&self, old: &Owners) -> Entries {
        let mut entries = Entries::new();
        for vertex in old.graph.vertices.values() {
            let Some(undo) = kind::find_undo(vertex.id.kind()) else { continue };
            let is_older = self.older.contains(&vertex.id.name());
            for claim in undo.claims(&vertex.id, &vertex.fields) {
                let is_edit = vertex.resource.partly_managed_file().is_some();
                let is_file = vertex.id.kind() == "file";
                if (is_edit && claim.aspect.is_frame())
                    || (is_file && !is_older && claim.aspect == Part::Content)
                {
                    continue;
                }
                let token = if vertex.fields.contains_key("symlink") { "link 1" } else { "1" };
                let directory = vertex.resource.hints().directory;
                let entry = Entry {
                    n: entries.len() as u64 + 1,
                    // The kind `file` undoes the paths of an archive.
                    kind: vertex.id.kind().replace("archive", "file"),
                    before: if claim.aspect == Part::Result { ().into() } else { is_older.into() },
                    written: Vec::from_iter((is_file && !directory).then(|| token.to_owned())),
                    deploy: Some(Deploy::new(2, "")),
                    fate: Fate::Managed,
                    released: false,
                    directory,
                    doubt: None,
                    declared_by: None,
                    inherited: false,
                    adopted: false,
                    in_rollback: false,
                    may_lock_out: false,
                    sharers: Vec::new(),
                    owner: old.of(vertex, &claim.aspect).into(),
                    claim,
                };
                entries.insert(entry.n, entry);
            }
        }
        entries
    }

    fn arrange(mut self, old: &str, new: &str) -> Arrangement {
        let (old, owners) = (owners(old), &owners(new));
        let mut entries = self.ledger(&old);
        let history = &History {
            running: Some(Deploy::new(if self.is_rollback { 1 } else { 3 }, "")),
            rolled_back: self.is_rollback.then(|| Deploy::new(2, "")).into_iter().collect(),
            allowed: usize::MAX,
            ..History::default()
        };
        let conditions = Conditions {
            site: "new".into(),
            history: Arc::new(history.clone()),
            ..Conditions::default()
        };
        let next = Inputs { owners: Arc::new(owners.clone()), conditions };
        let Plan { revision, clashing, .. } =
            Undoer::preview(&entries, Some(&Basis::default()), &next, &self);
        entries.extend(revision.changed.into_iter().map(|entry| (entry.n, entry)));

        let all = owners.graph.vertices.iter();
        let changed = all.filter(|(id, vertex)| old.graph.vertices.get(id) != Some(vertex));
        self.progress.changed = changed.map(|(id, _)| id.clone()).collect();
        self.progress.find_new(&owners.graph, &entries);
        let due: Vec<_> = entries.values().filter(|it| matches!(it.fate, Fate::Due(_))).collect();
        let work = Work {
            owners,
            history,
            progress: &self.progress,
            entries: &entries,
            due: &due,
            held: &[],
            clashing: &clashing,
        };
        arrange(&work, &Arc::new(Ledger::empty("/".as_ref())))
    }

    /// Checks claims such as `a < b` (a runs first), `a | b` (neither waits for the other) and
    /// `a ^ b` (b comes back if a fails). `-x` stands for `undo[x]`.
    #[track_caller]
    fn check(self, old: &str, new: &str, claims: &str) {
        let Arrangement { graph, replacements } = self.arrange(old, new);
        let id = |name: &str| name.strip_prefix('-').map_or_else(|| Owner::parse(name), id_of);
        let precedes = |from: &ResourceId, to: &ResourceId| reached(&graph, from).contains(to);
        for claim in claims.split(", ") {
            let [left, sign, right] = claim.split(' ').collect::<Vec<_>>()[..] else { panic!() };
            let (left, right) = (&id(left), &id(right));
            assert!([left, right].iter().all(|it| graph.vertices.contains_key(it)), "{claim}");
            let holds = match sign {
                "<" => precedes(left, right),
                "|" => !precedes(left, right) && !precedes(right, left),
                _ => {
                    let obstacles = replacements.get(left).into_iter().flat_map(|it| &it.obstacles);
                    obstacles.flat_map(|it| it.steps.iter()).any(|it| it.resource == right.name())
                }
            };
            assert!(holds, "not {claim} for {old} => {new}: {:#?}", graph.edges.keys());
        }
    }
}

fn check_all(rows: &[(&str, &str, &str)]) {
    rows.iter().for_each(|(old, new, claims)| Change::default().check(old, new, claims));
}

fn rollback(older: &'static [&'static str]) -> Change {
    Change { is_rollback: true, older, ..Change::default() }
}

const A: &str = "file: [{name: /a, content: x}]";
const CONF: &str = "file: [{name: /etc/s/a, content: x}], svc: [{name: s, state: running}]";
const SVC_A: &str = "svc: [{name: a, state: running}]";
const SVC_B: &str = "svc: [{name: b, state: running}]";

#[test]
fn old_goes_last_but_before_its_refresh() {
    check_all(&[
        (
            A,
            "file: [{name: /b, content: x}], pkg: [{name: p}]",
            "file[/b] < -file[/a], pkg[p] < -file[/a]",
        ),
        (
            CONF,
            &(CONF.replace("/a", "/b") + ", exec: [{name: e}] | svc[s]>exec[e]"),
            "file[/etc/s/b] < -file[/etc/s/a], -file[/etc/s/a] < svc[s]",
        ),
        (
            "file: [{name: /etc/s/a, content: x}, {name: /b, content: x}], svc: [{name: s}]",
            "svc: [{name: s}]",
            "-file[/etc/s/a] < svc[s], svc[s] < -file[/b]",
        ),
        (A, "file: [{name: /b, content: x, validate: t}]", "validate[t] < -file[/a]"),
        ("pkg: [{name: a}]", "pkg: [{name: b}]", "pkg[b] < -pkg[a], pkg[b] ^ -pkg[a]"),
    ]);
}

#[test]
fn many_steps_wait_through_one_resource() {
    let files = |directory: &str| {
        let file = |number| format!("{{name: /{directory}/{number}, content: x}}");
        format!("file: [{}]", Vec::from_iter((0..200).map(file)).join(", "))
    };
    let graph = Change::default().arrange(&files("a"), &files("b")).graph;
    assert!(graph.edges.len() <= 400, "{}", graph.edges.len());
    let later = reached(&graph, &Owner::parse("file[/b/7]"));
    assert!(later.contains(&id_of("file[/a/9]")));
}

#[test]
fn old_object_in_the_way_goes_first_and_can_return() {
    let link = "file: [{name: /l, symlink: true, source: /t}]";
    let mount = |point| format!("mount: [{{name: {point}, device: /dev/d, type: xfs}}]");
    check_all(&[
        (
            link,
            "file: [{name: /l/f, content: x}]",
            "-file[/l] < file[/l/f], file[/l/f] ^ -file[/l]",
        ),
        (
            "file: [{name: /l/f, content: x}]",
            link,
            "-file[/l/f] < file[/l], file[/l] ^ -file[/l/f]",
        ),
        (
            &format!("{SVC_A}, pkg: [{{name: a}}]"),
            &format!("{SVC_B}, pkg: [{{name: b}}]"),
            "pkg[b] < -svc[a], -svc[a] < svc[b], svc[b] ^ -svc[a], svc[b] < -pkg[a]",
        ),
        (SVC_A, "pkg: [{name: b}]", "-svc[a] < pkg[b], pkg[b] ^ -svc[a]"),
        (
            SVC_A,
            "svc: [{name: b, state: running}, {name: c, state: running}], \
             exec: [{name: e}] | svc[b]>exec[e] exec[e]>svc[c]",
            "exec[e] ^ -svc[a]",
        ),
        (
            link,
            "file: [{name: /l/, state: exists}]",
            "-file[/l] < file[/l/], file[/l/] ^ -file[/l]",
        ),
        ("file: [{name: /l/, state: exists}]", link, "-file[/l/] < file[/l]"),
        (
            CONF,
            "file: [{name: /etc/s/b, content: x, validate: t}], svc: [{name: s, state: running}]",
            "-file[/etc/s/a] < validate[t]",
        ),
        (&mount("/a"), &mount("/b"), "-mount[/a] < mount[/b], mount[/b] ^ -mount[/a]"),
        ("file: [{name: /b/f, content: x}]", &mount("/b"), "-file[/b/f] < mount[/b]"),
        (
            "file: [{name: /a, content: x, validate: t}]",
            "file: [{name: /b, content: x, validate: t}], noop: [{name: n}]",
            "-file[/a] < validate[t], noop[n] | -file[/a]",
        ),
    ]);
}

#[test]
fn object_that_has_returned_waits_for_its_successor() {
    let progress = Progress { returns: [("svc[a]".into(), 1)].into(), ..Progress::default() };
    Change { progress, ..Change::default() }.check(
        SVC_A,
        SVC_B,
        "svc[b] < -svc[a], svc[b] ^ -svc[a]",
    );
}

#[test]
fn end_of_an_access_waits_only_for_its_successor() {
    let line = |text, more| format!("line: [{{name: {text}, file: /f, content: {text}, {more}}}]");
    let other = "noop: [{name: n}]";
    check_all(&[
        (
            "user: [{name: u}], file: [{name: /a, content: x, owner: u}]",
            other,
            "noop[n] | -user[u]",
        ),
        (
            "file: [{name: /etc/sudoers.d/u, content: x}]",
            other,
            "noop[n] | -file[/etc/sudoers.d/u]",
        ),
        ("cron: [{name: c, cmd: x, time: daily}]", other, "noop[n] | -cron[c]"),
        (
            &line("a", ""),
            &format!("{}, {other}", line("b", "validate: t %s")),
            "line[b] < -line[a], noop[n] | -line[a]",
        ),
        (
            &line("a", ""),
            &format!("{}, {other} | noop[n]>line[b]", line("b", "")),
            "noop[n] < -line[a], -line[a] < line[b], line[b] ^ -line[a]",
        ),
        (&line("a", ""), &line("a", "").replace("/f", "/g"), "line[a] < -line[a]"),
    ]);
}

#[test]
fn undocmd_waits_for_its_role_unless_it_names_the_same() {
    let old = "exec: [{name: r-a, cmd: make one, undocmd: drop one}]";
    check_all(&[
        (old, "noop: [{name: r-n}, {name: s-n}]", "noop[r-n] < -exec[r-a], noop[s-n] | -exec[r-a]"),
        (old, "exec: [{name: r-b, cmd: make two}]", "exec[r-b] < -exec[r-a]"),
        (old, "exec: [{name: r-b, cmd: make --large one}]", "-exec[r-a] < exec[r-b]"),
        (old, "exec: [{name: s-b, cmd: make two}]", "-exec[r-a] < exec[s-b]"),
    ]);
}

#[test]
fn failure_from_before_the_change_delays_nothing() {
    let failing = quorate_engine::undo::failing(
        owners("exec: [{name: e}]").graph.vertices.values().map(|it| &**it),
    );
    for (new, claim) in [
        ("exec: [{name: e}]", "exec[e] | -file[/a]"),
        ("exec: [{name: e, cmd: x}]", "exec[e] < -file[/a]"),
    ] {
        let progress = Progress { failing: failing.clone(), ..Progress::default() };
        Change { progress, ..Change::default() }.check(A, new, claim);
    }
}

#[test]
fn waiting_step_blocks_only_a_service_with_a_new_file() {
    for (new, claim) in [
        ("svc: [{name: s, state: running}]", "-file[/etc/s/a] | svc[s]"),
        (&CONF.replace("/a", "/b"), "-file[/etc/s/a] < svc[s]"),
    ] {
        let progress = Progress { blocked: ids("undo[file[/etc/s/a]]"), ..Progress::default() };
        Change { progress, ..Change::default() }.check(CONF, new, claim);
    }
}

#[test]
fn failed_archive_keeps_no_unrelated_service_from_starting() {
    let new = format!("{SVC_B}, archive: [{{name: /r, source: /r.tar}}]");
    Change::default().check(SVC_A, &new, "archive[/r] < -svc[a], -svc[a] < svc[b]");

    let progress = Progress { blocked: ids("undo[svc[a]]"), ..Progress::default() };
    let claims = "archive[/r] | svc[b], svc[b] ^ -svc[a]";
    Change { progress, ..Change::default() }.check(SVC_A, &new, claims);
}

#[test]
fn rollback_restores_files_first_and_waits_for_nothing() {
    let load = |file| {
        format!(
            "file: [{{name: {file}, content: x}}], \
             exec: [{{name: e, undocmd: 'load /a'}}] | file[{file}]>exec[e]"
        )
    };
    rollback(&[]).check(A, "noop: [{name: n}]", "noop[n] | -file[/a]");
    rollback(&["s"]).check(CONF, "", "-file[/etc/s/a] < svc[s], svc[s] < -svc[s]");
    rollback(&[]).check(CONF, "", "-svc[s] < -file[/etc/s/a]");
    rollback(&["/a"]).check(&load("/a"), "", "-file[/a] < -exec[e]");
    rollback(&[]).check("pkg: [{name: a}]", "pkg: [{name: b}]", "-pkg[a] < pkg[b]");

    for (file, claim) in [("/a", "-exec[e] < -file[/a]"), ("/b", "-exec[e] | -file[/b]")] {
        let progress = Progress { failed: ids("undo[exec[e]]"), ..Progress::default() };
        Change { progress, ..rollback(&[]) }.check(&load(file), "", claim);
    }
}

#[test]
fn rollback_stops_a_service_before_its_archive_goes() {
    let release = format!("{SVC_A}, archive: [{{name: /r, source: /r.tar}}] | archive[/r]>svc[a]");
    rollback(&[]).check(&release, "", "-svc[a] < -archive[/r]");
}
