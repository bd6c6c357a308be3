//! Table-driven tests for cuts, which are blocked connections between nodes. The tests check which
//! pairs of nodes are blocked. They also check the labels, scripts, probes and messages for cuts.

use super::*;
use crate::cluster::plan::objects::tests::PLACE;

fn cut(node: u8, peer: u8) -> Cut {
    Cut { node, peer, mode: Mode::Drop, since: 100, until: None }
}

fn cuts(pairs: &[(u8, u8)]) -> BTreeSet<Cut> {
    pairs.iter().map(|(node, peer)| cut(*node, *peer)).collect()
}

#[test]
fn cut_blocks_both_directions_unless_it_is_one_way() {
    for (one, other, one_way, wanted) in [
        (vec![3], vec![1, 2], false, Ok(vec![(1, 3), (2, 3), (3, 1), (3, 2)])),
        (vec![3], vec![1, 2], true, Ok(vec![(3, 1), (3, 2)])),
        (vec![1, 1], vec![2], false, Ok(vec![(1, 2), (2, 1)])),
        (vec![1, 2], vec![2, 3], false, Err("h2 is on both sides of the cut")),
        (vec![1], vec![], false, Err("a cut needs a node on each side")),
    ] {
        let seen = between(&one, &other, one_way).map_err(|failure| failure.to_string());
        assert_eq!(seen, wanted.map_err(str::to_owned), "{one:?} {other:?} {one_way}");
    }
}

#[test]
fn ring_node_reaches_only_its_two_neighbours() {
    for size in 4..=9u8 {
        let nodes: Vec<u8> = (1..=size).collect();
        let sides = ring(&nodes).unwrap();
        let pairs: Vec<(u8, u8)> =
            sides.iter().flat_map(|(one, other)| between(one, other, false).unwrap()).collect();
        for node in &nodes {
            let reached: BTreeSet<u8> = (nodes.iter().copied())
                .filter(|peer| peer != node && !pairs.contains(&(*node, *peer)))
                .collect();
            let neighbours = [node % size + 1, (node + size - 2) % size + 1];
            assert_eq!(reached, BTreeSet::from(neighbours), "h{node} of {size}");
        }
        assert_eq!(pairs.len(), pairs.iter().collect::<BTreeSet<_>>().len(), "each pair once");
    }
    let small = ring(&[1, 2, 3]).unwrap_err().to_string();
    assert!(small.starts_with("a ring partition needs at least 4 nodes"), "{small}");
}

#[test]
fn only_the_bridge_reaches_both_halves() {
    assert_eq!(bridge(3, &[1, 2, 3, 4, 5]).unwrap(), (vec![1, 2], vec![4, 5]));
    assert_eq!(bridge(1, &[1, 2, 3, 4]).unwrap(), (vec![2, 3], vec![4]));
    let small = bridge(1, &[1, 2]).unwrap_err().to_string();
    assert!(small.starts_with("a bridge partition needs at least 3 nodes"), "{small}");
}

#[test]
fn only_whole_nodes_are_unplugged() {
    let all = [1, 2, 3];
    for (one, other, one_way, wanted) in [
        (vec![3], vec![1, 2], false, Some(vec![3])),
        (vec![1, 2], vec![3], false, None),
        (vec![3], vec![1], false, None),
        (vec![3], vec![1, 2], true, None),
    ] {
        let pairs = between(&one, &other, one_way).unwrap();
        let seen = alone(&pairs, &[(one.clone(), other)], &all).ok();
        assert_eq!(seen, wanted.map(BTreeSet::from_iter), "{one:?} {one_way}");
    }
    let pairs = between(&[1], &[2], false).unwrap();
    let less = alone(&pairs, &[(vec![1], vec![2])], &all).unwrap_err().to_string();
    assert_eq!(
        less,
        "--mode unplug cuts a node off from all other nodes, but this cut of h1 keeps some \
         connections. Use isolate, or another --mode."
    );
}

#[test]
fn unplugged_node_is_cut_off_without_routes() {
    let all = BTreeSet::from([Cut { mode: Mode::Unplug, ..cut(3, 3) }, cut(1, 2)]);
    let parted = |node| (1..=4).filter(|peer| parts(node, *peer, &all)).collect::<Vec<u8>>();
    assert_eq!([1, 2, 3, 4].map(parted), [vec![2, 3], vec![3], vec![1, 2, 4], vec![3]]);
    assert_eq!((words(3, &all), words(4, &all)), ("unplugged".to_owned(), "-".to_owned()));
    assert!(!script(3, &all, &PLACE).contains("replace"), "{}", script(3, &all, &PLACE));
}

#[test]
fn cut_is_read_back_from_labels_with_its_owner() {
    let network = [
        (labels::CLUSTER, "demo"),
        (labels::LEASE, "book"),
        (labels::OWNER, "boot/1/2"),
        (labels::PORTS, "24000"),
    ];
    let network: Labels = network.map(|(n, v)| (n.to_owned(), v.to_owned())).into();
    let rejects = Cut { mode: Mode::Reject, until: Some(130), ..cut(30, 1) };
    for wanted in [cut(1, 3), rejects, Cut { mode: Mode::Unplug, ..cut(2, 2) }] {
        let labels = wanted.labels(&network);
        assert_eq!((get(&labels, labels::CLUSTER), get(&labels, labels::LEASE)), ("demo", "book"));
        assert_eq!(get(&labels, labels::PORTS), "");
        let volume = Volume { name: wanted.volume("demo"), labels };
        let listed = Listed { volumes: vec![volume], ..Listed::default() };
        assert_eq!(recorded(&listed), BTreeSet::from([wanted]));
    }
    assert_eq!(cut(1, 3).volume("demo"), "quorate-demo-cut-h1-h3");
}

#[test]
fn only_timed_cuts_expire() {
    let timed = Cut { until: Some(130), ..cut(1, 2) };
    assert_eq!([129, 130, 131].map(|now| timed.holds(now)), [true, false, false]);
    assert!(cut(1, 2).holds(u64::MAX));
}

#[test]
fn node_keeps_only_the_routes_of_its_cuts() {
    let mut all = cuts(&[(1, 3), (3, 1)]);
    all.insert(Cut { mode: Mode::Reject, ..cut(1, 2) });
    let script = script(1, &all, &PLACE);
    for part in [
        "; ip route replace unreachable 10.91.12.12/32;",
        "; ip route replace 10.91.12.13/32 dev lo;",
        "for a in 10.91.12.11 10.91.12.14 ",
    ] {
        assert!(script.contains(part), "{part} is not in {script}");
    }
    assert!(script.ends_with("; ip route"), "{script}");
    let removed = script.split(';').next().unwrap_or_default();
    assert!(!removed.contains("10.91.12.12") && !removed.contains("10.91.12.13"), "{removed}");
    assert!(!removed.contains("10.91.12.1 "), "the gateway route must stay: {removed}");
}

#[test]
fn timer_ends_each_cut_at_its_own_time() {
    let timed = |peer, until| Cut { until: Some(until), ..cut(1, peer) };
    let all = BTreeSet::from([timed(4, 130), timed(2, 110), timed(3, 110), cut(1, 5), cut(2, 1)]);
    let text = timer(1, &all, &PLACE, 100, false).unwrap();
    let plain: Vec<&str> = text.split("; ").filter(|p| !p.contains("ip route")).collect();
    assert_eq!(
        plain,
        [
            "sleep 10",
            "for a in 10.91.12.12",
            "done",
            "for a in 10.91.12.13",
            "done",
            "sleep 20",
            "for a in 10.91.12.14",
            "done"
        ]
    );
    assert_eq!(timer(1, &all, &PLACE, 300, false).unwrap().matches("sleep").count(), 0);
    assert_eq!(timer(2, &all, &PLACE, 100, false), None);
    let receiver = timer(2, &all, &PLACE, 100, true);
    assert_eq!(receiver, Some(format!("sleep 10; {}", frames::removal(1))));
}

#[test]
fn only_our_routes_are_read_as_cuts() {
    let lines = [
        "default via 10.91.12.1 dev eth0 ",
        "10.91.12.0/24 dev eth0 scope link  src 10.91.12.11 ",
        "10.91.12.13 dev lo scope link ",
        "10.91.12.1 dev lo scope link ",
        "unreachable 10.91.12.12 ",
        "unreachable 10.92.12.12 ",
        "",
    ];
    let seen = routed(&lines.map(str::to_owned), &PLACE);
    assert_eq!(seen, BTreeSet::from([(2, Mode::Reject), (3, Mode::Drop)]));
}

#[test]
fn peer_is_reached_if_it_answers_or_rejects_a_probe() {
    let lines = [
        "h1 nc: timed out",
        "h2 nc: can't connect to remote host (10.91.12.12): Connection refused",
        "h3 nc: can't connect to remote host (10.91.12.13): No route to host",
        "h4 ",
    ];
    assert_eq!(reached(&lines.map(str::to_owned)), ["h2", "h4"]);
    let probe = probe(&[2, 3], 2379, &PLACE);
    assert!(probe.contains("nc -w 1 10.91.12.13 2379 ") && probe.ends_with("& wait"), "{probe}");
}

#[test]
fn cuts_of_a_node_are_summarised() {
    let all = cuts(&[(3, 1), (1, 3), (3, 2), (2, 3), (4, 1)]);
    for (node, wanted) in [
        (3, "cut from h1, h2"),
        (1, "cut from h3; receives nothing from h4"),
        (4, "cannot send to h1"),
        (5, "-"),
    ] {
        assert_eq!(words(node, &all), wanted);
    }
}
