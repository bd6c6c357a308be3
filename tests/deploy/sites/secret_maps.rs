//! Tests a secret that holds a map.

use support::age::Age;

use crate::deploy::cluster::Cluster;
use crate::deploy::sites::{SECRET, leaks, site};
use crate::deploy::undoing::pair;

fn reading(cluster: &Cluster, expression: &str) {
    site(
        cluster,
        &format!(
            "vars: {{vault: }}\noverrides: [{{hosts: [h2], secrets: {{vault: vault.age}}}}]\n\
             resources: {{file: [{{name: 'HOME/f', hosts: [h2], mode: '0600', \
             content: '{{{{ {expression} }}}}'}}]}}\n"
        ),
    );
}

#[test]
#[ignore = "needs etcd, needs age"]
fn wrong_use_of_a_secret_map_stores_nothing() {
    let Some(age) = Age::key() else { return };
    let cluster = pair();
    let file = cluster.directory().join("vault.age");
    reading(&cluster, "vars.vault.db.password");
    age.encrypt(SECRET, &file);
    let mut shown = cluster.deploy(&[&age.flag()]).exits(1).says("holds no map").all();

    age.encrypt(&format!("db: {{password: {SECRET}}}\npin: 0123\n"), &file);
    reading(&cluster, "vars.vault.db.pasword");
    shown += &cluster.deploy(&[&age.flag()]).exits(1).says("pasword").all();
    shown += &cluster.plan(&[&age.flag()]).exits(1).says("pasword").all();
    assert!(cluster.stored()[0].is_empty());

    reading(&cluster, "vars.vault.db.password ~ vars.vault.pin");
    shown += &cluster.deploy(&[&age.flag()]).exits(0).all();
    assert_eq!(cluster.file("h2", "f"), Some(format!("{SECRET}0123")));

    // A later deploy knows the keys, although it decrypts nothing.
    reading(&cluster, "vars.vault.pim");
    shown += &cluster.deploy(&[]).exits(1).says("pim").all();
    assert_eq!(cluster.stored()[0], [1]);
    assert!(!shown.contains(SECRET), "{shown}");
    assert!(cluster.hosts.iter().all(|host| leaks(host.folder()).is_empty()));
}

#[test]
#[ignore = "needs etcd, needs age"]
fn method_of_a_text_makes_no_secret_a_map() {
    let Some(age) = Age::key() else { return };
    let cluster = pair();
    reading(&cluster, r#"vars.vault.split(",")[0]"#);
    age.encrypt("a: b,c", &cluster.directory().join("vault.age"));
    cluster.deploy(&[&age.flag()]).exits(0);
    assert_eq!(cluster.file("h2", "f").unwrap(), "a: b");
}
