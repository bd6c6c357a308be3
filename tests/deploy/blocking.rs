//! Tests deploys of rules with `expect.block`.

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::site;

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
    for words in [&["--dry-run"][..], &[]] {
        cluster.deploy(words).exits(1).says("rule `peers` would deadlock");
    }
    assert!(cluster.stored()[0].is_empty());
}
