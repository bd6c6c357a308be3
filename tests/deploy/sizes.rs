//! Tests with many deploys and with large deploys.

use std::fs::{self, File};

use quorate_base::store::Store;
use quorate_exchange::deploys::{self, BYTES_MAX, DeployRecord};
use serde_json::Value;

use crate::deploy::cluster::{Cluster, noise, put, records};
use support::writer::Writer;

/// The maximum total size of the deploys in the store, in bytes.
const STORED_MAX: u64 = 256 << 20;

/// Returns the IDs of the deploys that `deploy list` shows.
fn listed(cluster: &Cluster) -> Vec<u64> {
    let list = cluster.ask(&["list", "--json"]).exits(0).json();
    let all = list["deploys"].as_array().cloned().unwrap_or_default();
    all.iter().filter_map(|one: &Value| one["id"].as_u64()).collect()
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn newest_50_deploys_stay_and_can_be_restored() {
    let cluster = Cluster::new();
    let graph = cluster.managing(&["motd"]);
    // Use numbers of four and five digits, to check that deploys are sorted numerically.
    let ids: Vec<u64> = (support::scaled(9_960, 9_720)..10_020).collect();
    for some in ids.chunks(30) {
        let of = |id: &u64| records(*id, &[("site.yaml", &graph), ("files/motd", &id.to_string())]);
        let all = some.iter().flat_map(of).collect();
        cluster.with_store(|store| async move { put(&store, all).await });
    }
    // Wait until all hosts run the newest deploy, because a deploy that is in use is never deleted.
    cluster.gets("h1", "motd", "10019");
    cluster.all_converge();
    cluster.write("site.yaml", &graph);
    cluster.write("files/motd", "last");
    cluster.deploy(&[]).exits(0).says("deploy 10020  stored");
    let newest: Vec<u64> = (9_971..=10_020).rev().collect();
    assert_eq!(listed(&cluster), newest);
    assert_eq!(cluster.ask(&["list"]).exits(0).out.lines().count(), 1 + 50);
    let [with_record, with_data] = cluster.stored();
    assert_eq!((with_record.len(), &with_record), (50, &with_data));
    cluster.ask(&["rollback"]).exits(0);
    cluster.all_have("motd", "10019");
    cluster.ask(&["rollback", "9999"]).exits(0);
    cluster.all_have("motd", "9999");
    // Change the records so that each unused deploy seems to have a size of 20 MiB.
    cluster.with_store(|store| async move {
        let found = store.range(&deploys::prefix()).await.expect("etcd answers").entries;
        let large = |value: &[u8]| {
            let record = DeployRecord::decode(value).expect("a record");
            DeployRecord { size: 20 << 20, ..record }.encode()
        };
        let others =
            found.iter().filter(|one| deploys::id_of(&one.key).is_some_and(|id| id != 9_999));
        put(&store, others.map(|one| (one.key.clone(), large(&one.value))).collect()).await;
    });
    cluster.write("files/motd", "after");
    cluster.deploy(&[]).exits(0);
    let list = cluster.ask(&["list", "--json"]).json();
    let sizes =
        list["deploys"].as_array().unwrap().iter().map(|one| one["record"]["size"].as_u64());
    let (count, bytes) = (sizes.clone().count(), sizes.flatten().sum::<u64>());
    assert!(bytes <= STORED_MAX && count > 10, "{count} with {bytes} bytes");
}

#[test]
#[ignore = "needs etcd"]
fn directory_of_50_mb_is_rejected_with_its_largest_files() {
    let cluster = Cluster::new();
    cluster.manages(&["a"]);
    for (name, size) in [("a", 20), ("b", 5), ("c", 14), ("d", 11)] {
        cluster.write(&format!("files/{name}"), "");
        let file = File::options().write(true).open(cluster.directory().join("files").join(name));
        file.unwrap().set_len(size * 1_000_000).unwrap();
    }
    let (said, written) = cluster.written_during(|| cluster.deploy(&[]));
    let said = said.exits(1).says("is 16 MiB");
    said.says("files/a (20 MiB), files/c (14 MiB), files/d (11 MiB);");
    assert_eq!(written, Vec::<String>::new());
}

mod timing {
    use support::assert_within;

    use super::*;

    // tier: long
    #[test]
    #[ignore = "needs etcd"]
    fn largest_deploy_delays_no_other_write_by_a_second() {
        let cluster = Cluster::of_voters();
        cluster.manages(&["data"]);
        let graph = fs::metadata(cluster.directory().join("site.yaml")).unwrap().len() as usize;
        cluster.write("files/data", "");
        let data = noise(BYTES_MAX - graph);
        fs::write(cluster.directory().join("files/data"), &data).unwrap();
        let writer = Writer::start(&cluster.hosts.iter().collect::<Vec<_>>());
        writer.goes_on(50);
        cluster.deploy(&[]).exits(0);
        let written = writer.end();
        for host in ["h1", "h2", "h3"] {
            assert!(fs::read(cluster.path(host, "data")).unwrap() == data, "{host}");
        }
        assert_within(1, "the longest pause between writes", written.gap);
    }
}
