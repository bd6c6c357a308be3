//! Tests roles in mcl on several hosts: plans, secrets, and values of other hosts.

use std::fs;

use support::age::Age;
use support::{assert_within, timed, tree};

use crate::deploy::cluster::{Cluster, put, records};
use crate::deploy::sites::{SECRET, leaks, planned, site};

fn pair() -> Cluster {
    let mut cluster = Cluster::of(&["h1", "h2"]);
    cluster.start(&["h1", "h2"]);
    cluster.all_converge();
    site(&cluster, "roles: [a]");
    cluster
}

fn role(cluster: &Cluster, text: &str) {
    let imports = ["fmt", "golang", "os", "value", "world", "world/collect"]
        .map(|it| format!("import {it:?}\n"));
    cluster
        .write("roles/a/role.mcl", &(imports.concat() + &text.replace("HOME", "OUT/${hostname}")));
}

#[test]
#[ignore = "needs etcd"]
fn equal_role_in_mcl_changes_nothing() {
    let cluster = pair();
    let yaml = "resources:
      file: [{name: 'OUT/{{ me.host }}/f', source: f, mode: '0644', notify: 'exec[e]'}]
      exec: [{name: e, shell: /bin/sh, cmd: 'echo >>OUT/{{ me.host }}/runs', meta: {retry: 2}}]";
    cluster.write("roles/a/role.yaml", yaml);
    cluster.write("roles/a/f", "text");
    cluster.deploy(&[]).exits(0);
    role(
        &cluster,
        r#"file "HOME/f" { source => "f", mode => "u=rw,go=r", Notify => Exec["e"] }
        exec "e" { shell => "/bin/sh", cmd => "echo >>HOME/runs", Meta:retry => 2 }"#,
    );
    cluster.deploy(&[]).exits(1).says("role.mcl is ignored");
    let before = cluster.since("h2", "f");
    fs::remove_file(cluster.directory().join("roles/a/role.yaml")).unwrap();
    assert_eq!(planned(&cluster)["h2"], [""; 0]);
    cluster.deploy(&[]).exits(0);
    assert_eq!(cluster.since("h2", "f"), before);
    cluster.all_have("runs", "\n");
}

#[test]
#[ignore = "needs etcd"]
fn plan_shows_live_parts_and_starts_no_command() {
    let cluster = pair();
    let text = r#"$line = os.system("echo >>HOME/starts; echo on")
        file "HOME/f" { content => $line }
        if $line == "on" { file "HOME/g" { content => "first" } }"#;
    role(&cluster, text);
    cluster.plan(&["--diff"]).exits(0).says("<live os.system>").says("the preview leaves this out");
    cluster.plan(&["--live"]).exits(0).says("it waits for os.system");
    assert_eq!(cluster.file("h2", "starts"), None);
    cluster.deploy(&[]).exits(0);
    cluster.all_have("g", "first");
    assert_eq!(planned(&cluster)["h2"], [""; 0]);
    role(&cluster, &text.replace("first", "second"));
    assert_eq!(planned(&cluster)["h2"], [&cluster.fill("~ file[OUT/h2/f]"), "~ noop[role:a]"]);
    cluster.plan(&["--live"]).exits(0).says("/h2/g]");
    cluster.deploy(&["--steps", "1,all"]).exits(0);
    cluster.all_have("g", "second");
    cluster.all_have("starts", "\n");
    role(&cluster, r#"noop os.readfile("HOME/none") {}"#);
    assert_ne!(cluster.deploy(&[]).says("it does not exist").code, 0);
}

#[test]
#[ignore = "needs etcd, needs age"]
fn secret_passes_through_a_template_into_its_file() {
    let Some(age) = Age::key() else { return };
    let cluster = pair();
    site(
        &cluster,
        "vars: {pw: }\noverrides: [{hosts: [h1, h2], secrets: {pw: pw.age}}]\nroles: [a]",
    );
    age.encrypt(SECRET, &cluster.directory().join("pw.age"));
    let deploy = |statement: &str| {
        let text = r#"$text = golang.template("pw={{ .Word }}", struct{word => $vars.pw})"#;
        role(&cluster, &format!("{text}\n{statement}"));
        cluster.deploy(&[&age.flag()])
    };
    let shown = [
        deploy(r#"exec "e" { cmd => $text }"#).exits(1).says("`cmd` cannot contain the secret pw"),
        deploy("noop $text {}").exits(1).says("a name cannot read the secret pw"),
        deploy(r#"file "HOME/f" { content => $text, mode => "0600" }"#).exits(0),
        cluster.plan(&["--diff", "--live", &age.flag()]).exits(0),
        cluster.host("h2").ask(&["status", "--json"]).exits(0),
        cluster.host("h2").ask(&["events"]).exits(0),
    ];
    cluster.all_have("f", &format!("pw={SECRET}"));
    assert!(!shown.iter().any(|output| output.all().contains(SECRET)), "{shown:?}");
    assert_eq!(Vec::from_iter(cluster.hosts.iter().flat_map(|host| leaks(host.folder()))), [""; 0]);
}

#[test]
#[ignore = "needs etcd"]
fn stored_yaml_wins_over_mcl() {
    let cluster = pair();
    let yaml = cluster.fill("resources: {file: [{name: OUT/h1/f, content: yaml}]}");
    let files = [
        ("site.yaml", "language: 2\ngraph: g\nroles: [a]"),
        ("roles/a/role.yaml", &yaml),
        ("roles/a/role.mcl", "(("),
    ];
    cluster.with_store(|store| async move { put(&store, records(1, &files)).await });
    cluster.gets("h1", "f", "yaml");
}

#[test]
#[ignore = "needs etcd"]
fn cluster_example_gives_the_same_files_as_in_yaml() {
    let hosts = [("h1", 'a'), ("h2", 'b'), ("h3", 'c'), ("h4", 'd'), ("h5", 'e')];
    let [yaml, mcl] = ["yaml", "lang"].map(|front_end| {
        let mut cluster = Cluster::of(&hosts.map(|(host, _)| host));
        fs::create_dir_all(cluster.fill("OUT")).unwrap();
        for (host, letter) in hosts {
            let name =
                if front_end == "yaml" { &format!("etcd1{letter}.yaml") } else { "etcd1.mcl" };
            let text = fs::read_to_string(format!("examples/etcd1/{name}")).unwrap();
            cluster.write(host, &text.replace("/tmp/mgmt", "OUT/"));
            cluster
                .start_with(host, &[front_end, cluster.directory().join(host).to_str().unwrap()]);
        }
        cluster
            .agents
            .values()
            .for_each(|agent| _ = agent.until(|it| it.collected == 5 && it.converged));
        tree(&cluster.path("", ""))
    });
    assert_eq!((mcl.len(), &mcl), (30, &yaml));
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "needs etcd"]
    fn values_of_other_hosts_arrive_within_2_seconds() {
        let cluster = pair();
        role(
            &cluster,
            r#"$word = os.readfile("HOME/in") <|> "old"
            kv "each" { value => $word, mapped => true }
            if $hostname == "h2" { kv "one" { value => $word } }
            noop $word { Meta:export => ["h1"], Meta:hidden => true }
            value "own" { any => $word }
            file "HOME/each" { content => fmt.printf("%v", world.kvlookup("each")) }
            file "HOME/one" { content => world.getval("one")->value }
            file "HOME/exports" { content => golang.template("{{ . }}", collect.res("noop")) }
            file "HOME/own" { content => value.get_str("own")->value }"#,
        );
        cluster.deploy(&[]).exits(0);
        cluster.gets("h1", "exports", "[map[host:h1 name:old] map[host:h2 name:old]]");
        fs::write(cluster.path("h2", "in"), "new").unwrap();
        let ((), took) = timed(|| {
            cluster.gets("h1", "each", r#"{"h1": "old", "h2": "new"}"#);
            cluster.gets("h1", "one", "new");
            cluster.gets("h1", "exports", "[map[host:h2 name:new] map[host:h1 name:old]]");
            cluster.gets("h2", "own", "new");
        });
        assert_within(2, "the files follow", took);
        assert_eq!(cluster.file("h2", "exports").as_deref(), Some("[]"));
    }
}
