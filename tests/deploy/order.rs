//! Tests the order of steps, and what `plan` says about turns. Each restart adds a line to the file
//! `order` of h1, which collects the backends.

use std::fs;

use crate::deploy::cluster::Cluster;

const SITE: &str = "\
language: 3
graph: g
groups: {web: [WEB]}
resources:
  file:
  - {name: 'OUT/{{ me.host }}/conf', hosts: {groups: web}, content: RELEASE,
     notify: 'exec[restart]'}
  exec:
  - {name: restart, hosts: {groups: web}, refreshonly: true, shell: /bin/sh, lock: shop,
     cmd: 'cd OUT/{{ me.host }} && echo {{ me.host }}=$(cat conf) >>../h1/order && touch up'}
  probe:
  - {name: health, hosts: {groups: web}, cmd: 'test -e OUT/{{ me.host }}/up', every: 1s,
     after: 'exec[restart]'}
  value:
  - {name: backend, hosts: {groups: web}, any: up, after: 'probe[health]',
     export: {while: 'probe[health]', service: 'exec[restart]', linger: 0s}}
collect:
- {rule: pool, hosts: [h1], kind: value, expect: {min: 1},
   gather: {kind: file, name: list, path: OUT/h1/list,
            content: '{% for e in exports %}{{ e.host }};{% endfor %}'}}
";

fn site(web: &str, release: &str) -> String {
    SITE.replace("WEB", web).replace("RELEASE", release)
}

fn with_folders() -> Cluster {
    let cluster = Cluster::new();
    for host in ["h1", "h2", "h3"] {
        fs::create_dir_all(cluster.path(host, "")).expect("a folder");
    }
    cluster
}

fn farm(site: &str) -> Cluster {
    let cluster = with_folders();
    cluster.write("site.yaml", site);
    cluster.deploy(&[]).exits(0);
    take_order(&cluster);
    cluster
}

/// The restarts since the last call.
fn take_order(cluster: &Cluster) -> String {
    let order = cluster.file("h1", "order").unwrap_or_default();
    fs::write(cluster.path("h1", "order"), "").expect("a file");
    Vec::from_iter(order.lines()).join(" ")
}

#[test]
#[ignore = "needs etcd"]
fn steps_add_the_new_backend_before_they_retire_the_old() {
    let cluster = farm(&site("h1, h2", "one"));
    cluster.write("site.yaml", &site("h2, h3", "two"));
    let said = cluster.deploy(&["--steps", "1,all"]).exits(0);
    said.says("step 1/4  h3\n").says("step 2/4  h3, h2\n").says("step 3/4  h3, h2, h1\n");
    assert_eq!(take_order(&cluster), "h3=two h2=two");
    cluster.gets("h1", "list", "h2;h3;");
}

#[test]
#[ignore = "needs etcd"]
fn named_steps_keep_their_order_and_go_back_in_reverse() {
    let cluster = farm(&site("'h*'", "one"));
    cluster.write("site.yaml", &site("'h*'", "two"));
    for flags in [&["--steps", "h3,h22"][..], &["--dry-run", "--steps", "group:wbe"]] {
        cluster.deploy(flags).exits(2).says("matches no host");
    }
    cluster.deploy(&["--on", "h1", "--steps", "h3"]).exits(2).says("matches no host of --on");
    assert_eq!(cluster.stored()[0], [1]);

    cluster.deploy(&["--steps", "h3,h1,group:web"]).exits(0);
    assert_eq!(take_order(&cluster), "h3=two h1=two h2=two");
    cluster.ask(&["rollback"]).exits(0);
    assert_eq!(take_order(&cluster), "h2=one h1=one h3=one");
}

#[test]
#[ignore = "needs etcd"]
fn deploy_says_in_advance_that_it_cannot_roll_back() {
    let cluster = farm(&site("h2, h3", "one"));
    let broken = site("h2, h3", "two").replace("/up',", "/down', timeout: 1,");
    cluster.write("site.yaml", &broken);
    cluster.deploy(&[]).exits(6);

    cluster.write("site.yaml", &site("h2, h3", "three"));
    let said = cluster.deploy(&["--steps", "1,all"]).exits(0).all();
    let warning = said.find("a failed step will not be rolled back, because deploy 2 broke");
    assert!(warning.is_some() && warning < said.find("stored"), "{said}");
}

#[test]
#[ignore = "needs etcd"]
fn single_address_moves_in_steps_in_any_order() {
    let cluster = with_folders();
    let deploy = |database: &str, steps: &str| {
        cluster.write(
            "site.yaml",
            &format!(
                "language: 3\ngraph: g\nresources:\n  value: [{{name: db, hosts: [{database}], \
                 any: {database}, export: {{lifetime: permanent}}}}]\ncollect:\n\
                 - {{rule: db, hosts: [h1], kind: value, expect: {{min: 1, max: 1}}, gather: \
                 {{kind: file, name: db, path: OUT/h1/db, \
                 content: '{{{{ exports[0].fields.any }}}}'}}}}\n"
            ),
        );
        let said = cluster.deploy(&["--steps", steps]).exits(0);
        cluster.gets("h1", "db", database);
        said
    };
    deploy("h3", "h1,all");
    // `max` forbids that both hosts export the address.
    deploy("h2", "1,all").says("step 1/3  h3\n");
    deploy("h3", "h3,all");
}

#[test]
#[ignore = "needs etcd"]
fn plan_warns_of_a_lock_that_defeats_turns() {
    let cluster = Cluster::new();
    let plan = |from: &str, to: &str| {
        cluster.write("site.yaml", &site("h2, h3", "one").replace(from, to));
        cluster.deploy(&["--dry-run"]).exits(0)
    };
    plan("lock: shop", "lock: 'shop-{{ me.host }}'").says("another `lock` on each of its 2 hosts");

    let said = plan("min: 1", "min: 2").all();
    assert!(!said.contains("warning"), "{said}");
}
