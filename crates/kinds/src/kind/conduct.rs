//! The safety declarations of a kind: who may collect it, how it is retried, and what it destroys.

use super::{Damage, Pace};
use quorate_base::spec::Fields;

/// What every kind must state about itself. Nothing here has a default, because a forgotten entry
/// would show only on a real host.
#[derive(Clone, Copy, Debug)]
pub struct Conduct {
    /// Decides whether any host may make this one apply such a resource.
    pub power: Power,
    /// How a failed run is repeated without `meta.retry`. `None` for a kind that runs the user's
    /// code, recovers by itself, or cannot fail.
    pub retries: fn(&Fields) -> Option<Pace>,
    /// The destructive effects of removing or undoing a resource.
    pub damage: Damage,
    /// False if a run would fail in a container, or change the machine around it. `quorate test`
    /// and `quorate dev` then only check such a resource.
    pub runs_in_container: bool,
}

impl Conduct {
    /// For the kinds that tests make up.
    pub const IDLE: Conduct = Conduct {
        power: Power::Inert,
        retries: |_| None,
        damage: Damage::NONE,
        runs_in_container: true,
    };
}

/// How much harm a resource of this kind could do to a host that collects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// Changes nothing on the machine.
    Inert,
    /// Writes data, such as a file or a key in the store.
    Content,
    /// Runs programs or changes the system. Such a resource can be collected only by a rule with
    /// `allow: [power]`.
    Powerful,
}
