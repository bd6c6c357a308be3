//! Declares the destructive effects of removing or undoing a resource of a kind. Both the previews
//! and the request for confirmation read this declaration.

use super::str_field;
use quorate_base::spec::Fields;

/// What a resource keeps on its host, if losing it or getting it back needs confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stake {
    /// Stopping or unmounting it is destructive.
    Service,
    /// Removing it is destructive.
    Package,
    /// Bringing it back after a removal restores access to the host.
    Account,
    /// Like an account, but an undo reverses its removal, and a new key replaces the one with its
    /// name.
    Key,
}

/// The destructive effects of a kind. In the texts, `{name}` stands for the name of the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// `None` if announcing a loss is enough.
    pub stake: Option<Stake>,
    /// The values of `state` that remove or stop the object.
    pub removing_states: &'static [&'static str],
    /// Whether a resource without `state` leaves its object as it is.
    pub needs_state: bool,
    /// What such a `state` does, such as `unmounts {name}`.
    pub removal: Option<&'static str>,
    /// What the undo of any other resource destroys or stops.
    pub undo: Option<&'static str>,
}

impl Damage {
    /// For a kind that destroys and stops nothing.
    pub const NONE: Damage = Damage {
        stake: None,
        removing_states: &["absent"],
        needs_state: false,
        removal: None,
        undo: None,
    };

    /// The declaration of the kind with this name.
    pub fn of(kind: &str) -> &'static Damage {
        super::find(kind).map_or(&Damage::NONE, |kind| &kind.conduct.damage)
    }

    /// Whether the object runs or exists with these fields. `None` if they leave that open.
    pub fn is_present(&self, fields: &Fields) -> Option<bool> {
        match str_field(fields, "state") {
            Some(state) => Some(!self.removing_states.contains(&state)),
            None if self.needs_state => None,
            None => Some(true),
        }
    }

    /// What a resource with this `state` destroys or stops.
    pub fn of_state(&self, name: &str, state: &str) -> Option<String> {
        let text = self.removal.filter(|_| self.removing_states.contains(&state))?;
        Some(text.replace("{name}", name))
    }

    /// What the undo of a resource with these fields destroys or stops.
    pub fn of_undo(&self, name: &str, fields: &Fields) -> Option<String> {
        let text = self.undo.filter(|_| self.is_present(fields) == Some(true))?;
        Some(text.replace("{name}", name))
    }
}
