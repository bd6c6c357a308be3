//! Tests that a private value reaches no further readers, whichever way a site sends it.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use dice::Dice;
use quorate_base::store::Change;
use quorate_kinds::kind::{self, FieldType};
use quorate_kinds::ledger::digest;
use support::age::Age;

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::{SECRET, leaks, site};

/// The fields that each kind needs, besides the one with the value. These kinds change nothing
/// outside the test's directory. `PATH` stands for a file there.
const KINDS: [(&str, &str); 7] = [
    ("file", "path: 'PATH'"),
    ("kv", "key: k"),
    ("line", "file: 'PATH'"),
    ("output", "meta: {}"),
    ("print", "meta: {}"),
    ("setting", "file: 'PATH'"),
    ("value", "meta: {}"),
];

/// A resource without an export comes several times, so that it meets files of each mode.
const EXPORTS: [&str; 6] =
    ["", ", export: true", ", export: {to: [h2]}", ", export: {to: ['h*']}", "", ""];

fn write(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).expect("a writable file");
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a writable file");
}

/// How a site gets the private value: its template, and its sender.
const ORIGINS: [(Option<&str>, Option<&str>); 3] = [
    (Some("outputs.key"), Some("kind: output, name: key, key: value")),
    (Some("vars.pw"), None),
    (None, Some("kind: password, name: pw, key: password")),
];

/// Each way in which a field can take the value, with and without an export.
fn ways(field: &str, (template, sender): (Option<&str>, Option<&str>)) -> Vec<String> {
    let filled = template.map(|name| format!("{field}: '{{{{ {name} }}}}'"));
    let received = sender.map(|sender| format!("recv: {{{field}: {{{sender}}}}}"));
    let all = filled.into_iter().chain(received);
    all.flat_map(|way| EXPORTS.map(|export| format!("{way}{export}"))).collect()
}

/// The lines of a site with a resource of h1 for each kind, field and way.
fn lines(origin: (Option<&str>, Option<&str>), dice: &mut Dice, folder: &Path) -> Vec<String> {
    let mut lines = vec![
        "vars: {pw: none}".to_owned(),
        "overrides: [{hosts: [h1], secrets: {pw: pw.age}}]".to_owned(),
        "resources:".to_owned(),
        format!("  password: [{{name: pw, hosts: [h1], length: {}}}]", SECRET.len()),
    ];
    for (name, needed) in KINDS {
        lines.push(format!("  {name}:"));
        if name == "output" {
            lines.push(format!("  - {{name: key, hosts: [h1], file: '{}/key'}}", folder.display()));
        }
        let kind = kind::find(name).expect("a kind");
        let texts = kind.fields().iter().filter(|field| field.ty == FieldType::Str);
        for field in texts.map(|field| field.name) {
            if !["content", "value", "any", "msg"].contains(&field) {
                continue;
            }
            for (number, way) in ways(field, origin).iter().enumerate() {
                let id = format!("{name}_{field}_{number}");
                let path = folder.join(format!("{id}.conf"));
                if let Some(mode) = dice.pick(&[None, Some(0o600), Some(0o644)]).expect("a mode") {
                    write(&path, "old = 1\n", *mode);
                }
                let needed = needed
                    .replace("PATH", path.to_str().expect("a path in UTF-8"))
                    .replace("key: k", &format!("key: {id}"));
                lines.push(format!("  - {{name: {id}, hosts: [h1], {needed}, {way}}}"));
            }
        }
    }
    lines
}

/// Deploys the lines that the check accepts, and returns all that the commands have printed.
fn deploy_accepted(cluster: &Cluster, mut lines: Vec<String>, age: &Age) -> String {
    /// [`site`] writes these lines first.
    const HEADER: usize = 2;
    let mut said = String::new();
    loop {
        site(cluster, &lines.join("\n"));
        let result = cluster.deploy(&["--confirm", "all", "--json", &age.flag()]);
        said += &result.all();
        let answer = result.json();
        let Some(mistakes) = answer["mistakes"].as_array().filter(|all| !all.is_empty()) else {
            return said;
        };
        let numbers = mistakes.iter().map(|mistake| mistake["line"].as_u64().expect("a line"));
        for number in BTreeSet::from_iter(numbers) {
            let line = &mut lines[number as usize - HEADER - 1];
            assert!(line.starts_with("  - "), "{line}: {answer}");
            line.clear();
        }
    }
}

#[test]
#[ignore = "needs etcd, needs age"]
fn private_value_reaches_no_further_readers() {
    let Some(age) = Age::key() else { return };
    let cluster = Cluster::new();
    site(&cluster, "");
    age.encrypt(SECRET, &cluster.directory().join("pw.age"));
    // The host finds this password instead of making one.
    let passwords = cluster.host("h1").state().join("kinds/password");
    fs::create_dir_all(&passwords).unwrap();
    write(&passwords.join(digest("pw")), SECRET, 0o600);

    let (start, mut said) = (cluster.revision(), String::new());
    for (seed, origin) in (1..).zip(ORIGINS) {
        let folder = tempfile::tempdir().unwrap();
        write(&folder.path().join("key"), SECRET, 0o600);
        let lines = lines(origin, &mut Dice::new(seed), folder.path());
        said += &deploy_accepted(&cluster, lines, &age);

        let files = leaks(folder.path());
        assert!(files.len() > 1, "{origin:?}: nothing was written\n{said}");
        for file in files {
            let mode = fs::metadata(&file).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{origin:?}: {file}");
        }
        for words in [&["status"][..], &["events"], &["exports", "list", "--json"]] {
            said += &cluster.host("h1").ask(words).all();
        }
        said += &cluster.host("h3").ask(&["exports", "get", "value[value_any_2]"]).all();
    }

    assert!(said.contains("value_any_2"), "the sealed export is missing\n{said}");
    said += &cluster.agent("h1").log();
    assert!(!said.contains(SECRET), "{said}");
    for change in cluster.changes("/quorate/", start) {
        if let Change::Put(entry) = change {
            assert!(!String::from_utf8_lossy(&entry.value).contains(SECRET), "{}", entry.key);
        }
    }
}
