//! What `gone: remove` takes back, and what it keeps.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use support::{Site, quorate, wait_for};

use crate::undo::{
    apply, apply_command, confirm, disk, edit, has, names, once, put, removing, start, with,
};

#[test]
fn files_links_modes_and_trees_come_back() {
    let site = with(&[("conf", "vendor"), ("open", "x"), ("plain", "y"), ("tree/a", "old")]);
    symlink("conf", site.path("o/link")).unwrap();
    put(&site, "tree/a", "new");
    put(&site, "tree/sub/b", "b");
    let before = disk(&site);
    apply(
        &site,
        "file: [{name: DIR/o/conf, content: ours, mode: '0600'}, {name: DIR/o/open, mode: '0700'}, \
         {name: DIR/o/link, content: file}, {name: DIR/o/plain, symlink: true, source: conf}, \
         {name: DIR/o/a/b/c, content: x, parents: true}, \
         {name: DIR/o/tree/, source: tree/, recurse: true}]",
    );
    assert_eq!(site.read("o/tree/sub/b").unwrap(), "b");
    confirm(&site, "");
    assert_eq!(disk(&site), before);
    let state = support::tree(&site.path("state/undo"));
    assert_eq!(Vec::from_iter(state.keys()), ["content", "ledger.jsonl"]);
    assert_eq!(state["ledger.jsonl"].1.lines().count(), 1);
}

#[test]
fn settings_come_back_in_their_old_spelling() {
    for (file, text, setting) in [
        ("a.ini", "port   =  \"1\"  # ours\r\n", "key: port"),
        ("a.ini", "\u{feff}[a]\nx=1", "key: port, section: b"),
        ("a.ini", "[a]\n;port = 1\nx = 1\n", "key: port, section: a"),
        ("my.cnf", "[mysqld]\nflag\n", "key: flag, section: mysqld"),
        ("env", "export PORT='1 0'\n", "key: PORT, format: shell"),
        ("sshd_config", "Port 22\n", "key: MaxSessions, section: Match User ann"),
        ("sshd_config", "Include DIR/o/more\nMaxSessions 9\nPort 22\n", "key: MaxSessions"),
        ("a.json", "{\"port\": \"1\"}", "key: port"),
        ("a.json", "{\n  \"x\": 1\n}\n", "key: port, section: a.b"),
        ("a.json", "", "key: port"),
        ("a.toml", "port = [\n 1,\n] # c\n", "key: port"),
        ("a.toml", "x = 1\n", "key: port, section: a.b"),
    ] {
        let site = with(&[(file, text), ("more", "MaxSessions 5\n")]);
        let before = disk(&site);
        for value in [2, 3] {
            apply(
                &site,
                &format!("setting: [{{name: s, file: DIR/o/{file}, value: {value}, {setting}}}]"),
            );
            assert_ne!(disk(&site), before);
        }
        let log = confirm(&site, "");
        assert_eq!(disk(&site), before, "{log}");
    }
}

#[test]
fn data_of_others_is_kept_with_a_reason() {
    let site = with(&[("conf", "vendor"), ("a.ini", "a = 1\n")]);
    fs::write(site.path("o/large"), vec![b'x'; (16 << 20) + 1]).unwrap();
    apply(
        &site,
        "file: [{name: DIR/o/conf, content: x, mode: '0600'}, {name: DIR/o/new, content: x}, \
         {name: DIR/o/d/, state: exists}, {name: DIR/o/db, state: exists}, \
         {name: DIR/o/large, content: x}], \
         setting: [{name: a, file: DIR/o/a.ini, value: 2}, {name: b, file: DIR/o/a.ini, value: 2}]",
    );
    for name in ["conf", "new", "d/mine", "db", "a.ini"] {
        fs::write(site.path("o").join(name), "a = 3\nb = 2 # needed\n").unwrap();
    }
    let before = disk(&site);
    let log = apply(&site, "");
    assert_eq!(disk(&site), before);
    has(&log, "file[conf] kept: changed by others");
    has(&log, "file[new] kept: changed by others");
    has(&log, "file[d/] kept: not empty");
    has(&log, "file[db] kept: not empty");
    has(&log, "file[large] kept: the original had more than 16 MiB");
    has(&log, "setting[a] kept: a.ini: changed by others");
    has(&log, "setting[b] kept: a.ini: others have added text to its line");
}

#[test]
fn repair_is_no_creation_and_writes_no_entry() {
    let site = with(&[("old", "x"), ("lines", "a\n")]);
    let before = disk(&site);
    let resources = "file: [{name: DIR/o/old, content: x}, {name: DIR/o/new, content: x}], \
                     line: [{name: DIR/o/lines, content: a}]";
    let agent = start(&site, &removing(resources));
    let applied = disk(&site);
    let ledger = site.read("state/undo/ledger.jsonl").unwrap();
    names(&site).iter().for_each(|name| fs::remove_file(site.path("o").join(name)).unwrap());
    wait_for("the repairs", || (disk(&site) == applied).then_some(()));
    assert_eq!(site.read("state/undo/ledger.jsonl").unwrap(), ledger);
    edit(&site, &removing(""));
    agent.until(|status| status.converged && status.resources.is_empty());
    assert_eq!(disk(&site), before);
}

#[test]
fn new_name_changes_nothing_and_new_text_replaces() {
    let site = with(&[]);
    apply(&site, "line: [{name: a, file: DIR/o/f, content: one}]");
    let log = apply(&site, "line: [{name: b, file: DIR/o/f, content: one}]");
    assert!(!log.contains("line["), "{log}");
    apply(&site, "line: [{name: b, file: DIR/o/f, content: two}]");
    assert_eq!(site.read("o/f").unwrap(), "two\n");
    apply(&site, "line: [{name: b, file: DIR/o/g, content: two}]");
    assert_eq!(names(&site), ["g"]);
}

#[test]
fn dropped_absent_brings_nothing_back() {
    let site = with(&[("a", "x"), ("b", "x")]);
    apply(&site, "file: [{name: DIR/o/a, content: y}]");
    apply(&site, "file: [{name: DIR/o/a, state: absent}, {name: DIR/o/b, state: absent}]");
    apply(&site, "file: [{name: DIR/o/b, content: y}]");
    apply(&site, "");
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn plain_graph_has_no_ledger() {
    let site = with(&[]);
    for resources in ["file: [{name: DIR/o/f, content: x}]", ""] {
        site.write("site.yaml", &format!("graph: g\nresources: {{{resources}}}\n"));
        apply_command(&site, &[]).exits(0);
    }
    assert_eq!((names(&site), site.path("state/undo").exists()), (vec!["f".into()], false));
}

#[test]
fn nearest_gone_wins_and_forget_spares() {
    let site = with(&[]);
    let role = "gone: remove\nresources: {file: [{name: 'DIR/o/{{ params.name }}', content: x}, \
                {name: 'DIR/o/{{ params.name }}-own', content: x, gone: remove}]}";
    put(&site, "roles/r/role.yaml", role);
    let uses = "roles: [{role: r, name: a}, {role: r, name: b, gone: forget}, {role: r, name: c}]";
    once(&site, &format!("{uses}\nresources: {{file: [{{name: DIR/o/site, content: x}}]}}"), 0);
    once(&site, "forget: ['role:r/c', 'file[DIR/o/a-own]']", 0);
    once(&site, "", 0);
    assert_eq!(names(&site), ["a-own", "b", "c", "c-own"]);
}

#[test]
fn undos_run_backwards_and_refresh_what_stays() {
    let site = with(&[]);
    let exec = |name: &str, more: &str| {
        let undo = format!("undocmd: 'echo {name} $(ls DIR/o) >>DIR/ran', undoshell: /bin/sh");
        format!("{{name: {name}, cmd: 'true {name}', {undo}, {more}}}")
    };
    let reload = "{name: reload, cmd: 'ls DIR/o >DIR/seen', shell: /bin/sh, refreshonly: true}";
    let execs = [
        exec("a", "before: 'file[DIR/o/f]'"),
        exec("b", "after: 'noop[n]'"),
        exec("never", "ifcmd: 'false'"),
    ];
    let others = "file: [{name: DIR/o/f, content: x, notify: 'exec[reload]'}], \
                  noop: [{name: n, after: 'file[DIR/o/f]'}]";
    apply(&site, &format!("{others}, exec: [{reload}, {}]", execs.join(", ")));
    assert_eq!(site.read("seen").unwrap(), "f\n");
    for _ in 0..2 {
        confirm(&site, &format!("exec: [{reload}]"));
    }
    assert_eq!([site.read("ran").unwrap(), site.read("seen").unwrap()], ["b f\na\n", ""]);
}

#[test]
fn corrected_undocmd_runs_nothing() {
    let site = with(&[]);
    for name in ["typo", "right"] {
        apply(&site, &format!("exec: [{{name: a, cmd: 'true', undocmd: touch DIR/o/{name}}}]"));
    }
    confirm(&site, "");
    assert_eq!(names(&site), ["right"]);
}

#[test]
fn wrong_keys_are_reported() {
    let site = with(&[]);
    for (text, error) in [
        ("gone: delete", "`gone` cannot be `delete`"),
        ("forget: [nginx]", "`forget` takes resources and roles"),
        ("forget: ['pgk[vim]']", "pkg"),
        ("resources: {noop: [{name: a, gone: '{{ 1 }}'}]}", "cannot be a template"),
    ] {
        edit(&site, text);
        quorate(&["check", &site.fill("DIR/site.yaml")]).exits(1).says(error);
    }
}

#[test]
fn stored_ledger_of_version_1_is_undone() {
    let site = with(&[("conf", "ours"), ("new", "x"), ("lines", "mine\nadded\n"), ("opened", "")]);
    put(&site, "o/a.ini", "port = 2\n\n[b]\nkey = 1\n");
    let owner =
        format!(r#""gid":{},"mode":420,"uid":{}"#, nix::unistd::getgid(), nix::unistd::getuid());
    let ledger =
        include_str!("../compat/ledger-1.jsonl").replace(r#""gid":0,"mode":420,"uid":0"#, &owner);
    apply(&site, "");
    put(&site, "state/undo/ledger.jsonl", &ledger);
    put(&site, "state/undo/content/2", "vendor");
    confirm(&site, "");
    let texts = disk(&site).into_values().map(|(_, text)| text);
    assert_eq!(Vec::from_iter(texts), ["port = 1\n", "vendor", "mine"]);
}

#[test]
fn data_in_a_seeded_file_comes_back() {
    let site = with(&[]);
    apply(&site, "file: [{name: DIR/o/db, content: seed}]");
    has(&apply(&site, "file: [{name: DIR/o/db, state: exists}]"), "kept: its content stays");
    put(&site, "o/db", "orders");
    apply(&site, "file: [{name: DIR/o/db, content: bad}]");
    apply(&site, "");
    assert_eq!(site.read("o/db").unwrap(), "orders");
}

#[test]
fn file_with_a_kept_setting_stays_private() {
    let site = with(&[("a.ini", "")]);
    apply(
        &site,
        "file: [{name: DIR/o/a.ini, mode: '0600'}], \
         setting: [{name: password, file: DIR/o/a.ini, value: x}]",
    );
    fs::write(site.path("o/a.ini"), "password = y\n").unwrap();
    confirm(&site, "");
    assert_eq!(disk(&site)["a.ini"].0 & 0o777, 0o600);
}

#[test]
fn file_stays_private_if_its_undo_comes_after_a_restart() {
    let site = with(&[("a.ini", "")]);
    apply(
        &site,
        "file: [{name: DIR/o/a.ini, mode: '0600'}], \
         exec: [{name: e, cmd: 'true', undocmd: test -e DIR/go, after: ['file[DIR/o/a.ini]']}], \
         setting: [{name: password, file: DIR/o/a.ini, value: x, after: ['exec[e]']}]",
    );
    fs::write(site.path("o/a.ini"), "password = y\n").unwrap();
    edit(&site, &removing(""));
    apply_command(&site, &["--confirm", "all"]).exits(5);
    site.write("go", "");
    confirm(&site, "");
    assert_eq!(disk(&site)["a.ini"].0 & 0o777, 0o600);
}

fn set_mode(site: &Site, name: &str, mode: u32) {
    fs::set_permissions(site.path("o").join(name), fs::Permissions::from_mode(mode))
        .expect("a mode");
}

#[test]
fn mode_that_others_have_changed_is_kept() {
    let site = with(&[("conf", "vendor")]);
    set_mode(&site, "conf", 0o644);
    apply(&site, "file: [{name: DIR/o/conf, mode: '0640'}]");
    set_mode(&site, "conf", 0o600);

    let log = apply(&site, "");
    assert_eq!(disk(&site)["conf"], (0o100_600, "vendor".to_owned()));
    has(&log, "file[conf] kept: others have changed its owner or mode");
}

#[test]
fn private_original_does_not_come_back_readable() {
    let site = with(&[("conf", "password")]);
    set_mode(&site, "conf", 0o600);
    apply(&site, "file: [{name: DIR/o/conf, content: harmless}]");
    set_mode(&site, "conf", 0o644);

    confirm(&site, "");
    assert_eq!(disk(&site)["conf"], (0o100_600, "password".to_owned()));
}

#[test]
fn file_stays_private_while_the_site_fills_it() {
    let site = with(&[("a.ini", "")]);
    set_mode(&site, "a.ini", 0o644);
    let setting = "setting: [{name: password, file: DIR/o/a.ini, value: x}]";
    apply(&site, &format!("file: [{{name: DIR/o/a.ini, mode: '0600'}}], {setting}"));
    apply(&site, setting);
    assert_eq!(disk(&site)["a.ini"].0 & 0o777, 0o600);

    confirm(&site, "");
    assert_eq!(disk(&site)["a.ini"], (0o100_644, String::new()));
}

#[test]
fn created_file_stays_private_with_its_last_content() {
    let site = with(&[]);
    apply(&site, "file: [{name: DIR/o/f, content: harmless}]");
    set_mode(&site, "f", 0o644);
    apply(&site, "file: [{name: DIR/o/f, content: password, mode: '0600'}]");
    apply(&site, "file: [{name: DIR/o/f, state: exists, mode: '0600'}]");
    apply(&site, "file: [{name: DIR/o/f, state: exists}]");
    assert_eq!(disk(&site)["f"], (0o100_600, "password".to_owned()));
}

#[test]
fn created_path_ends_as_on_a_new_host_without_its_mode() {
    let resources = |mode: &str| {
        format!(
            "file: [{{name: DIR/o/f, content: a{mode}}}, {{name: DIR/o/d/, state: exists{mode}}}]"
        )
    };
    let (old, new) = (with(&[]), with(&[]));
    apply(&old, &resources(", mode: '0777'"));
    apply(&old, &resources(""));
    apply(&new, &resources(""));
    assert_eq!(disk(&old), disk(&new));
}

#[test]
fn copy_goes_only_if_its_source_belongs_to_the_site() {
    let site = with(&[]);
    for path in ["own/old", "own/new", "of-host/old", "of-host/new"] {
        put(&site, path, "text");
    }
    let resources = "file: [{name: DIR/o/a/, source: own/, recurse: true}, \
        {name: DIR/o/b/, source: DIR/of-host/, recurse: true}]";
    apply(&site, resources);

    fs::remove_file(site.path("own/old")).unwrap();
    fs::remove_file(site.path("of-host/old")).unwrap();
    apply(&site, resources);
    assert_eq!(names(&site), ["a", "a/new", "b", "b/new", "b/old"]);
}

#[test]
fn copy_goes_even_if_its_source_changed_during_the_run() {
    let site = with(&[]);
    for number in 0..300 {
        put(&site, &format!("source/first/{number}"), "text");
    }
    put(&site, "source/last", "old");
    std::thread::scope(|scope| {
        let resources = "file: [{name: DIR/o/copy/, source: DIR/source/, recurse: true}]";
        let run = scope.spawn(|| apply(&site, resources));
        // The first change follows the entries of the ledger.
        while !site.path("o/copy/first").exists() && !run.is_finished() {
            std::thread::yield_now();
        }
        put(&site, "source/last", "newer");
    });

    apply(&site, "");
    assert_eq!(names(&site), [""; 0]);
}

#[test]
fn file_that_has_stayed_private_is_repaired_as_such() {
    let site = with(&[]);
    apply(&site, "file: [{name: DIR/o/f, content: password, mode: '0600'}]");
    apply(&site, "file: [{name: DIR/o/f, content: password}]");
    fs::remove_file(site.path("o/f")).unwrap();
    apply(&site, "file: [{name: DIR/o/f, content: password}]");
    assert_eq!(disk(&site)["f"].0, 0o100_600);
}

#[test]
fn path_that_has_stayed_private_is_created_again_as_such() {
    let key = "file: [{name: DIR/o/d/key, content: password, parents: true}";
    let line = "line: [{name: l, file: DIR/o/d, content: password}]";
    for (private, later) in [
        (
            format!("{key}, {{name: DIR/o/d/, state: exists, mode: '0700'}}]"),
            format!("{key}, {{name: DIR/o/d/, state: exists}}]"),
        ),
        (format!("{key}, {{name: DIR/o/d/, state: exists, mode: '0700'}}]"), format!("{key}]")),
        (
            format!("file: [{{name: DIR/o/d, state: exists, mode: '0700'}}], {line}"),
            format!("file: [{{name: DIR/o/d, state: exists}}], {line}"),
        ),
        (format!("file: [{{name: DIR/o/d, state: exists, mode: '0700'}}], {line}"), line.into()),
    ] {
        let site = with(&[]);
        apply(&site, &private);
        apply(&site, &later);
        fs::rename(site.path("o/d"), site.path("moved")).unwrap();
        apply(&site, &later);
        let mode = fs::metadata(site.path("o/d")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{later}");
    }
}

#[test]
fn old_list_of_keys_returns_without_the_revoked_ones() {
    let site = with(&[("authorized_keys", "ssh-rsa AAAA1 ann\nssh-rsa AAAA2 bob\n")]);
    let keys = r#""ssh-rsa AAAA1 ann\nssh-rsa AAAA3 new\n""#;
    apply(&site, &format!("file: [{{name: DIR/o/authorized_keys, content: {keys}}}]"));
    has(&confirm(&site, ""), "its revoked keys do not come back");
    assert_eq!(site.read("o/authorized_keys").unwrap(), "ssh-rsa AAAA1 ann\n");
}

const PASSWORD: &str = "output: [{name: pw, value: sesame, private: true}]";

#[test]
fn forgotten_private_value_keeps_its_file_private() {
    for (forget, content, mode) in
        [("forget: ['setting[password]']", "password=sesame\n", 0o100_600), ("", "", 0o100_644)]
    {
        let site = with(&[("a.ini", "")]);
        set_mode(&site, "a.ini", 0o644);
        let setting = "setting: [{name: password, file: DIR/o/a.ini, value: '{{ outputs.pw }}'}]";
        apply(
            &site,
            &format!("{PASSWORD}, file: [{{name: DIR/o/a.ini, mode: '0600'}}], {setting}"),
        );

        edit(&site, &format!("{forget}\n{}", removing("")));
        apply_command(&site, &["--confirm", "all"]).exits(0);
        assert_eq!(disk(&site)["a.ini"], (mode, content.to_owned()), "{forget}");
    }
}

#[test]
fn created_file_is_narrowed_for_its_first_private_value() {
    let resources = |is_private: bool, value: &str| {
        format!(
            "output: [{{name: pw, value: {value}, private: {is_private}}}], \
             file: [{{name: DIR/o/whole, content: '{{{{ outputs.pw }}}}'}}], \
             setting: [{{name: password, file: DIR/o/a.ini, value: '{{{{ outputs.pw }}}}'}}]"
        )
    };
    // The value may be new, or only the word of the site about it.
    for first in ["public", "sesame"] {
        let (old, new) = (with(&[]), with(&[]));
        apply(&old, &resources(false, first));
        apply(&old, &resources(true, "sesame"));
        apply(&new, &resources(true, "sesame"));
        assert_eq!(disk(&old)["whole"].0, 0o100_600);
        assert_eq!(disk(&old), disk(&new), "{first}");
    }
}

#[test]
fn private_copy_widens_only_after_confirmation() {
    let site = with(&[("theirs", "text")]);
    set_mode(&site, "theirs", 0o600);
    put(&site, "tree/f", "text");
    let set_source = |mode| {
        fs::set_permissions(site.path("tree/f"), fs::Permissions::from_mode(mode)).unwrap();
    };
    let modes = || ["copy", "joined", "tree/f", "theirs"].map(|name| disk(&site)[name].0 & 0o777);
    let resources = "file: [{name: DIR/o/copy, source: tree/f}, \
        {name: DIR/o/theirs, source: tree/f}, {name: DIR/o/joined, fragments: [tree/f]}, \
        {name: DIR/o/tree/, source: tree/, recurse: true}]";
    set_source(0o600);
    confirm(&site, resources);

    set_source(0o644);
    has(&apply(&site, resources), "stays private");
    apply_command(&site, &[]).exits(1).says("/o/tree/f gets the mode 0644");
    assert_eq!(modes(), [0o600; 4]);
    confirm(&site, resources);
    assert_eq!(modes(), [0o644, 0o644, 0o644, 0o600]);

    set_source(0o600);
    apply_command(&site, &[]).exits(0);
    assert_eq!(modes(), [0o600; 4]);
}
