//! Tests deploys of rules with `expect.block`.

use quorate::facts::{Ability, FactsRecord};

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::{site, store_facts};

const PEERS: &str = "\
resources:
  value: [{name: peer, any: x, export: true}]
  exec: [{name: start, cmd: 'cp HOME/peers HOME/started', after: 'rule:peers'}]
collect:
- {rule: peers, kind: value, expect: {min: 3, block: true}, gather: {kind: file, name: peers,
   path: 'HOME/peers', content: '{% for e in exports %}{{ e.host }} {% endfor %}'}}
";

#[test]
#[ignore = "needs etcd"]
fn step_does_not_wait_for_the_exports_of_later_steps() {
    let cluster = Cluster::new();
    site(&cluster, PEERS);
    cluster.deploy(&["--steps", "1,2,all"]).exits(0);
    cluster.all_have("started", "h1 h2 h3 ");
}

#[test]
#[ignore = "needs etcd"]
fn deadlock_across_hosts_is_not_stored() {
    let cluster = Cluster::new();
    let late = "export: true, hosts: [h1]}, \
                {name: late, any: x, export: true, hosts: [h2, h3], after: 'exec[start]'";
    site(&cluster, &PEERS.replace("export: true", late));
    for words in [&["plan"][..], &[]] {
        cluster.deploy(words).exits(1).says("rule `peers` would deadlock");
    }
    assert!(cluster.stored()[0].is_empty());
}

#[test]
#[ignore = "needs etcd"]
fn block_is_not_stored_for_an_older_agent() {
    let mut cluster = Cluster::new();
    cluster.kill("h3");
    let abilities = Ability::OWN.into_iter().filter(|it| *it != Ability::Block).collect();
    store_facts(&cluster, "h3", &FactsRecord { language: 3, abilities, ..FactsRecord::default() });
    let refusal = "the agent on h3 does not know `expect.block`";
    site(&cluster, PEERS);
    cluster.deploy(&[]).exits(1).says(refusal);
    let rule = "{rule: r, kind: file, into: OUT/, expect: {min: 1, block: false}}";
    cluster.write("site.yaml", &format!("graph: g\ncollect: [{rule}]\n"));
    cluster.deploy(&[]).exits(1).says(refusal);
    assert!(cluster.stored()[0].is_empty());
}
