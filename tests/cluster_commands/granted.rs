//! Tests the permissions for exporting and collecting: labels, the policy, and the store's
//! authentication.

use std::cell::RefCell;
use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use quorate_base::store::{LeaseId, Op, Store, StoreError, Txn};
use quorate_cluster::etcd_store::{Access, Endpoints, EtcdStore};
use serde_json::Value;
use support::{Said, wait_with};

use crate::cluster_commands::hosts::{Host, up};

/// Waits until `look` returns a value.
fn wait<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let last = RefCell::new(String::new());
    let what = || format!("{what}: {}", last.borrow());
    wait_with(what, || look().map_err(|why| last.replace(why)).ok())
}

/// Returns the names of the files that the host has collected into its directory `out`.
fn collected(host: &Host) -> BTreeSet<String> {
    let entries = std::fs::read_dir(host.path("out")).expect("a folder");
    entries.map(|one| one.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}

fn until_collected(host: &Host, wanted: &[&str]) {
    let wanted: BTreeSet<String> = wanted.iter().map(|one| (*one).to_owned()).collect();
    wait(&format!("{} collects {wanted:?}", host.name), || match collected(host) {
        found if found == wanted => Ok(()),
        found => Err(format!("{found:?}\n{}", host.log())),
    });
}

fn good(said: Said) -> Said {
    assert_eq!(said.code, 0, "{}", said.all());
    said
}

/// A graph that exports the file `f-NAME` with this content, and collects the files of all hosts.
fn exchanging(name: &str, content: &str) -> String {
    format!(
        "graph: g
resources:
  file:
  - name: \"@@f-{name}\"
    path: /x/f-{name}
    content: \"{content}\"
collect:
- {{rule: all, kind: file, into: DIR/out/}}
"
    )
}

fn prepared(name: &str) -> Host {
    let mut host = Host::new(name);
    std::fs::create_dir(host.path("out")).expect("a folder");
    host.graph(&exchanging(name, "one"));
    host
}

/// Returns a store client that connects to the host `at`. The client presents the certificate of
/// `host`.
fn as_host(host: &Host, at: &Host) -> EtcdStore {
    let tls = |name: &str| {
        std::fs::read_to_string(host.state().join("tls").join(name)).expect("a certificate")
    };
    let access = Access::new(None);
    access.set_tls(&tls("authority.crt"), Some((&tls("host.crt"), &tls("host.key"))));
    EtcdStore::new(Endpoints::with_access(vec![at.secured_url()], None, false, access))
}

fn put(key: &str, value: &[u8]) -> Op {
    Op::Put { key: format!("/quorate/1/{key}"), value: value.to_vec(), lease: None }
}

fn delete(key: &str) -> Op {
    Op::Delete { key: format!("/quorate/1/{key}") }
}

fn refused(what: &str, answer: Result<impl std::fmt::Debug, StoreError>) {
    match answer {
        Err(StoreError::Refused(why)) => {
            assert!(why.to_string().contains("permission denied"), "{what}: {why}")
        }
        other => panic!("{what} was not refused: {other:?}"),
    }
}

/// With the certificate of h1, tries to write to keys that belong to other hosts or to the cluster.
/// The store must reject these writes, and accept writes to h1's own keys.
async fn impersonate(store: &EtcdStore) {
    let write = |ops: Vec<Op>| store.txn(Txn { when: Vec::new(), then: ops });
    for key in [
        "x/default/file/h2/a",
        "x/default/file/h10/a",
        "x/default/exec/h1/a",
        "xo/h2",
        "s/h2",
        "xb/h2/00/0000",
        "conv/h2",
        "sk/h2",
        "f/h2",
        "host/h2",
        "h/h1",
        "p/exports",
        "auth",
        "controller",
        "size",
        "token/x",
    ] {
        refused(key, write(vec![put(key, b"{}")]).await);
    }
    refused("a foreign delete", write(vec![delete("x/default/file/h2/f-h2")]).await);
    let both = vec![put("x/default/file/h1/own", b"{}"), put("x/default/file/h2/own", b"{}")];
    refused("a foreign part of a transaction", write(both).await);
    let presence = store.range("/quorate/1/s/h2").await.expect("it may be read");
    let lease: LeaseId = presence.entries[0].lease.expect("a lease");
    refused("a foreign lease revoked", store.revoke(lease).await);
    for prefix in ["/quorate/1/f/", "/quorate/1/sk/"] {
        store.range(prefix).await.expect("it may be read");
    }
    let own = vec![put("x/default/file/h1/own", b"{}"), put("kv/own", b"x")];
    assert!(write(own).await.expect("its own keys").applied);
    assert!(write(vec![delete("x/default/file/h1/own")]).await.expect("its own key").applied);
}

/// Counts the rows of `exports list` that have this value in the AUTH column.
fn by_auth(host: &Host, auth: &str) -> usize {
    let listed = good(host.ask(&["exports", "list"])).out;
    listed.lines().filter(|line| line.trim_end().ends_with(&format!(" {auth}"))).count()
}

/// Starts three voters that export files to each other. Returns these hosts, and a join token for a
/// fourth host.
fn three() -> (Vec<Host>, String) {
    let mut hosts = ["h1", "h2", "h3"].map(prepared);
    let seed = hosts[0].secured_url();
    hosts[0].join_secured(None, &[]);
    hosts[0].until("a founder", |report| up(report) == 1);
    let token = good(hosts[0].cluster(&["token", "--uses", "3"])).out;
    for host in &mut hosts[1..] {
        host.join_secured(Some(&seed), &["--token", token.trim()]);
    }
    hosts[0].until("three voters", |report| up(report) == 3);
    hosts.iter().for_each(|host| until_collected(host, &["f-h1", "f-h2", "f-h3"]));
    (hosts.into(), token.trim().to_owned())
}

/// Sets a policy that denies the exports of h4. The other hosts must stop collecting them, and the
/// store must reject further exports from h4.
fn deny(late: &Host, hosts: &[Host], runtime: &tokio::runtime::Runtime) {
    let policy = hosts[0].path("policy.yaml");
    std::fs::write(&policy, "rules:\n- deny: {hosts: [h4], kinds: [file]}\n").expect("a file");
    good(hosts[0].ask(&["exports", "policy", "set", &policy.display().to_string()]));
    for host in hosts {
        wait("h4 is denied", || match host.ask(&["status", "--json"]).json() {
            status if status["collected"] == 3 => Ok(()),
            status => Err(status["messages"].to_string()),
        });
    }
    let late_store = as_host(late, &hosts[0]);
    wait("the permission is revoked", || {
        let own = put("x/default/file/h4/more", b"{}");
        match runtime.block_on(late_store.txn(Txn { when: Vec::new(), then: vec![own] })) {
            Err(StoreError::Refused(quorate_base::store::Rejection::PermissionDenied(_))) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
#[ignore = "needs etcd"]
fn host_cannot_write_records_of_another_with_auth() {
    let (mut hosts, token) = three();
    let seed = hosts[0].secured_url();
    assert_eq!(by_auth(&hosts[0], "no"), 3);
    let enabled = good(hosts[0].cluster(&["auth", "enable", "--json"])).json();
    assert_eq!(enabled["on"], true, "{enabled}");
    assert_eq!(enabled["certificate"].as_array().map(Vec::len), Some(2), "{enabled}");
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    runtime.block_on(impersonate(&as_host(&hosts[0], &hosts[0])));
    // Each host republishes the exports that it wrote before authentication was enabled.
    wait("all exporters are known", || match by_auth(&hosts[1], "rbac") {
        3 => Ok(()),
        n => Err(format!("{n} of 3: {}", hosts[1].ask(&["exports", "list"]).all())),
    });

    // Each host also republishes its public key. Other hosts need this key to encrypt fields for
    // that host.
    wait("all keys count again", || {
        let listed = hosts[1].ask(&["host", "list"]).all();
        if listed.matches(" key ").count() == 3 { Ok(()) } else { Err(listed) }
    });

    // Change the content that h1 exports. Then restart h2. All hosts, including h2, must collect
    // the new content.
    hosts[0].graph(&exchanging("h1", "two"));
    assert_eq!(hosts[1].end_with(Signal::SIGTERM), Some(0));
    hosts[1].join_secured(Some(&seed), &[]);
    for host in &hosts {
        wait("the change", || {
            let text = std::fs::read_to_string(host.path("out/f-h1")).unwrap_or_default();
            if text == "two" { Ok(()) } else { Err(text) }
        });
    }
    hosts[0].until("three voters", |report| up(report) == 3);

    // A host that joins later can export too, but it cannot disable authentication or set labels.
    let mut late = prepared("h4");
    late.join_secured(Some(&seed), &["--token", &token]);
    let four = ["f-h1", "f-h2", "f-h3", "f-h4"];
    until_collected(&late, &four);
    hosts.iter().for_each(|host| until_collected(host, &four));
    crate::cluster_commands::facts::row(&late, "h4", |row| row["language"] == 3);
    let not_here = late.cluster(&["auth", "disable"]);
    assert_eq!(not_here.code, 3, "{}", not_here.all());
    assert!(not_here.err.contains("because it needs the CA key"), "{}", not_here.all());
    let refused = late.ask(&["host", "label", "h4", "role=web"]);
    assert_eq!(refused.code, 3, "{}", refused.all());
    good(hosts[2].ask(&["host", "label", "h4", "role=web"]));
    deny(&late, &hosts, &runtime);
    let disabled = good(hosts[0].cluster(&["auth", "disable", "--json"])).json();
    assert_eq!(disabled["on"], false, "{disabled}");
}

/// A standalone host that collects its own exports.
fn alone(rest: &str) -> Host {
    let mut host = Host::new("h1");
    std::fs::create_dir(host.path("out")).expect("a folder");
    host.graph(&format!("graph: g\n{rest}"));
    host.start(&[]);
    wait("the agent answers", || match host.ask(&["status", "--json"]) {
        // Ignore the exit code, which is not 0 if the agent is degraded.
        said if said.out.starts_with('{') => Ok(()),
        said => Err(said.all()),
    });
    host
}

fn out(host: &Host, name: &str) -> Option<String> {
    std::fs::read_to_string(host.path("out").join(name)).ok()
}

/// A graph in which a resource, an export and a collect rule each depend on host labels.
const LABELLED: &str = "\
resources:
  file:
  - name: DIR/out/web
    hosts: {labels: {role: web}}
    content: web
  - name: for-web
    path: /x/for-web
    content: x
    hidden: true
    export: {to: {labels: {role: web}}}
  - name: \"@@for-all\"
    path: /x/for-all
    content: y
collect:
- rule: r
  kind: file
  take: [content]
  set: {path: \"DIR/out/{{ name }}-{{ me.labels.role }}\"}
";

#[test]
#[ignore = "needs etcd"]
fn operator_labels_select_exports_and_collectors_at_once() {
    let host = alone(LABELLED);
    let there = |name: &str| wait(name, || out(&host, name).ok_or("missing".to_owned()));
    wait("it is held", || {
        let messages = host.ask(&["status", "--json"]).json()["messages"].to_string();
        let held = messages.contains("me.labels.role is undefined")
            && messages.contains(
                "XC14 file[for-web] from h1 is ignored: the export's `to` list does not include \
                 h1",
            );
        if held { Ok(()) } else { Err(messages) }
    });
    good(host.ask(&["host", "label", "h1", "role=web", "dc=a"]));
    for name in ["web", "for-web-web", "for-all-web"] {
        there(name);
    }
    let listed = good(host.ask(&["host", "list"])).out;
    assert!(listed.contains("h1    present  2        key   dc=a role=web"), "{listed}");
    good(host.ask(&["host", "label", "h1", "role=db"]));
    there("for-all-db");
    wait("one is for others", || {
        let explained = host.ask(&["collect", "explain", "file[for-web]"]).out;
        if explained.contains("the export's `to` list does not include h1") {
            Ok(())
        } else {
            Err(explained)
        }
    });
}

#[test]
#[ignore = "needs etcd"]
fn standalone_host_opens_its_own_sealed_fields() {
    let host = alone(
        "resources:
  file:
  - name: secret
    path: /x/secret
    content: hunter2
    hidden: true
    export: {to: [h1], seal: [content]}
collect:
- {rule: r, kind: file, into: DIR/out/}
",
    );
    wait("it is opened", || match out(&host, "secret") {
        Some(text) if text == "hunter2" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for words in [
        &["exports", "list", "--json"][..],
        &["exports", "get", "file[secret]"],
        &["collect", "explain", "file[secret]"],
        &["status", "--json"],
    ] {
        let said = good(host.ask(words)).all();
        assert!(!said.contains("hunter2"), "{words:?}: {said}");
    }
    let listed = good(host.ask(&["exports", "list"])).out;
    assert!(listed.contains("live, encrypted for 1 host"), "{listed}");
}

/// A graph that exports two files and collects both.
const TWO: &str = "\
resources:
  file:
  - {name: \"@@a\", path: /x/a, content: a}
  - {name: \"@@b\", path: /x/b, content: b}
collect:
- {rule: r, kind: file, into: DIR/out/}
";

#[test]
#[ignore = "needs etcd"]
fn policy_applies_at_once_and_invalid_one_is_rejected() {
    let host = alone(TWO);
    until_collected(&host, &["a", "b"]);
    let policy = host.path("policy.yaml");
    let file = policy.display().to_string();
    std::fs::write(&policy, "rules:\n- deny: {names: [b], kind: file}\n").expect("a file");
    let wrong = host.ask(&["exports", "policy", "set", &file]);
    assert_eq!(wrong.code, 1, "{}", wrong.all());
    assert!(wrong.err.contains("policy.yaml:2:22") && wrong.err.contains("kinds"), "{}", wrong.err);
    std::fs::write(&policy, "rules:\n- deny: {names: [b], kinds: [file]}\n").expect("a file");
    let checked = good(host.ask(&["exports", "policy", "check", &file])).out;
    let wanted =
        "file[b] from h1: would be denied by rule 1\n1 rule; 1 of 2 exports would be denied\n";
    assert_eq!(checked, wanted);
    good(host.ask(&["exports", "policy", "set", &file]));
    wait("it is withdrawn", || {
        let status = host.ask(&["status", "--json"]).json();
        let messages = status["messages"].to_string();
        let held = messages
            .contains("XE03 file[b] is not published: rule 1 of the export policy denies it");
        if held && status["collected"] == 1 { Ok(()) } else { Err(status.to_string()) }
    });
    let shown = good(host.ask(&["exports", "policy", "show"])).out;
    assert_eq!(shown, "rules:\n- deny: {kinds: [file], names: [b]}\n");
    good(host.ask(&["exports", "policy", "clear"]));
    wait("it is back", || match host.ask(&["status", "--json"]).json()["collected"].as_u64() {
        Some(2) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let listed = good(host.ask(&["exports", "list"])).out;
    assert!(
        listed.ends_with("\n") && listed.contains("2 exports from 1 host, revision "),
        "{listed}"
    );
    let got = good(host.ask(&["exports", "get", "file[b]"])).out;
    assert!(got.contains("file[b] from h1: live\n") && got.contains("content: \"b\"\n"), "{got}");
    let file = host.path("site.yaml").display().to_string();
    assert_eq!(good(host.ask(&["exports", "diff", &file])).out, "no differences in 2 exports\n");
    let purged = host.ask(&["exports", "purge", "--from", "h1"]);
    assert_eq!(purged.code, 3, "{}", purged.all());
    assert!(
        purged.err.contains("the agent of h1 is running and would publish its exports again"),
        "{}",
        purged.err
    );
    good(host.ask(&["host", "decommission", "h1"]));
    wait("nothing is taken of it", || match host.ask(&["status", "--json"]).json() {
        status if status["collected"] == 0 => Ok(()),
        status => Err(status.to_string()),
    });
}

/// The values of the `role` label. The generated exports use these four values in turn. The empty
/// string means that the export has no label.
const ROLES: [&str; 4] = ["web", "db", "cache", ""];

/// Returns a graph with 200 exports. Its collect rules select some of these exports.
fn many() -> String {
    let mut text = "resources:\n  file:\n".to_owned();
    for n in 0..200 {
        let role = ROLES[n % 4];
        let labels = if role.is_empty() { "{}".to_owned() } else { format!("{{role: {role}}}") };
        let name = format!("name: e{n:03}, path: /x/f{n}, content: c{n}, hidden: true");
        text.push_str(&format!("  - {{{name}, export: {{labels: {labels}}}}}\n"));
    }
    text + "collect:
- {rule: webs, kind: file, into: DIR/out/, where: {labels: {role: web}}}
- {rule: dbs, kind: file, within: DIR/out/, where: {labels: {role: db}}}
- rule: tens
  kind: file
  take: [content]
  where: {name: \"e??[05]\"}
  set: {path: \"DIR/out/{{ labels.role }}-{{ name }}\"}
"
}

/// The expected output of `collect explain` for export `n`. Returns the export's state, the start
/// of the result text, and the end of that text.
fn expected(n: usize) -> (&'static str, String, &'static str) {
    let id = format!("file[e{n:03}]");
    match (ROLES[n % 4], n.is_multiple_of(5)) {
        ("web", _) | ("cache", true) => ("claimed", id, "]"),
        ("db", _) => {
            let cause = format!("the path /x/f{n} is outside ");
            ("held", format!("XC04 {id} from h1 is rejected by rule `dbs`: {cause}"), "/out/")
        }
        ("", true) => {
            let cause = "labels.role is undefined";
            (
                "held",
                format!("XC05 {id} from h1 is rejected by rule `tens`: template error: {cause}"),
                "this export has name, kind, host, channel, fields.content, fields.path",
            )
        }
        _ => ("unmatched", "the condition `labels.role` of rule webs".to_owned(), "is not met"),
    }
}

#[test]
#[ignore = "needs etcd"]
fn collect_explain_matches_agent_for_200_exports() {
    let host = alone(&many());
    let (status, explained) = wait("it settles", || {
        let explained = host.ask(&["collect", "explain", "--json"]).json();
        let status = host.ask(&["status", "--json"]).json();
        let all = explained["exports"].as_array().cloned().unwrap_or_default();
        // `collect explain` reads the store directly, so it may list exports that the agent has not
        // collected yet. Wait until the agent has caught up.
        let claimed = all.iter().filter(|one| one["state"] == "claimed").count();
        let settled = status["converged"] == true && status["collected"] == claimed;
        if all.len() == 200 && settled {
            Ok((status, explained))
        } else {
            Err(format!("{} {settled}", all.len()))
        }
    });
    let all = status["resources"].as_array().expect("a list").iter();
    let running: BTreeSet<&str> =
        all.filter(|one| one["state"] == "ok").filter_map(|one| one["id"].as_str()).collect();
    let messages = status["messages"].to_string();
    let mut states = BTreeSet::new();
    for (n, one) in explained["exports"].as_array().expect("a list").iter().enumerate() {
        let (state, begins, ends) = expected(n);
        let result = one["result"].as_str().expect("a result");
        assert_eq!(one["state"], state, "{one}");
        assert!(result.starts_with(&begins) && result.ends_with(ends), "{one}");
        let id = format!("file[e{n:03}]");
        assert_eq!(running.contains(id.as_str()), state == "claimed", "{id}: {one}");
        assert_eq!(messages.contains(&id), state == "held", "{id}: {one}");
        states.insert(state);
    }
    assert_eq!(states.len(), 3, "{states:?}");
}

#[test]
#[ignore = "needs etcd"]
fn rules_file_follows_graph_rules_and_is_watched() {
    let mut host = Host::new("h1");
    std::fs::create_dir(host.path("out")).expect("a folder");
    host.graph(
        "graph: g\nresources:\n  file:\n  - name: \"@@a\"\n    path: /x/a\n    content: a\n",
    );
    let rules = host.path("rules.yaml");
    let write = |dir: &str| {
        let into = host.path("out").join(dir).display().to_string();
        let text = format!(
            "collect:\n- {{rule: r, kind: file, set: {{path: \"{into}{{{{ name }}}}\"}}}}\n"
        );
        let draft = host.path("rules.new");
        std::fs::write(&draft, text).expect("a file");
        std::fs::rename(draft, &rules).expect("a rename");
    };
    write("one-");
    let file = rules.display().to_string();
    let graph = host.path("site.yaml").display().to_string();
    let checked = good(support::quorate(&["check", "--collect", &file, &graph])).out;
    assert!(checked.ends_with("rules.yaml: ok\n"), "{checked}");
    host.start(&["--collect", &file]);
    until_collected(&host, &["one-a"]);
    let write = |text: &str| std::fs::write(&rules, text).expect("a file");
    let into = host.path("out").display().to_string();
    write(&format!(
        "collect:\n- {{rule: r, kind: file, set: {{path: \"{into}/two-{{{{ name }}}}\"}}}}\n"
    ));
    wait("the new rule", || out(&host, "two-a").ok_or("missing".to_owned()));
    let graph = std::fs::read_to_string(host.path("site.yaml")).expect("the graph");
    host.graph(&format!("{graph}  - name: \"@@b\"\n    path: /x/b\n    content: b\n"));
    wait("an edit of the graph", || out(&host, "two-b").ok_or("missing".to_owned()));
    write("colect: []\n");
    let status = wait("the reported mistake", || {
        let status: Value = host.ask(&["status", "--json"]).json();
        match status["graph"]["error"].as_str() {
            Some(why) if why.contains("the file has no `collect`") => Ok(status),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(status["collected"], 2, "the graph before it keeps running");
}

#[test]
#[ignore = "needs etcd"]
fn graph_file_behind_symlink_is_watched() {
    let mut host = Host::new("h1");
    let edition = |host: &Host, folder: &str, word: &str| {
        std::fs::create_dir_all(host.path(folder)).expect("a folder");
        let path = host.path("made").display().to_string();
        let text =
            format!("graph: g\nresources:\n  file:\n  - name: {path}\n    content: {word}\n");
        std::fs::write(host.path(folder).join("site.yaml"), text).expect("a file");
    };
    let made = |host: &Host, word: &str| {
        wait(word, || match std::fs::read_to_string(host.path("made")) {
            Ok(text) if text == word => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    host.graph("");
    std::fs::remove_file(host.path("site.yaml")).expect("a file");
    // Build the symbolic links that Kubernetes uses when it mounts a ConfigMap.
    edition(&host, "first", "one");
    std::os::unix::fs::symlink("first", host.path("..data")).expect("a link");
    std::os::unix::fs::symlink("..data/site.yaml", host.path("site.yaml")).expect("a link");
    host.start(&[]);
    made(&host, "one");
    edition(&host, "first", "two");
    made(&host, "two");
    edition(&host, "second", "three");
    std::os::unix::fs::symlink("second", host.path("..new")).expect("a link");
    std::fs::rename(host.path("..new"), host.path("..data")).expect("a rename");
    made(&host, "three");
    edition(&host, "second", "four");
    made(&host, "four");
}
