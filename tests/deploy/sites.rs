//! Tests deploys of sites: plans, groups, outputs and secrets.

mod secret_maps;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use quorate::ident::HostName;
use quorate_base::facts::{self, Facts, FactsRecord};
use quorate_base::seal::PrivateKey;
use quorate_base::store::Store as _;
use quorate_exchange::deploys::sealed::Sealed;
use quorate_exchange::deploys::{self, Directory};
use support::age::Age;
use support::host::Host;
use support::{StatusExt as _, wait_for};

use crate::deploy::cluster::{Cluster, put};

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

/// Writes a site. Each host gets its own folder, for which `HOME` stands in all files.
pub(crate) fn site(cluster: &Cluster, text: &str) {
    for host in &cluster.hosts {
        fs::create_dir_all(cluster.path(&host.name, "")).expect("a folder");
    }
    write(cluster, "site.yaml", &format!("language: 2\ngraph: site\n{text}"));
}

fn write(cluster: &Cluster, name: &str, text: &str) {
    cluster.write(name, &text.replace("HOME", "OUT/{{ me.host }}"));
}

fn name(host: &str) -> HostName {
    HostName::parse(host).expect("a host name")
}

fn store_facts(cluster: &Cluster, host: &str, record: &FactsRecord) {
    let entry = (facts::key(&name(host)), record.encode());
    cluster.with_store(|store| async move { put(&store, vec![entry]).await });
}

/// The planned changes of a host's resources, as `MARK ID`.
pub(crate) fn planned(cluster: &Cluster) -> BTreeMap<String, Vec<String>> {
    let plan = cluster.plan(&["--json"]).exits(0).json();
    let text = |value: &serde_json::Value| value.as_str().expect("a text").to_owned();
    let host = |host: &serde_json::Value| {
        let changes = host["changes"].as_array().expect("a list").iter();
        (
            text(&host["host"]),
            changes.map(|it| text(&it["mark"]) + " " + &text(&it["resource"])).collect(),
        )
    };
    plan["hosts"].as_array().expect("a list").iter().map(host).collect()
}

/// The resources that a host runs, each with the content of its file.
fn running(cluster: &Cluster, host: &str) -> BTreeMap<String, Option<String>> {
    let content = |id: &str| match id.strip_circumfix("file[", ']')? {
        "all" => cluster.file(host, "all"),
        path => fs::read_to_string(path).ok(),
    };
    let resources = cluster.agent(host).status().resources.into_iter();
    resources.map(|resource| (resource.id.clone(), content(&resource.id))).collect()
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn graph_of_each_host_equals_the_plan() {
    let cluster = Cluster::new();
    cluster.host("h1").ask(&["host", "label", "h2", "env=stage"]).exits(0);
    write(
        &cluster,
        "roles/web/role.yaml",
        "resources:\n  file:\n  - {name: 'HOME/conf', content: '{{ vars.n }} {{ me.facts.cpus \
         }}'}\n  \
         - {name: 'HOME/extra', content: x, if: vars.n > 1}\n  \
         - {name: 'HOME/own', content: '{{ me.host }}{{ vars.n }}', export: true}\n\
         roles: [{role: vhost, for_each: vars.sites, name: '{{ item }}', params: {n: '{{ vars.n \
         }}'}}]",
    );
    let vhost = "params: {n: }\nresources: {file: [{name: 'HOME/{{ params.name }}', template: t}]}";
    write(&cluster, "roles/vhost/role.yaml", vhost);
    let hosts = || proptest::sample::subsequence(HOSTS.to_vec(), 1..=3);
    let sites = || proptest::sample::subsequence(vec!["a", "b", "c"], 0..=3);
    let strategy = (hosts(), hosts(), sites(), sites(), 0..3, 0..3, any::<bool>());
    let mut runner = TestRunner::deterministic();
    for _ in 0..support::scaled(4, 12) {
        let (web, lb, sites, more, n, staged, reads) =
            strategy.new_tree(&mut runner).expect("values").current();
        write(&cluster, "roles/vhost/t", if reads { "{{ params.n }}" } else { "fixed" });
        let text = format!(
            "groups: {{web: {web:?}, lb: {lb:?}}}\nvars: {{n: {n}, sites: {sites:?}}}\noverrides:\n\
             - {{hosts: {{labels: {{env: stage}}}}, set: {{n: {staged}}}, add: {{sites: \
             {more:?}}}}}\n\
             roles: [{{role: web, hosts: {{groups: web}}}}]\ncollect:\n- hosts: {{groups: lb}}\n  \
             kind: file\n  \
             gather: {{kind: file, name: all, path: 'HOME/all', content: \"{{{{ exports | \
             join(',', 'fields.content') }}}}\"}}\n"
        );
        site(&cluster, &text);
        let (before, plan) = (HOSTS.map(|host| running(&cluster, host)), planned(&cluster));
        cluster.deploy(&[]).exits(0);
        for (host, old) in HOSTS.iter().zip(before) {
            let new = running(&cluster, host);
            let mark = |id: &String| match (old.get(id), new.get(id)) {
                (None, _) => Some("+"),
                (_, None) => Some("-"),
                (old, new) => (old != new).then_some("~"),
            };
            let ids: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
            let happened = ids.into_iter().filter_map(|id| Some(format!("{} {id}", mark(id)?)));
            let (mut happened, mut plan) = (Vec::from_iter(happened), plan[*host].clone());
            happened.sort();
            plan.sort();
            assert_eq!(happened, plan, "{host}\n{text}");
        }
    }
}

#[test]
#[ignore = "needs etcd"]
fn rollback_returns_a_host_to_its_group() {
    let cluster = Cluster::new();
    for role in ["web", "db"] {
        let text = format!("resources: {{file: [{{name: 'HOME/{role}', source: f}}]}}");
        write(&cluster, &format!("roles/{role}/role.yaml"), &text);
        write(&cluster, &format!("roles/{role}/f"), role);
    }
    let roles = "roles: [{role: web, hosts: {groups: web}}, {role: db, hosts: {groups: db}}]";
    site(&cluster, &format!("groups: {{web: [h1, h2], db: [h3]}}\n{roles}"));
    cluster.deploy(&[]).exits(0);
    let before = running(&cluster, "h2");
    site(&cluster, &format!("groups: {{web: [h1], db: [h2, h3]}}\n{roles}"));
    let wanted = ["+ file[OUT/h2/db]", "- file[OUT/h2/web]"].map(|line| cluster.fill(line));
    assert_eq!(planned(&cluster).into_values().collect::<Vec<_>>(), [&[][..], &wanted, &[]]);
    cluster.deploy(&[]).exits(0);
    assert_eq!(cluster.file("h2", "db").as_deref(), Some("db"));
    cluster.ask(&["rollback"]).exits(0);
    assert_eq!(running(&cluster, "h2"), before);
}

#[test]
#[ignore = "needs etcd"]
fn names_of_hosts_add_no_steps() {
    let cluster = Cluster::new();
    site(&cluster, "resources: {file: [{name: 'HOME/f', content: '{{ me.host }}', export: true}]}");
    cluster.deploy(&["--steps", "1,all"]).exits(0).says("step 2/2  all hosts");
}

const KEYS: &str = "
resources:
  exec: [{name: make, shell: /bin/sh, cmd: 'echo key-{{ me.host }} > HOME/key', creates: \
      'HOME/made'}]
  file: [{name: 'HOME/made', content: '', after: 'exec[make]'}]
  output: [{name: key, file: 'HOME/key', after: 'exec[make]'}]
  value: [{name: key, any: '{{ outputs.key }}', export: {lifetime: permanent}}]
collect:
- kind: value
  gather: {kind: file, name: keys, path: 'HOME/keys', content: \"{{ exports | join(' ', \
      'fields.any') }}\"}
- kind: value
  gather: {kind: file, name: hosts, path: 'HOME/hosts', content: \"{{ exports | join(' ', 'host') \
      }}\"}
";

#[test]
#[ignore = "needs etcd"]
fn one_deploy_spreads_the_keys() {
    let cluster = Cluster::new();
    site(&cluster, KEYS);
    cluster.plan(&["--diff"]).exits(0).says("+ <output key> <output key> <output key>");
    cluster.deploy(&[]).exits(0);
    cluster.all_have("keys", "key-h1 key-h2 key-h3");
    cluster.all_have("hosts", "h1 h2 h3");
    cluster.plan(&[]).exits(0).says("nothing would change");
}

#[test]
#[ignore = "needs etcd"]
fn restart_or_lost_key_rewrites_nothing_elsewhere() {
    let mut cluster = Cluster::new();
    site(&cluster, KEYS);
    cluster.deploy(&[]).exits(0);
    let (revision, since) = (cluster.revision(), cluster.since("h2", "keys"));
    let restart = |cluster: &mut Cluster| {
        cluster.agents.remove("h3").expect("an agent").stop(nix::sys::signal::Signal::SIGTERM);
        cluster.start(&["h3"]);
        cluster.agent("h3").until(|status| status.converged && !status.resources.is_empty())
    };
    restart(&mut cluster);
    fs::remove_file(cluster.path("h3", "key")).expect("a key");
    cluster.agent("h3").until(|status| status.errors().contains("key"));
    assert!(restart(&mut cluster).errors().contains("key"));
    assert_eq!(cluster.changes("/quorate/1/x/", revision), []);
    assert_eq!(cluster.since("h2", "keys"), since);
    fs::write(cluster.path("h3", "key"), "new").expect("a key");
    cluster.gets("h2", "keys", "key-h1 key-h2 new");
}

pub(crate) const SECRET: &str = "hunter2Xq9";

/// Deploys a secret to `h1`, `h2` and `h4`. It is part of a file, and of a rule's result.
fn with_secret(age: &Age) -> Cluster {
    let cluster = Cluster::new();
    site(&cluster, &secret_site("one"));
    age.encrypt(SECRET, &cluster.directory().join("pw.age"));
    cluster.deploy(&[]).exits(1).says("pass `--age-identity FILE`");
    let said = cluster.deploy(&[&age.flag()]).exits(0).says("pw (pw.age), new readers: h1, h2\n");
    said.says("warning: any host can change labels and keys");
    cluster
}

fn secret_site(line: &str) -> String {
    format!(
        "groups: {{web: [h1, h2, h4]}}\nvars: {{pw: }}\noverrides:\n\
         - {{hosts: {{groups: web}}, secrets: {{pw: pw.age}}}}\n\
         - {{if: me.facts.os == 'none', set: {{pw: open}}}}\nresources:\n  file:\n  \
         - {{name: 'HOME/f', hosts: {{groups: web}}, mode: '0600', content: \"{line}\\n{{{{ \
         vars.pw }}}}\\n\"}}\n  \
         - {{name: x, hosts: [h3], path: 'HOME/x', content: x, export: true}}\n\
         collect:\n- {{rule: r, hosts: [h1], kind: file, gone: remove, allow: [remove], \
         set: {{path: 'HOME/{{{{ name }}}}', mode: '0600', content: '{{{{ host }}}}{{{{ vars.pw \
         }}}}'}}}}\n"
    )
}

/// The files below `folder` that contain the secret.
pub(crate) fn leaks(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let found = entries.flat_map(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => leaks(&entry.path()),
        Ok(kind) if kind.is_file() => {
            let mut grep = std::process::Command::new("grep");
            let has = grep.args(["-qaF", SECRET]).arg(entry.path()).status().expect("grep runs");
            Vec::from_iter(has.success().then(|| entry.path().display().to_string()))
        }
        _ => Vec::new(),
    });
    found.collect()
}

#[test]
#[ignore = "needs etcd, needs age"]
fn secret_appears_only_in_its_files() {
    let Some(age) = Age::key() else { return };
    let cluster = with_secret(&age);
    site(&cluster, &secret_site("two"));
    let plan = cluster.plan(&["--diff"]).exits(0).says("- one\n").says("+ two\n");
    let mut shown = plan.says("  <secret pw>\n").all() + &cluster.deploy(&[]).exits(0).all();
    assert_eq!(cluster.file("h2", "f"), Some(format!("two\n{SECRET}\n")));
    assert_eq!(cluster.file("h1", "x"), Some(format!("h3{SECRET}")));
    for words in [
        "status --json",
        "graph --json",
        "collect explain",
        "collect explain --json",
        "exports list --json",
    ] {
        shown += &cluster.host("h1").ask(&words.split(' ').collect::<Vec<_>>()).exits(0).all();
    }
    assert!(!shown.contains(SECRET), "{shown}");
    // The folder of a host has its log, its state directory, and on `h1` the data of etcd.
    assert_eq!(
        cluster.hosts.iter().flat_map(|host| leaks(host.folder())).collect::<Vec<_>>(),
        [""; 0]
    );
    assert_eq!(leaks(&cluster.path("h2", "")).len(), 1);
    let copy = cluster.directory().with_file_name("copy");
    cluster.ask(&["get", "2", copy.to_str().expect("UTF-8")]).exits(0);
    assert!(copy.join("pw.age").exists() && !copy.join(".quorate").exists());
}

#[test]
#[ignore = "needs etcd, needs age"]
fn facts_never_make_a_host_a_reader() {
    let Some(age) = Age::key() else { return };
    let mut cluster = with_secret(&age);
    cluster.kill("h3");
    let facts = Facts::from_json(&serde_json::json!({"os": "web", "ip": "10.0.0.1"}));
    store_facts(&cluster, "h3", &FactsRecord { language: 2, facts });
    site(&cluster, &secret_site("two"));
    cluster.deploy(&[&age.flag(), "--wait", "0"]).says("deploy 2  stored");
    let data = cluster
        .with_store(|store| async move { store.range(&deploys::data_prefix(Some(2))).await });
    let data = data.expect("etcd answers").entries.into_iter().flat_map(|it| it.value).collect();
    let sealed = Sealed::of(&Directory::decode(data).expect("a deploy"));
    let opens = |owner: &str, claimed: &str| {
        let key = fs::read_to_string(cluster.host(owner).state().join("seal.key")).expect("a key");
        !sealed.open(&name(claimed), &PrivateKey::parse(key.trim()).expect("a key")).is_empty()
    };
    assert_eq!([opens("h2", "h2"), opens("h3", "h3"), opens("h3", "h2")], [true, false, false]);
}

#[test]
#[ignore = "needs etcd, needs age"]
fn new_host_gets_the_secret_with_the_next_deploy() {
    let Some(age) = Age::key() else { return };
    let mut cluster = with_secret(&age);
    cluster.hosts.push(Host::new("h4"));
    site(&cluster, &secret_site("one"));
    let files = support::host::Trace::of(&cluster.directory());
    cluster.start(&["h4"]);
    let help = "secret pw is not sealed for this host; run `quorate deploy` again";
    cluster.agent("h4").until(|status| status.errors().contains(help));
    let lists_h4 = || cluster.plan(&[]).out.contains("new reader: h4\n").then_some(());
    wait_for("the plan lists the new reader", lists_h4);
    cluster.deploy(&[&age.flag()]).exits(0).says("new reader: h4\n");
    assert_eq!(cluster.file("h4", "f"), Some(format!("one\n{SECRET}\n")));
    assert_eq!(support::host::Trace::of(&cluster.directory()), files);
    cluster.deploy(&[]).exits(0).says("nothing to deploy");

    // The newest deploy has no secrets, and so no keys.
    let fix = cluster.host("h1").write("fix.yaml", "graph: fix\n");
    cluster.deploy_from(&fix, &["--on", "h1", "--confirm", "all"]).exits(0);
    cluster.agents.remove("h4").expect("an agent").stop(nix::sys::signal::Signal::SIGTERM);
    fs::remove_file(cluster.host("h4").state().join("seal.key")).expect("a key");
    cluster.start(&["h4"]);
    cluster.agent("h4").until(|status| status.errors().contains(help));
    let warns = || cluster.plan(&[]).all().contains("the key of h4 has changed").then_some(());
    wait_for("the plan shows the new key", warns);
    cluster.deploy(&[&age.flag()]).exits(1).says("pass `--accept-new-key h4`");
    cluster.deploy(&[&age.flag(), "--accept-new-key", "h4"]).exits(0);
    cluster.ask(&["rollback", "--dry-run"]).says("h4 cannot return to deploy 2");
    cluster.ask(&["rollback"]).says("h4 cannot return to deploy 2");
    cluster.deploy(&["--again"]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn failed_declaration_keeps_its_exports_after_a_restart() {
    let mut cluster = Cluster::new();
    let label = |cluster: &Cluster, label| {
        cluster.host("h1").ask(&["host", "label", "h3", label]).exits(0);
    };
    label(&cluster, "names=a.b");
    site(
        &cluster,
        "resources: {value: [{name: '{{ item }}', hosts: [h3], any: x, for_each: \
         \"me.labels.names | split('.')\", export: {lifetime: permanent}}]}\n\
         collect: [{kind: value, gather: {kind: file, name: all, path: 'HOME/all', content: \
         \"{{ exports | join(' ', 'name') }}\"}}]\n",
    );
    cluster.deploy(&[]).exits(0);
    cluster.gets("h2", "all", "a b");
    let revision = cluster.revision();
    cluster.agents.remove("h3").expect("an agent").stop(nix::sys::signal::Signal::SIGTERM);
    label(&cluster, "names-");
    cluster.start(&["h3"]);
    cluster.agent("h3").until(|status| {
        // If the store is slow, the agent starts with its saved labels, and so has a last result.
        let problems = status.errors() + &status.graph.stale.concat();
        status.converged && problems.contains("no label `names`") && status.exports == 2
    });
    assert_eq!(cluster.changes("/quorate/1/x/", revision), []);
    label(&cluster, "names=b");
    cluster.gets("h2", "all", "b");
}

#[test]
#[ignore = "needs etcd"]
fn private_key_in_the_site_is_not_deployed() {
    let cluster = Cluster::new();
    site(&cluster, "");
    write(&cluster, "key", "# public key: age1\nAGE-SECRET-KEY-1QQQQ\n");
    cluster.deploy(&[]).exits(1).says("cannot deploy key: it is a private key");
    write(&cluster, "key", "-----BEGIN OPENSSH PRIVATE KEY-----\n");
    let flag = format!("--age-identity={}", cluster.directory().join("key").display());
    cluster.deploy(&[&flag]).exits(1).says("cannot deploy key: it is a private key");
}

#[test]
#[ignore = "needs etcd"]
fn failing_gather_template_stops_the_deploy() {
    let cluster = Cluster::new();
    let gather = |content: &str| {
        let rule = format!("{{kind: file, name: all, path: 'HOME/all', content: '{content}'}}");
        let text = format!(
            "vars: {{unset: }}\ncollect: [{{kind: value, gather: {rule}}}]\nresources:\n  \
             value: [{{name: v, any: '{{{{ outputs.n }}}}', export: true}}]\n  \
             output: [{{name: n, value: a b c d}}]\n"
        );
        site(&cluster, &text);
        cluster.plan(&[])
    };
    let place = format!("--> {}:4:", cluster.directory().join("site.yaml").display());
    let said = gather("{% for e in exports %}{{ vars.unset }}{% endfor %}").exits(1);
    said.says("template of file[all] fails: vars.unset").says(&place).says("  for h1, h2, h3\n");
    // Only the placeholder has too few words.
    gather("{% for e in exports %}{{ (e.fields.any | split)[3] }}{% endfor %}").exits(0);
    site(&cluster, &KEYS.replace("{{ outputs.key }}", "x").replace("join(' ', 'host')", "first"));
    let said = cluster.deploy(&[]).exits(1).says("the `gather` template of file[hosts] fails");
    said.says("`e.fields.FIELD`");
}

#[test]
#[ignore = "needs etcd"]
fn unknown_host_in_a_group_or_an_export_gets_a_warning() {
    let cluster = Cluster::new();
    let export = "resources: {value: [{name: v, any: x, export: {to: [h2, lb1]}}]}";
    site(&cluster, &format!("groups: {{web: [h1, wbe2, 'db*']}}\n{export}"));
    let said = cluster.plan(&[]).exits(0).says("names an unknown host: lb1; see");
    said.says("`wbe2` matches no host").says("`db*` matches no host");
}

#[test]
#[ignore = "needs etcd, needs age"]
fn secret_that_another_resource_prints_stays_hidden() {
    let Some(age) = Age::key() else { return };
    let cluster = with_secret(&age);
    site(
        &cluster,
        "vars: {pw: }\noverrides: [{hosts: [h2], secrets: {pw: pw.age}}]\nresources:\n  \
         password: [{name: p, hosts: [h2]}]\n  line:\n  \
         - {name: a, hosts: [h2], file: 'HOME/all', content: '{{ vars.pw }}', \
            before: 'exec[x]'}\n  \
         - {name: b, hosts: [h2], file: 'HOME/all', after: 'line[a]', before: 'exec[x]', \
            recv: {content: {kind: password, name: p, key: password}}}\n  \
         exec: [{name: x, hosts: [h2], shell: /bin/sh, cmd: 'cat HOME/all; false'}]\n",
    );
    age.encrypt(SECRET, &cluster.directory().join("pw.age"));
    let hidden = r"its last output: ***\n***";
    cluster.deploy(&[&age.flag()]).exits(6).says(hidden);
    cluster.host("h2").ask(&["events"]).says(hidden);
    let log = cluster.agent("h2").log();
    assert!(log.contains(hidden), "{log}");
}
