//! Restart locks, which let hosts restart a service one at a time.
//!
//! A lock has no key of its own, because any host could overwrite such a key. Each host has two
//! keys that only it may write, and each of them lists names of locks:
//!
//! - `s/HOST/lock-wait` is its place in the queue, which is ordered by revision. The key has a
//!   lease, so a host that dies while it waits blocks nobody.
//! - `s/HOST/lock` has the locks that it holds. The key has no lease, so that a turn outlasts a
//!   restart of the agent.
//!
//! A host exchanges the first key for the second in one transaction, once it sees its own place,
//! no earlier place, and no holder. Of two hosts, the one with the later place therefore sees one
//! key of the other until that one has finished, however old its view is. No clock is involved.
//!
//! Nobody waits for a holder that is offline. It counts as down instead, and its change as stopped.
//!
//! Two further keys are for the turns. `s/HOST/services` has the [`HostStanding`], which a
//! host writes no later than it releases a lock. `s/HOST/lock-pass` tells it that an operator has
//! released it: from waiting for the locks that the key lists, or with an empty list from its
//! failures.
//!
//! Taking a lock is also a *roll call*: the other hosts of that lock write their standings again,
//! and the holder counts only those that are newer than its own key.
//!
//! [`Table`] is the content of these keys, and the locker in `quorate_services` decides what one
//! host writes.

mod standing;
mod table;
pub mod turns;

pub use self::standing::{
    FailedChange, HostStanding, ServiceChange, ServiceStanding, encode_standing,
};
pub use self::table::{
    Claim, LockReason, LockRelease, LockRow, Names, Table, Wait, encode_claim, held_key, mention,
    offline_advice, pass_key, prefix, standing_key, waiting_key,
};
