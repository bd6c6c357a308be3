//! What a host tells the operator's commands: its deploy, its convergence and its acknowledgements.

use std::collections::BTreeSet;

use quorate_exchange::exports::acks::Requests;
use quorate_exchange::exports::convergence::{Ack, ConvergenceRecord};
use quorate_protocol::status::{DeployStatus, RejectedDeploy};
use tokio::sync::watch;

use super::host::{Host, Timer};

#[derive(Default)]
pub(crate) struct Reports {
    /// The host's publisher writes this record.
    pub(crate) record: watch::Sender<Option<ConvergenceRecord>>,
    pub(crate) topics: BTreeSet<String>,
    pub(crate) requests: Requests,
    /// The deploy that the agent has got last, unless that is only a substitute.
    pub(crate) offered: Option<u64>,
    pub(crate) rejected: Option<RejectedDeploy>,
    /// The newest rollback that the agent has processed.
    pub(crate) rolled_back: Option<u64>,
}

impl Host<'_> {
    pub(crate) fn report(&mut self) {
        let edition = self.machine.history.last_edition;
        self.world.deployer.tried.insert((self.machine.name.clone(), edition));

        let desired = &self.process.desired;
        let reports = &self.process.reports;
        // A restarted agent leaves its old report in the store until it knows what to run.
        if desired.is_undecided() && reports.rejected.is_none() {
            return;
        }

        let converged = self.reports_convergence();
        let failures = if converged { self.process.runs.engine.bad() } else { 0 };
        let mut record = match desired.report().digest.as_str() {
            "" => ConvergenceRecord::without_digest(0, converged),
            digest => ConvergenceRecord::new(0, digest, converged),
        };
        record.collects = reports.topics.clone();
        for (request, _) in reports.requests.up_to(i64::MAX) {
            record.acks.push(Ack { request, done: converged, failures, ..Ack::default() });
        }

        let running = desired.source().deploy.as_ref();
        let record = Some(record.with_deploy(DeployStatus {
            follows: self.machine.file.is_none(),
            id: running.map(|deploy| deploy.id),
            sha256: running.map(|deploy| deploy.sha256.clone()),
            rolled_back: reports.rolled_back,
            rejected: reports.rejected.clone(),
            failures,
            ..DeployStatus::default()
        }));
        if *reports.record.borrow() != record {
            reports.record.send_replace(record);
            self.soon(Timer::NewOwnRecords);
        }
    }
}
