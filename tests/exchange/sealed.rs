//! Tests sealed fields with real agents. A sealed field is an encrypted field of an export. Only
//! selected hosts can decrypt it.

use std::path::{Path, PathBuf};

use quorate_base::store::{Change, Entry, Store};
use quorate_exchange::exports::records::{keys, record};
use tokio::time::timeout;

use super::{Etcd, agent, wait_for};

/// The secret in the sealed export. Only three hosts may read it: `lb1`, `lb2` and the exporting
/// host.
const SECRET: &str = "correct-horse-battery-staple";

/// A graph that exports a file whose content only `lb1` and `lb2` can decrypt.
fn exporting(content: &str) -> String {
    format!(
        "graph: g
resources:
  file:
  - name: db-password
    path: /etc/app/db-password
    content: {content}
    hidden: true
    export: {{to: [lb1, lb2], seal: [content]}}
"
    )
}

/// A graph that collects all files.
fn collecting(name: &str) -> String {
    format!(
        "graph: g
resources: {{}}
collect:
- rule: secrets
  kind: file
  set: {{path: \"DIR/{name}-{{{{ name }}}}\"}}
"
    )
}

/// Runs a `quorate` command against the agent of `host`, and returns the output.
fn ask(folder: &Path, host: &str, words: &[&str]) -> String {
    let said = super::ask(folder, host, words);
    said.out + &said.err
}

/// All entries in the store.
fn stored(etcd: &Etcd) -> Vec<Entry> {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(etcd.store().range("/quorate/1/")).expect("etcd answers").entries
}

fn record(etcd: &Etcd) -> Option<Entry> {
    let key = "/quorate/1/x/default/file/web1/db-password";
    stored(etcd).into_iter().find(|entry| entry.key == key)
}

/// All files below this folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let (folders, files): (Vec<PathBuf>, Vec<PathBuf>) = entries
        .filter(|one| one.file_type().is_ok_and(|it| it.is_dir() || it.is_file()))
        .map(|one| one.path())
        .partition(|path| path.is_dir());
    files.into_iter().chain(folders.iter().flat_map(|folder| self::files(folder))).collect()
}

fn holds(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes())
}

/// Checks that the secret does not leak into the store, command output or files. Only three files
/// may contain the secret: the graph file of `web1`, and the two files that `lb1` and `lb2`
/// collect.
fn assert_hidden(folder: &Path, etcd: &Etcd) {
    for entry in stored(etcd) {
        assert!(!holds(&entry.value), "in the store: {}", entry.key);
    }
    let belongs = ["web1.yaml", "lb1-db-password", "lb2-db-password"].map(|name| folder.join(name));
    for path in files(folder).into_iter().filter(|path| !belongs.contains(path)) {
        let bytes = std::fs::read(&path).unwrap_or_default();
        assert!(!holds(&bytes), "in {}", path.display());
    }
    let file = folder.join("web1.yaml").display().to_string();
    for host in ["web1", "lb1", "lb2", "lb3"] {
        for words in [
            &["exports", "list"][..],
            &["exports", "list", "--json"],
            &["exports", "get", "file[db-password]"],
            &["exports", "get", "file[db-password]", "--json"],
            &["collect", "explain", "file[db-password]"],
            &["collect", "explain", "--json"],
            &["status", "--json"],
            &["graph", "--json"],
            &["exports", "diff", &file],
        ] {
            let said = ask(folder, host, words);
            assert!(!holds(said.as_bytes()), "{host} {words:?}: {said}");
        }
    }
}

/// Checks how commands describe the sealed export.
fn assert_described(folder: &Path) {
    let listed = ask(folder, "lb3", &["exports", "list"]);
    assert!(listed.contains("live, encrypted for 2 hosts"), "{listed}");
    let got = ask(folder, "lb3", &["exports", "get", "file[db-password]"]);
    assert!(
        got.contains("encrypted for 2 hosts\n") && got.contains("  sealed    content\n"),
        "{got}"
    );
    let file = folder.join("web1.yaml").display().to_string();
    let diff = ask(folder, "web1", &["exports", "diff", &file]);
    let wanted = "? file[db-password]  content encrypted for 2 hosts, not compared\n\
                  no differences in 1 export";
    assert!(diff.starts_with(wanted), "{diff}");
    let explained = ask(folder, "lb1", &["collect", "explain", "file[db-password]"]);
    assert!(explained.contains("content, encrypted for 2 hosts"), "{explained}");
    let hosts = ask(folder, "lb3", &["host", "list"]);
    assert_eq!(hosts.matches(" key ").count(), 4, "{hosts}");
}

#[test]
#[ignore = "needs etcd"]
fn sealed_fields_are_opened_only_by_named_hosts() {
    let (etcd, temporary) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let folder = temporary.path();
    let is = |host: &str, text: &str| {
        let file = folder.join(format!("{host}-db-password"));
        std::fs::read_to_string(file).is_ok_and(|found| found == text)
    };
    let mut agents = vec![agent(folder, &etcd, "web1", &exporting(SECRET))];
    let waits = "XE06 file[db-password] is not published: its recipients lb1 and lb2 have no \
        public keys yet";
    wait_for("it is held", &agents, || agents[0].log().contains(waits));
    assert!(record(&etcd).is_none(), "nothing is published before it can be sealed");
    for host in ["lb1", "lb2", "lb3"] {
        agents.push(agent(folder, &etcd, host, &collecting(host)));
    }
    wait_for("both open it", &agents, || is("lb1", SECRET) && is("lb2", SECRET));
    let others = "XC13 file[db-password] from web1 is ignored: it is encrypted for 2 other \
                  hosts, but not for this host";
    agents[3].until(|status| status.messages.iter().any(|message| message.contains(others)));
    assert!(!folder.join("lb3-db-password").exists());
    assert_hidden(folder, &etcd);
    assert_described(folder);

    // A restarted agent encrypts the secret to the same bytes as before, so it does not write the
    // export again.
    let before = record(&etcd).expect("it is there");
    drop(agents.remove(0));
    agents.insert(0, agent(folder, &etcd, "web1", &exporting(SECRET)));
    agents[0].until(|status| status.exports == 1);
    assert_eq!(record(&etcd).expect("it is there"), before, "the record was not written again");

    // Delete the key of `lb1`. The exporting host must then encrypt the secret again, for the new
    // key of `lb1`.
    drop(agents.remove(1));
    std::fs::remove_file(folder.join("state-lb1/seal.key")).expect("its key");
    std::fs::remove_file(folder.join("lb1-db-password")).expect("its file");
    agents.push(agent(folder, &etcd, "lb1", &collecting("lb1")));
    wait_for("it is sealed to the new key", &agents, || is("lb1", SECRET));
    assert!(record(&etcd).expect("it is there").revision > before.revision);

    std::fs::write(folder.join("web1.yaml"), exporting("another")).expect("an edit");
    wait_for("an edit arrives", &agents, || is("lb1", "another") && is("lb2", "another"));
}

#[test]
#[ignore = "needs etcd"]
fn newly_sealed_field_is_never_published_in_the_open() {
    let (etcd, temporary) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let folder = temporary.path();
    let graph = |export: &str, rest: &str| {
        format!(
            "graph: g\nresources:\n  exec:\n  - name: made\n    cmd: test -e DIR/go\n    shell: \
             /bin/sh\n  file:\n  - name: declared\n    path: DIR/declared\n    content: d\n    \
             export: {{when: declared}}\n  - name: secret\n    path: DIR/secret\n    content: \
             {SECRET}\n    export: {export}\n{rest}"
        )
    };
    let waits = "edges:\n- {from: {kind: exec, name: made}, to: {kind: file, name: secret}}\n";
    let web1 = [agent(folder, &etcd, "web1", &graph("true", waits))];
    web1[0].until(|status| status.exports == 1);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (store, prefix) = (etcd.store(), keys::records_prefix());
    let mut watched = runtime.block_on(async {
        let now = store.range(&prefix).await.expect("etcd answers").revision;
        store.watch(&prefix, now + 1).await.expect("etcd answers")
    });
    // Add 4,000 resources, so that the agent switches to the new graph slowly. A faulty agent could
    // publish the old, unencrypted export during the switch. A slow switch makes this race more
    // likely.
    let many: String = (0..4_000).map(|at| format!("  - name: n{at}\n")).collect();
    let edit = graph("{to: [web1], seal: [content]}", &format!("  noop:\n{many}"));
    let edit = edit.replace("DIR", &folder.display().to_string());
    std::fs::write(folder.join("web1.yaml"), edit).expect("an edit");
    let sealed = async {
        while let Some(Ok(batch)) = watched.recv().await {
            for change in batch.changes {
                let Change::Put(entry) = change else { continue };
                assert!(!holds(&entry.value), "in the store for a moment: {}", entry.key);
                if record::decode("file", &entry.value).seal.is_some() {
                    return;
                }
            }
        }
        panic!("it was never published");
    };
    let found = runtime.block_on(async { timeout(support::DEADLINE, sealed).await });
    assert!(found.is_ok(), "{}", web1[0].log());
}

/// Runs on the recipient of `value[pw]`. Only the files `db-*` may get the text.
const READERS: &str = r#"language: 3
graph: g
roles: [reader]
resources:
  value:
  - {name: copy, recv: {any: {kind: value, name: pw, key: any}}}
  file:
  - {name: DIR/db-received, mode: "0600", recv: {content: {kind: value, name: copy, key: any}}}
  kv:
  - {name: copied, recv: {value: {kind: value, name: copy, key: any}}}
  - {name: joined, recv: {value: {kind: value, name: joined, key: any}}}
  - {name: hosts, recv: {value: {kind: value, name: hosts, key: any}}}
collect:
- {kind: value, gather: {kind: value, name: joined, any: "{{ exports[0].fields.any | upper }}"}}
- {kind: value, gather: {kind: value, name: hosts, any: "{{ exports[0].host }}"}}
- kind: value
  gather:
    {kind: file, name: all, path: DIR/db-gathered, mode: "0600",
     content: "{% for e in exports %}{{ e.fields.any }}{% endfor %}"}
- {kind: value}
"#;

const MCL_READER: &str = r#"import "value"
$sent = value.get_str("pw")
if $sent->ready { file "DIR/db-mcl" { content => $sent->value, mode => "0600" } }
"#;

#[test]
#[ignore = "needs etcd"]
fn sealed_value_stays_secret_in_recv_and_mcl() {
    let (etcd, temporary) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let folder = temporary.path();
    let role = folder.join("roles/reader");
    std::fs::create_dir_all(&role).expect("a folder");
    let reader = MCL_READER.replace("DIR", &folder.display().to_string());
    std::fs::write(role.join("role.mcl"), reader).expect("a role");
    let value = format!("{{name: pw, any: {SECRET}, export: {{to: [db], seal: [any]}}}}");
    let exporting = format!("graph: g\nresources: {{value: [{value}]}}");
    let agents = [agent(folder, &etcd, "db", READERS), agent(folder, &etcd, "app", &exporting)];

    let targets = ["db-received", "db-gathered", "db-mcl"].map(|name| folder.join(name));
    let has_secret = |path: &PathBuf| std::fs::read(path).is_ok_and(|bytes| holds(&bytes));
    wait_for("each reader has it", &agents, || targets.iter().all(has_secret));
    for sender in ["copy", "joined"] {
        let refusal = format!("`value` cannot receive the secret value[{sender}]");
        wait_for(&refusal, &agents, || agents[0].log().contains(&refusal));
    }
    let has_hosts = || stored(&etcd).iter().any(|entry| entry.key.ends_with("/hosts"));
    wait_for("a value without sealed text stays open", &agents, has_hosts);

    assert!(!stored(&etcd).iter().any(|entry| holds(&entry.value.to_ascii_lowercase())));
    let mut leaks = files(folder);
    leaks.retain(|path| has_secret(path) && !targets.contains(path));
    assert_eq!(leaks, [folder.join("app.yaml")]);
    for host in ["app", "db"] {
        for words in [
            &["exports", "get", "value[pw]", "--json"][..],
            &["collect", "explain", "value[pw]"],
            &["status", "--json"],
            &["graph", "--json"],
            &["events"],
        ] {
            let said = ask(folder, host, words);
            assert!(!holds(said.to_lowercase().as_bytes()), "{host} {words:?}: {said}");
        }
    }
}
