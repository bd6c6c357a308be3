//! Time limits for clusters that heal. The cases spend nearly all their time waiting for leases and
//! timers, so they run beside each other.

use support::assert_within;

use crate::life::{clients, damage, joining, losing, pairs};

// tier: long
#[test]
#[ignore = "needs etcd"]
fn clusters_heal_within_their_limits() {
    std::thread::scope(|scope| {
        let silent = scope.spawn(joining::join_beside_silent_host);
        let slow = scope.spawn(joining::join_beside_slow_host);
        let cases = [
            // A killed agent's etcd lease normally expires within 10 s. A leader election resets
            // the timers of all leases, so the expiry can take up to 21 s.
            ("two dead voters", 21 + losing::REPLACED, scope.spawn(losing::lose_two_of_five)),
            ("a lost state directory", 40, scope.spawn(damage::rejoin_without_state)),
            ("a killed joining host", 30, scope.spawn(|| joining::join_after_kills(&["claimed"]))),
        ];
        for (what, seconds, case) in cases {
            assert_within(seconds, what, case.join().expect(what));
        }
        for (what, case) in [("beside a silent host", silent), ("beside a slow host", slow)] {
            let [joined, gap] = case.join().expect(what);
            assert_within(40, &format!("joining {what}"), joined);
            assert_within(2, &format!("the longest pause between writes {what}"), gap);
        }
    });
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn damaged_member_rejoins_within_20_seconds() {
    assert_within(20, "the return", damage::rejoin_with_overwritten_log());
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn client_collects_within_4_seconds_after_an_outage() {
    assert_within(4, "the next export", clients::collect_after_outage());
}

/// The limit is 15 s plus `--dead-after`.
// tier: long
#[test]
#[ignore = "needs etcd"]
fn join_completes_within_18_seconds_after_two_kills() {
    assert_within(15 + 3, "the join", pairs::play("joining", "add-made"));
}
