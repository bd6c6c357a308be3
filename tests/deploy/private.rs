//! Tests that a private value reaches no further readers, whichever way a site sends it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use dice::Dice;
use quorate_base::store::Change;
use quorate_resources::kind::{self, FieldType};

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

const EXPORTS: [&str; 4] = ["", ", export: true", ", export: {to: [h2]}", ", export: {to: ['h*']}"];

fn write(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).expect("a writable file");
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a writable file");
}

/// A resource of h1 for each way in which a field takes the value of `output[key]`.
fn resources(dice: &mut Dice, folder: &Path) -> String {
    let mut text = String::new();
    for (name, needed) in KINDS {
        text += &format!("  {name}:\n");
        if name == "output" {
            text += &format!("  - {{name: key, hosts: [h1], file: '{}/key'}}\n", folder.display());
        }
        let kind = kind::find(name).expect("a kind");
        let texts = kind.fields().iter().filter(|field| field.ty == FieldType::Str);
        for field in texts.map(|field| field.name) {
            if !["content", "value", "any", "msg"].contains(&field) {
                continue;
            }
            let mut ways =
                Vec::from(EXPORTS.map(|to| format!("{field}: '{{{{ outputs.key }}}}'{to}")));
            ways.push(format!("recv: {{{field}: {{kind: output, name: key, key: value}}}}"));
            for (number, way) in ways.iter().enumerate() {
                if name == "output" && way.contains("export") {
                    continue;
                }
                let id = format!("{name}_{field}_{number}");
                let path = folder.join(format!("{id}.conf"));
                if let Some(mode) = dice.pick(&[None, Some(0o600), Some(0o644)]).expect("a mode") {
                    write(&path, "old = 1\n", *mode);
                }
                let needed = needed
                    .replace("PATH", path.to_str().expect("a path in UTF-8"))
                    .replace("key: k", &format!("key: {id}"));
                text += &format!("  - {{name: {id}, hosts: [h1], {needed}, {way}}}\n");
            }
        }
    }
    text
}

#[test]
#[ignore = "needs etcd"]
fn private_value_reaches_no_further_readers() {
    let cluster = Cluster::new();
    let (start, mut said) = (cluster.revision(), String::new());
    for seed in 1..=2 {
        let folder = tempfile::tempdir().unwrap();
        write(&folder.path().join("key"), SECRET, 0o600);
        site(&cluster, &format!("resources:\n{}", resources(&mut Dice::new(seed), folder.path())));
        said += &cluster.deploy(&["--confirm", "all"]).exits(6).all();

        let files = leaks(folder.path());
        assert!(files.len() > 1, "seed {seed}: nothing was written\n{said}");
        for file in files {
            let mode = fs::metadata(&file).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "seed {seed}: {file}");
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
