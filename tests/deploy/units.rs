//! Tests deploys of durations with units.

use quorate::facts::{Ability, FactsRecord};

use crate::deploy::sites::{site, store_facts};
use crate::deploy::undoing::pair;

#[test]
#[ignore = "needs etcd"]
fn units_are_not_stored_for_an_older_agent() {
    let mut cluster = pair();
    cluster.stop("h2");
    let is_old = |it: &Ability| !matches!(it, Ability::Units | Ability::Confirm);
    let abilities = Ability::OWN.into_iter().filter(is_old).collect();
    store_facts(&cluster, "h2", &FactsRecord { language: 3, abilities, ..FactsRecord::default() });

    let refusal = "the agent on h2 does not know units";
    let computed = "vars: {t: 5m}\nresources: {timer: [{name: t, interval: '{{ vars.t }}'}]}";
    for text in [
        "resources: {timer: [{name: t, interval: 5m, hosts: [h1]}]}",
        "resources: {probe: [{name: p, url: 'http://127.0.0.1:1', status: [200], if: false}]}",
        "collect: [{kind: noop, meta: {timeout: 5m}}]",
        computed,
    ] {
        site(&cluster, text);
        cluster.deploy(&[]).exits(1).says(refusal);
    }
    cluster.write("site.yaml", "graph: g\nresources: {noop: [{name: n, meta: {poll: 5m}}]}\n");
    cluster.deploy(&[]).exits(1).says(refusal);
    site(&cluster, "confirm: false");
    cluster.deploy(&[]).exits(1).says("the agent on h2 does not know the key `confirm`");
    assert!(cluster.stored()[0].is_empty());

    site(&cluster, &computed.replace("5m", "300"));
    cluster.deploy(&[]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn new_spellings_are_not_stored_for_an_older_agent() {
    let mut cluster = pair();
    cluster.stop("h2");
    let abilities =
        Ability::OWN.into_iter().filter(|ability| *ability != Ability::Spellings).collect();
    store_facts(&cluster, "h2", &FactsRecord { language: 3, abilities, ..FactsRecord::default() });

    let refusal = "the agent on h2 does not know a number or `true` in quotes";
    for text in [
        "resources: {user: [{name: a, groups: sudo, if: false}]}",
        "resources: {noop: [{name: a, export: {lifetime: 1h30m}, hosts: [h2]}]}",
        "collect: [{rule: r, kind: noop, wait: {quiet: 1 sec}}]",
        "vars: {n: 1h30m}\nresources: {timer: [{name: t, interval: '{{ vars.n }}'}]}",
    ] {
        site(&cluster, text);
        cluster.deploy(&[]).exits(1).says(refusal);
    }
    assert!(cluster.stored()[0].is_empty());
}

#[test]
#[ignore = "needs etcd"]
fn single_items_are_not_stored_for_an_older_agent() {
    let mut cluster = pair();
    cluster.stop("h2");
    let abilities =
        Ability::OWN.into_iter().filter(|ability| *ability != Ability::SingleItems).collect();
    store_facts(&cluster, "h2", &FactsRecord { language: 3, abilities, ..FactsRecord::default() });

    let refusal = "the agent on h2 does not know one item without brackets";
    for text in [
        "groups: {web: h1}",
        "resources: {noop: [{name: a, hosts: h1}]}",
        "resources: {noop: [{name: a, meta: {sema: disk}, hosts: [h1]}]}",
        "resources: {value: [{name: a, any: x, export: {to: h1}}]}",
        "resources: {value: [{name: a, any: x, export: {to: [h1], seal: any}}]}",
        "collect: [{kind: value, allow: remove, hosts: [h1]}]",
        "collect: [{kind: value, where: {name: '{{ me.host }}'}, conflict: {prefer: h1}}]",
    ] {
        site(&cluster, text);
        cluster.deploy(&[]).exits(1).says(refusal);
    }
    cluster.write("site.yaml", "graph: g\nresources: {noop: [{name: n, hosts: h1}]}\n");
    cluster.deploy(&[]).exits(1).says(refusal);
    assert!(cluster.stored()[0].is_empty());

    // These needed no brackets before.
    site(&cluster, "resources: {noop: [{name: n}]}\ncollect: [{kind: value, notify: 'noop[n]'}]");
    cluster.deploy(&[]).exits(0);
}
