//! Decides whether this agent may publish under the name of its host. If two agents published under
//! one name, they would overwrite each other's exports forever. So a new agent waits while another
//! agent uses the name. The new agent does not wait if the cluster has reassigned the name to it.

use super::plan::StoredExports;
use crate::exports::records::host::Session;
use crate::exports::roster::Present;
use quorate_base::store::LeaseId;

/// Identifies an agent that wants to publish exports under its host's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentInstance {
    /// A random UUID that is saved in the agent's state directory, and so survives restarts.
    pub instance: String,
    /// A random UUID that the agent generates each time it starts.
    pub run: String,
    /// The revision at which the cluster reserved the host name for this agent. `None` if the name
    /// is not reserved for this agent.
    pub named_at: Option<i64>,
}

impl AgentInstance {
    /// Returns a [`Session`] for this agent with the given session ID.
    pub fn session(&self, session: &str) -> Session {
        Session {
            instance: self.instance.clone(),
            run: self.run.clone(),
            session: session.to_owned(),
            at: None,
        }
    }
}

/// Another agent that uses this host's name and owns the host's presence record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rival {
    /// An agent that uses the same host name, but has a different state directory.
    Instance(String),
    /// Another process with a copy of this agent's state directory.
    Copy,
    /// An agent that writes the presence record in an unknown format.
    Unknown,
}

/// Says who owns this host's presence record. A presence record is a key in the store that marks a
/// host as online.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PresenceState {
    /// This agent wrote the presence record, either in this process or before a restart. The agent
    /// keeps the session ID from the record. A new ID would end the old session, and all exports
    /// with the lifetime `session` would expire.
    Ours {
        /// The lease to keep alive.
        lease: LeaseId,
        /// The session ID in the presence record. The agent continues to use this ID.
        session: String,
        /// The revision of the presence record.
        revision: i64,
    },
    /// The presence record belongs to the previous owner of the host name. The cluster has since
    /// reassigned the name to this agent. This happens when a host is reinstalled, or when a
    /// snapshot is restored on a new machine.
    Inherited {
        /// The session ID of the previous owner of the host name. This agent keeps using that ID.
        /// With a new ID, the old exports could expire before this agent has replaced them.
        session: String,
        /// The revision of the presence record.
        revision: i64,
    },
    /// This agent may write the record, because the record is missing or has no lease. A record
    /// without a lease does not prove that an agent is alive.
    Free {
        /// The revision of the existing presence record, which this agent will overwrite. `None` if
        /// the record is missing.
        replaces: Option<i64>,
    },
    /// Another agent owns the record. This agent publishes nothing until the other agent has
    /// stopped.
    Taken {
        /// The agent that owns the presence record.
        by: Rival,
    },
}

/// Finds out who owns the host's presence record.
///
/// A second agent may use a copy of this agent's state directory. Both agents then have the same
/// identity. The parameter `written` helps to detect this case. It is the revision at which this
/// process last published exports. Any other process that has published after that revision must be
/// using a copy of the state directory. Before this process has published anything, `written` is 0
/// and this check is skipped.
pub fn presence_state(
    me: &AgentInstance,
    present: Option<&Present>,
    own: &StoredExports,
    written: i64,
) -> PresenceState {
    let Some(present) = present else { return PresenceState::Free { replaces: None } };
    let Some(lease) = present.lease else {
        // Without a lease, the record never expires, so it does not prove that an agent is alive.
        return PresenceState::Free { replaces: Some(present.revision) };
    };
    match &present.presence {
        None => PresenceState::Taken { by: Rival::Unknown },
        Some(other) if other.instance != me.instance => match me.named_at {
            Some(at) if present.revision < at => PresenceState::Inherited {
                session: other.session.clone(),
                revision: present.revision,
            },
            _ => PresenceState::Taken { by: Rival::Instance(other.instance.clone()) },
        },
        Some(_) if is_copied(me, own, written) => PresenceState::Taken { by: Rival::Copy },
        Some(ours) => {
            PresenceState::Ours { lease, session: ours.session.clone(), revision: present.revision }
        }
    }
}

/// Detects a second agent that uses a copy of this agent's state directory. Returns true if the
/// second agent has published exports since this process last did. In that case, this process stops
/// publishing. If both agents continued, they would overwrite each other's exports forever.
fn is_copied(me: &AgentInstance, own: &StoredExports, written: i64) -> bool {
    let other = own.publisher.as_ref().is_some_and(|publisher| publisher.run != me.run);
    written > 0 && other && own.revision > Some(written)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exports::records::host::{Presence, Publisher};

    fn me() -> AgentInstance {
        AgentInstance { instance: "me".to_owned(), run: "r".to_owned(), named_at: None }
    }

    #[test]
    fn presence_is_continued_only_by_its_own_instance() {
        let lease = Some(LeaseId(5));
        let of = |instance| Some(Presence::new(instance, "s"));
        let ours = PresenceState::Ours { lease: LeaseId(5), session: "s".to_owned(), revision: 7 };
        let taken = |by| PresenceState::Taken { by };
        let free = |replaces| PresenceState::Free { replaces };
        let cases = [
            (None, free(None)),
            (Some((of("me"), lease)), ours),
            (Some((of("me"), None)), free(Some(7))),
            (Some((of("other"), None)), free(Some(7))),
            (Some((of("other"), lease)), taken(Rival::Instance("other".to_owned()))),
            (Some((None, lease)), taken(Rival::Unknown)),
        ];
        for (given, wanted) in cases {
            let present = given.map(|(presence, lease)| Present { presence, revision: 7, lease });
            let found = presence_state(&me(), present.as_ref(), &StoredExports::default(), 0);
            assert_eq!(found, wanted, "{present:?}");
        }
    }

    #[test]
    fn presence_passes_only_to_a_newer_name_claim() {
        let presence = Some(Presence::new("other", "s"));
        let present = Present { presence, revision: 7, lease: Some(LeaseId(5)) };
        let found = |at| {
            let me = AgentInstance { named_at: Some(at), ..me() };
            presence_state(&me, Some(&present), &StoredExports::default(), 0)
        };
        assert_eq!(found(8), PresenceState::Inherited { session: "s".to_owned(), revision: 7 });
        assert_eq!(found(6), PresenceState::Taken { by: Rival::Instance("other".to_owned()) });
    }

    #[test]
    fn later_copy_of_state_directory_keeps_presence() {
        let present = Present {
            presence: Some(Presence::new("me", "s")),
            revision: 7,
            lease: Some(LeaseId(5)),
        };
        let cases = [
            ("r", 9, 9, false, "our own write"),
            ("other", 9, 0, false, "an earlier process wrote it; we have not written yet"),
            ("other", 8, 9, false, "we wrote after it"),
            ("other", 9, 8, true, "it wrote after us"),
            ("r", 9, 8, false, "our own write whose answer was lost"),
        ];
        for (run, revision, written, copied, why) in cases {
            let session = Session { run: run.to_owned(), ..me().session("s") };
            let publisher = Some(Publisher::new(&session, 1));
            let own =
                StoredExports { revision: Some(revision), publisher, ..StoredExports::default() };
            let found = presence_state(&me(), Some(&present), &own, written);
            assert_eq!(found == PresenceState::Taken { by: Rival::Copy }, copied, "{why}");
        }
    }
}
