//! Splits the writes of a [plan](super::plan) into batches that each fit into one transaction.
//!
//! Other hosts must not apply a change while it is half finished. Each written record carries the
//! new generation, and a host that sees that number waits until the change is complete. A deletion
//! carries no number, so the first of several batches must write a record.

use quorate_base::store::Op;

/// The maximum number of operations in one transaction. etcd allows 128 operations, but the agent
/// reserves two of them: one for the host's summary of its exports, and one for the key that marks
/// the host as online.
pub const OPS_MAX: usize = 126;
/// The maximum total size of the keys and values in one transaction, in bytes. etcd allows 1.5 MiB
/// including all overhead.
pub const BYTES_MAX: usize = 1 << 20;

/// The writes and deletions that bring this host's records up to date.
pub(super) struct RecordChanges {
    pub(super) puts: Vec<Op>,
    pub(super) deletes: Vec<Op>,
    /// The write of a record that is already up to date. It announces the new generation if the
    /// change consists only of deletions, and needs several transactions.
    pub(super) rewrite: Option<Op>,
}

impl RecordChanges {
    /// Returns the operations of each transaction. The last batch ends with the `summary`.
    pub(super) fn into_batches(
        mut self,
        summary: Op,
        write_empty_record: impl Fn(&str) -> Op,
    ) -> Vec<Vec<Op>> {
        let change_bytes: usize = self.puts.iter().chain(&self.deletes).map(byte_size).sum();
        let has_few_ops = self.puts.len() + self.deletes.len() <= OPS_MAX;
        if has_few_ops && change_bytes + byte_size(&summary) <= BYTES_MAX {
            return vec![self.puts.into_iter().chain(self.deletes).chain([summary]).collect()];
        }

        let mut closing_ops = Vec::new();
        if self.puts.is_empty() {
            if let Some(rewrite) = self.rewrite {
                self.puts.push(rewrite);
            } else if let Some(Op::Delete { key }) = self.deletes.pop() {
                // No record can be rewritten, so an empty one announces the new generation. The
                // last batch deletes it.
                self.puts.push(write_empty_record(&key));
                closing_ops.push(Op::Delete { key });
            }
        }
        closing_ops.push(summary);

        let closing_bytes = closing_ops.iter().map(byte_size).sum();
        let mut batches =
            split_into_batches(self.puts.into_iter().chain(self.deletes), closing_bytes);
        if let Some(last) = batches.last_mut() {
            last.append(&mut closing_ops);
        }
        batches
    }
}

/// Splits `ops` into at least one batch. Each batch has room for another operation, and for
/// `reserved_bytes`, because any of them may turn out to be the last.
pub(super) fn split_into_batches(
    ops: impl IntoIterator<Item = Op>,
    reserved_bytes: usize,
) -> Vec<Vec<Op>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut batch_bytes = reserved_bytes;
    for op in ops {
        if batch.len() + 1 >= OPS_MAX || batch_bytes + byte_size(&op) > BYTES_MAX {
            batches.push(std::mem::take(&mut batch));
            batch_bytes = reserved_bytes;
        }
        batch_bytes += byte_size(&op);
        batch.push(op);
    }
    batches.push(batch);
    batches
}

pub(super) fn byte_size(op: &Op) -> usize {
    match op {
        Op::Put { key, value, .. } => key.len() + value.len(),
        Op::Delete { key } => key.len(),
    }
}
