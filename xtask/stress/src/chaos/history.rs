//! Compares the data in the store with the answers that clients received.
//!
//! Every acknowledged write must still be in the store at the end. Each successful increment of the
//! shared counter must produce a different number. Once a client has received a response, no later
//! request may return an older value or revision. All members must report the same leader for a
//! given Raft term.
//!
//! A test run must also record at least one write, one read and one election. Otherwise, the run
//! proves nothing and the check fails.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// A client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    /// Write a new key. The key contains the writer's ID and the writer's next sequence number.
    Put { writer: u8, number: u64 },
    /// Increment the counter with a compare-and-swap, which fails if another client has changed the
    /// counter. `to` is the new value.
    Swap { to: u64 },
    /// Get the counter's value with a linearizable read. `value` is the result.
    Read { value: u64 },
}

/// A request that received a response. Unanswered requests are not recorded, because their outcome
/// is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Op {
    /// The time when the client sent the request, in microseconds since the start.
    pub(super) begin: u64,
    /// The time when the client received the response, in microseconds since the start.
    pub(super) end: u64,
    /// The node that answered.
    pub(super) node: u8,
    /// The request.
    pub(super) act: Act,
    /// The store revision that the node reported in its response.
    pub(super) revision: u64,
    /// The cluster ID that the node reported in its response.
    pub(super) cluster: u64,
}

impl Op {
    pub(super) fn json(&self) -> Value {
        let (what, value) = match self.act {
            Act::Put { writer, number } => (format!("put{writer}"), number),
            Act::Swap { to } => ("swap".to_owned(), to),
            Act::Read { value } => ("read".to_owned(), value),
        };
        json!([self.begin, self.end, format!("h{}", self.node), what, value, self.revision])
    }

    fn counter(&self) -> Option<u64> {
        match self.act {
            Act::Put { .. } => None,
            Act::Swap { to } => Some(to),
            Act::Read { value } => Some(value),
        }
    }
}

/// The problems in the recorded requests, by kind. All fields are empty if there are no problems.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Acknowledged writes that are missing in the store, as `writer/number`.
    pub(super) lost: Vec<String>,
    /// Counter values that reveal a lost or repeated increment. For example, 7 is listed if two
    /// successful increments both set the counter to 7. It is also listed if an increment to 7
    /// succeeded, but the counter is only 6 at the end of the test.
    pub(super) twice: Vec<u64>,
    /// Stale responses, which returned older data than an earlier response.
    pub(super) stale: Vec<String>,
    /// The number of different cluster IDs in the responses, minus one. It is 0 if all responses
    /// came from the same cluster.
    pub(super) clusters: usize,
    /// The Raft terms in which more than one leader was elected.
    pub(super) split: Vec<u64>,
    /// The kinds of event that the test never recorded. The possible entries are "writes", "reads"
    /// and "elections". If a kind of event is missing, some checks have nothing to examine. The
    /// test therefore passes only if this list is empty.
    pub(super) unseen: Vec<&'static str>,
}

impl Verdict {
    /// All problems as text, the worst first.
    pub(super) fn wrong(&self) -> Vec<String> {
        let lost = self.lost.iter().map(|write| format!("write {write} was lost"));
        let split = self.split.iter().map(|term| format!("term {term} had two leaders"));
        let twice = self
            .twice
            .iter()
            .map(|to| format!("an increment of the counter to {to} was repeated or lost"));
        let others =
            (self.clusters > 0).then(|| format!("{} clusters answered", self.clusters + 1));
        let unseen = self.unseen.iter().map(|what| format!("no {what} were recorded"));
        let stale = self.stale.iter().cloned();
        lost.chain(stale).chain(twice).chain(split).chain(others).chain(unseen).collect()
    }
}

/// Maps each Raft term to the leaders that were elected in that term.
pub(super) type Elections = BTreeMap<u64, BTreeSet<String>>;

/// Checks the recorded requests against each other and against the final state of the store.
///
/// - `kept`: the keys in the store at the end, as (writer ID, sequence number).
/// - `counter`: the final value of the counter.
/// - `elections`: the leaders of each term, according to the members' logs.
pub(super) fn judge(
    ops: &[Op],
    kept: &BTreeSet<(u8, u64)>,
    counter: u64,
    elections: &Elections,
) -> Verdict {
    let split = elections.iter().filter(|(_, leaders)| leaders.len() > 1).map(|(term, _)| *term);
    let mut verdict = Verdict { stale: stale(ops), split: split.collect(), ..Verdict::default() };
    let reads = ops.iter().filter(|op| matches!(op.act, Act::Read { .. })).count();
    for (what, seen) in
        [("writes", ops.len() - reads), ("reads", reads), ("elections", elections.len())]
    {
        verdict.unseen.extend((seen == 0).then_some(what));
    }
    let mut swaps: BTreeMap<u64, usize> = BTreeMap::new();
    for op in ops {
        match op.act {
            Act::Put { writer, number } if !kept.contains(&(writer, number)) => {
                verdict.lost.push(format!("{writer}/{number}"));
            }
            Act::Swap { to } => *swaps.entry(to).or_default() += 1,
            _ => {}
        }
    }
    let wrong = |(to, count): (&u64, &usize)| (*count > 1 || *to > counter).then_some(*to);
    verdict.twice = swaps.iter().filter_map(wrong).collect();
    let clusters: BTreeSet<u64> = ops.iter().map(|op| op.cluster).collect();
    verdict.clusters = clusters.len().saturating_sub(1);
    verdict
}

/// Reads the elected leaders of each term from the logs of the members. Skips all other lines.
pub(super) fn elections(log: &str) -> Elections {
    let mut seen = Elections::new();
    for line in log.lines() {
        let Some((_, rest)) = line.split_once(" elected leader ") else { continue };
        let Some((leader, rest)) = rest.split_once(" at term ") else { continue };
        let digits = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
        if let Ok(term) = digits.parse() {
            seen.entry(term).or_default().insert(leader.to_owned());
        }
    }
    seen
}

fn stale(ops: &[Op]) -> Vec<String> {
    let mut by_begin: Vec<&Op> = ops.iter().collect();
    by_begin.sort_by_key(|op| op.begin);
    let mut by_end: Vec<&Op> = ops.iter().collect();
    by_end.sort_by_key(|op| op.end);
    let mut ended = by_end.into_iter().peekable();
    let (mut counter, mut revision) = (0, 0);
    let mut stale = Vec::new();
    for op in by_begin {
        while let Some(before) = ended.next_if(|before| before.end < op.begin) {
            counter = before.counter().unwrap_or(0).max(counter);
            revision = before.revision.max(revision);
        }
        if op.counter().is_some_and(|seen| seen < counter) {
            let seen = op.counter().unwrap_or(0);
            stale.push(format!(
                "stale read: h{} returned counter value {seen} at {} us, but an \
                 earlier response had {counter}",
                op.node, op.begin
            ));
        } else if op.revision < revision {
            let seen = op.revision;
            let text = format!("h{} returned revision {seen} at {} us", op.node, op.begin);
            stale.push(format!("{text}, but an earlier response had revision {revision}"));
        }
    }
    stale
}

/// The longest time between two acknowledged writes, in microseconds.
pub(super) fn largest_gap(ops: &[Op]) -> u64 {
    let writes = ops.iter().filter(|op| !matches!(op.act, Act::Read { .. }));
    let mut ends: Vec<u64> = writes.map(|op| op.end).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(begin: u64, end: u64, act: Act, revision: u64) -> Op {
        Op { begin, end, node: 1, act, revision, cluster: 9 }
    }

    fn read(begin: u64, end: u64, value: u64) -> Op {
        op(begin, end, Act::Read { value }, 5)
    }

    fn swap(begin: u64, end: u64, to: u64) -> Op {
        op(begin, end, Act::Swap { to }, 5)
    }

    /// The log line of a member after an election.
    fn elected(leader: &str, term: u64) -> String {
        let text = format!("raft.node: b1 elected leader {leader} at term {term}");
        format!("{{\"level\":\"info\",\"msg\":\"{text}\"}}\n")
    }

    /// Calls [`judge`] with one made-up election, because the check fails if there is none.
    fn judged(ops: &[Op], kept: &BTreeSet<(u8, u64)>, counter: u64) -> Verdict {
        judge(ops, kept, counter, &elections(&elected("a1", 2)))
    }

    #[test]
    fn only_overlapping_answers_may_have_any_order() {
        for (ops, stale) in [
            (vec![swap(0, 10, 1), read(11, 12, 1)], 0),
            (vec![swap(0, 10, 1), read(11, 12, 0)], 1),
            (vec![swap(0, 10, 1), read(10, 12, 0)], 0),
            (vec![read(0, 5, 2), read(6, 7, 1), read(6, 9, 2)], 1),
            (vec![swap(0, 30, 2), read(5, 6, 2), read(7, 8, 1)], 1),
            (vec![op(0, 1, Act::Put { writer: 1, number: 1 }, 9), read(2, 3, 0)], 1),
            (vec![read(2, 3, 0), op(2, 4, Act::Put { writer: 1, number: 1 }, 9)], 0),
        ] {
            assert_eq!(super::stale(&ops).len(), stale, "{ops:?}");
        }
    }

    #[test]
    fn missing_acknowledged_write_is_reported_as_lost() {
        let put = |number| op(0, 1, Act::Put { writer: 2, number }, 5);
        let ops = [put(1), read(0, 1, 0), put(2), put(3)];
        let kept = BTreeSet::from([(2, 1), (2, 3), (1, 2), (2, 4)]);
        let verdict = judged(&ops, &kept, 0);
        assert_eq!((verdict.lost.len(), verdict.wrong()), (1, vec!["write 2/2 was lost".into()]));
        assert_eq!(judged(&ops[..2], &kept, 0), Verdict::default());
    }

    #[test]
    fn history_without_answers_or_elections_fails() {
        let none = BTreeSet::new();
        let log = &*elected("a1", 2);
        for (ops, log, unseen) in [
            (vec![swap(0, 1, 1), read(2, 3, 1)], log, vec![]),
            (vec![swap(0, 1, 1), read(2, 3, 1)], "another line at term 3\n", vec!["elections"]),
            (vec![swap(0, 1, 1)], log, vec!["reads"]),
            (vec![read(2, 3, 0)], log, vec!["writes"]),
            (vec![], "", vec!["writes", "reads", "elections"]),
        ] {
            let verdict = judge(&ops, &none, 1, &elections(log));
            assert_eq!(verdict.wrong().len(), unseen.len(), "{verdict:?}");
            assert_eq!(verdict.unseen, unseen, "{log}");
        }
    }

    #[test]
    fn double_swaps_and_second_clusters_are_errors() {
        let none = BTreeSet::new();
        let ops = [swap(0, 1, 1), swap(2, 3, 2), swap(2, 4, 2), swap(5, 6, 3)];
        assert_eq!(judged(&ops, &none, 3).twice, [2]);
        assert_eq!(judged(&ops, &none, 2).twice, [2, 3]);
        let other = Op { cluster: 8, ..swap(7, 8, 4) };
        assert_eq!(judged(&[swap(5, 6, 3), other], &none, 4).clusters, 1);
    }

    #[test]
    fn term_with_two_leaders_is_an_error() {
        let log = [("a1", 2), ("a1", 2), ("b1", 3), ("a1", 14), ("c1", 14)];
        let log = log.map(|(leader, term)| elected(leader, term));
        let seen = elections(&format!("{}other text at term 3\n", log.concat()));
        assert_eq!(seen.keys().copied().collect::<Vec<_>>(), [2, 3, 14]);
        assert_eq!(judge(&[], &BTreeSet::new(), 0, &seen).split, [14]);
    }

    #[test]
    fn reads_do_not_shorten_the_largest_write_gap() {
        let ops = [swap(0, 10, 1), read(11, 50, 1), swap(20, 90, 2), swap(1, 30, 3)];
        assert_eq!(largest_gap(&ops), 60);
        assert_eq!(largest_gap(&ops[..1]), 0);
    }
}
