//! Which variables a template of a plain file or of a collect rule can read.

/// The values that an expression or template may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The template can read `me` (this host) and the variables of one export, such as `name`.
    Export,
    /// The template can read only `me` (this host).
    Host,
    /// The template can read the variables `me` (this host) and `exports` (everything that a
    /// `gather` rule combines).
    Gather,
    /// Like `Gather`, and `lists` has the exports of each named list.
    Lists,
}

impl Scope {
    pub fn names(self) -> &'static [&'static str] {
        match self {
            Scope::Export => {
                &["name", "kind", "host", "channel", "labels", "host_labels", "fields", "me"]
            }
            Scope::Host => &["me"],
            Scope::Gather => &["exports", "me"],
            Scope::Lists => &["exports", "lists", "me"],
        }
    }
}
