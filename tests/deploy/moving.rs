//! Tests deploys that take an export from an offline host.

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::site;

fn database_on(cluster: &Cluster, host: &str) {
    let text = format!(
        "resources:
  value:
  - {{name: database, hosts: [{host}], any: '{{{{ me.host }}}}', export: {{lifetime: permanent}}}}
collect:
- rule: database
  hosts: [h1]
  kind: value
  expect: {{min: 1, max: 1}}
  gather: {{kind: file, name: settings, path: OUT/h1/settings,
    content: '{{% for e in exports %}}{{{{ e.fields.any }}}}{{% endfor %}}'}}
"
    );
    site(cluster, &text);
}

/// h1 has collected the address of h2, which is offline now.
fn without_database() -> Cluster {
    let mut cluster = Cluster::new();
    database_on(&cluster, "h2");
    cluster.deploy(&[]).exits(0);
    cluster.gets("h1", "settings", "h2");
    cluster.stop("h2");
    cluster
}

#[test]
#[ignore = "needs etcd"]
fn moved_export_of_an_offline_host_is_withdrawn() {
    for flags in [&[][..], &["--steps", "1,all"]] {
        let cluster = without_database();
        database_on(&cluster, "h3");
        cluster.deploy(&["--dry-run"]).exits(0).says("value[database] moves to h3");
        cluster.deploy(flags).exits(0).says("withdrew  value[database] of h2");
        cluster.gets("h1", "settings", "h3");
    }
}

#[test]
#[ignore = "needs etcd"]
fn moved_export_is_withdrawn_after_the_command_has_ended() {
    let mut cluster = without_database();
    let state = cluster.host("h3").state().display().to_string();
    support::quorate(&["pause", "1h", "--prefix", &state]).exits(0);
    database_on(&cluster, "h3");
    cluster.deploy(&[]).exits(6).says("stays published until h3 has published it");
    support::quorate(&["resume", "--prefix", &state]).exits(0);
    cluster.gets("h1", "settings", "h3");

    cluster.ask(&["rollback", "--confirm", "all"]).exits(0);
    assert_ne!(cluster.file("h1", "settings").unwrap(), "h2");
    cluster.start(&["h2"]);
    cluster.gets("h1", "settings", "h2");
}

#[test]
#[ignore = "needs etcd"]
fn typo_deletes_no_export_of_an_offline_host() {
    let cluster = without_database();
    database_on(&cluster, "h33");
    cluster.deploy(&[]).says("run `quorate exports purge --from h2`");
    let stored = cluster.with_store(async |store| {
        quorate_base::store::Store::range(&store, "/quorate/1/x/default/value/h2/").await.unwrap()
    });
    assert_eq!(stored.entries.len(), 1);

    database_on(&cluster, "h3");
    cluster.deploy(&[]).exits(0);
    cluster.gets("h1", "settings", "h3");
}
