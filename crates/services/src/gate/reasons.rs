//! Explains to an operator why an interruption waits at the gate, and why an export is not
//! published. All times count from the start of the agent.

use super::interruption::{Phase, Subject};
use super::{Gate, Offer, is_unhealthy};
use crate::view::HostSurroundings;
use quorate_base::ident::listed;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::backends::Backend;
use quorate_exchange::exports::drains::collectors::Standing;
use quorate_exchange::questions::DrainState;
use quorate_protocol::verdict::{WaitCause, WaitReason};

impl Gate {
    /// How far the subject's interruption has progressed. `None` unless it is under way.
    pub(crate) fn drain_state(&self, subject: &Subject) -> Option<DrainState> {
        let interruption = self.interruptions.get(subject)?;
        Some(match &interruption.phase {
            Phase::Locking(why) => DrainState::Locked(why.clone()),
            Phase::Draining { .. } => DrainState::Draining(self.describe_round()),
            Phase::Lingering { .. } => {
                DrainState::Draining("waiting for open requests to end".to_owned())
            }
            Phase::Cleared => match &interruption.report {
                Some(report) if report.is_complete => DrainState::Drained(report.text.clone()),
                Some(report) => DrainState::GivenUp(report.text.clone()),
                None => DrainState::Drained("no export has `while`".to_owned()),
            },
        })
    }

    fn describe_round(&self) -> String {
        let names = listed(self.round.exports.iter().map(Address::id));
        match &self.answers {
            None => format!("waiting for the store to withdraw {names}"),
            Some(answers) => {
                format!("waiting for {} to drop {names}", listed(answers.with(Standing::Busy)))
            }
        }
    }

    /// Why the subject may not interrupt its service yet.
    pub(crate) fn wait_reason(&self, subject: &Subject) -> Option<WaitReason> {
        let interruption = self.interruptions.get(subject)?;
        let why = format!("is {}", self.drain_state(subject)?.text());
        let waiting_since = interruption.first_step_at.unwrap_or_default();
        let reason = |cause, end| WaitReason::new(cause, subject, why, waiting_since, end);

        match interruption.phase {
            Phase::Locking(_) => Some(reason(WaitCause::Lock, "the lock is free")),
            Phase::Draining { since } => {
                let affected = self.affected_backends(interruption);
                let deadline = affected.map(|backend| since + backend.terms.drain_limit).max();
                let end = "the collecting hosts have answered, or its `drain` ends";
                Some(reason(WaitCause::Drain, end).ending_at(deadline))
            }
            Phase::Lingering { until } => {
                Some(reason(WaitCause::Drain, "its `linger` ends").ending_at(Some(until)))
            }
            Phase::Cleared => None,
        }
    }

    /// Says why exports are not published as the site declares them.
    pub(crate) fn export_reasons(&self, host: &dyn HostSurroundings) -> Vec<WaitReason> {
        let backends = self.backends.iter().filter(|(_, backend)| !backend.follows_role);
        backends.filter_map(|(export, backend)| self.export_reason(export, backend, host)).collect()
    }

    fn export_reason(
        &self,
        export: &Address,
        backend: &Backend,
        host: &dyn HostSurroundings,
    ) -> Option<WaitReason> {
        let check = &backend.terms.check;
        let services = listed(&backend.services);
        let withdrawn_for =
            self.interruptions.iter().find(|(_, interruption)| interruption.withdraws(backend));

        let (why, end) = match (self.offers.get(export), withdrawn_for) {
            (None | Some(Offer::Publish), _) => return None,
            (_, Some((Subject::Maintenance, _))) => {
                ("is withdrawn for maintenance".to_owned(), "the pause ends".to_owned())
            }
            (_, Some((subject, _))) => {
                (format!("is withdrawn for {subject}"), format!("{check} passes afterwards"))
            }
            _ if is_unhealthy(host, check) => {
                (format!("is withdrawn: {check} is unhealthy"), "it is healthy".to_owned())
            }
            _ if backend.content.is_some() => {
                (format!("waits for a result of {check}"), "it passes".to_owned())
            }
            (Some(Offer::Withdraw), _) => {
                (format!("waits for {services}"), "that has run".to_owned())
            }
            (Some(Offer::Keep), _) => (
                format!("stays as it is in the store, because {services} may restart"),
                "that has run".to_owned(),
            ),
        };
        let since = self.offered_since.get(export).copied().unwrap_or_default();
        Some(WaitReason::new(WaitCause::Export, export.id(), why, since, end))
    }
}
