//! Carries out what an operator asks for.

use std::path::Path;
use std::sync::Arc;

use serde_json::json;

use super::Agent;
use crate::Input;
use crate::deploys::{DryRun, Prepared};
use crate::executor::RunSurroundings;
use crate::pause::Switched;
use crate::requests::operator::Control;
use crate::secret_files::{paths_with_secret, sealing_hosts};
use quorate_base::events::Action;
use quorate_base::ident::counted;
use quorate_base::store::read_only::ReadOnlyStore;
use quorate_exchange::exports::convergence::Pause;
use quorate_kinds::kind::Vertex;
use quorate_protocol::status::State;

impl Agent {
    /// Ignores errors of the replies, because the asker may have gone.
    pub(super) async fn handle_control(&mut self, control: Control) {
        match control {
            Control::OwnStatus(reply) => drop(reply.send(Box::new(self.own_status()))),
            Control::Retry(reply) => {
                let failed = counted(self.executor.engine.count(State::Failed), "failed resource");
                tracing::info!("reloading the graph file and retrying {failed} on request");
                self.reload_and_retry().await;
                drop(reply.send(Ok(json!(format!("retrying {failed}")))));
            }
            Control::RetryAll(reply) => {
                tracing::info!("checking all resources again on request");
                self.reload_and_retry().await;
                let is_check =
                    |it: &Vertex| !it.resource.acts_each_time() && !it.resource.is_border();
                let count = self.executor.running.graph.vertices.values().filter(|it| is_check(it));
                let count = counted(count.count(), "resource");
                self.executor.rerun(None, is_check).await;
                drop(reply.send(Ok(json!(format!("checking {count} again")))));
            }
            Control::Pause(mut pause, reply) => {
                // Extending a pause must not send traffic to a host under maintenance.
                if let (Some(new), Some(old)) = (&mut pause, &*self.pause.current.borrow()) {
                    new.drain |= old.drain;
                }
                drop(reply.send(self.set_pause(pause).await.map(|text| json!(text))));
            }
            Control::Drain(query, reply) => drop(reply.send(self.follow_drain(query).await)),
            Control::ServiceGaps(recheck, reply) => drop(reply.send(self.service_gaps(recheck))),
            Control::Undos(reply) => drop(reply.send(self.waiting_undos())),
            Control::Decide(decision, shown, reply) => {
                drop(reply.send(self.decide_undos(decision, &shown).await));
            }
            Control::DryRun(reply) => drop(reply.send(Box::new(self.dry_run()))),
        }
    }

    /// Begins a pause, or ends it with `None`. Returns a sentence for the operator.
    pub(super) async fn set_pause(&mut self, pause: Option<Pause>) -> Result<String, String> {
        let switched = self.pause.set(pause, &self.state_dir, &self.settings.host).await;
        let Some(Switched { action, unsaved }) = switched else {
            return Ok("not paused".to_owned());
        };
        self.pause.awaits_deploy = action == Action::Resumed && self.deploys.is_some();
        self.executor.set_paused(self.pause.forbids_changes()).await;
        self.publish_started_exports();

        let mut done = quorate_base::events::word(&action);
        let running = self.executor.engine.count(State::Running);
        if action == Action::Paused && running > 0 {
            done += &format!("; {} will still finish", counted(running, "running resource"));
        }
        match unsaved {
            Some(why) => Err(format!("{done}, but only until a restart: {why}")),
            None => Ok(done),
        }
    }

    /// Completes the end of a pause, on a host that keeps its deploy.
    pub(super) async fn resume_with_same_deploy(&mut self) {
        if std::mem::take(&mut self.pause.awaits_deploy) {
            self.executor.set_paused(false).await;
            self.publish_started_exports();
        }
    }

    /// Completes the end of a pause, on a host that has missed a deploy or a rollback.
    pub(super) async fn resume_with_deploy(&mut self, prepared: Prepared) {
        self.pause.awaits_deploy = false;
        let old = self.executor.running.graph.clone();
        let mut left = self.executor.services.held.set_paused(&self.executor.engine, false);
        self.apply_deploy(prepared).await;

        // The new graph has started the resources that it has changed.
        let new = &self.executor.running.graph;
        left.retain(|id| new.vertices.get(id).is_some_and(|it| old.vertices.get(id) == Some(it)));
        self.executor.run_again(left).await;
        self.publish_started_exports();
    }

    fn dry_run(&self) -> DryRun {
        let store = ReadOnlyStore::new(self.store.clone(), "this is a dry run".to_owned());
        let unsettled = self.executor.engine.vertices().filter(|it| it.state != State::Ok);
        let running = &self.executor.running.graph;
        let sealing = sealing_hosts(&self.exchange.tasks.exports.borrow().exports);
        let holders = self.desired.source().secret_holders();
        DryRun {
            reader: self.deploys.as_ref().map(|deploys| deploys.reader.clone()),
            own_site: match &self.settings.input {
                Input::Yaml(file) => file.parent().map(Path::to_owned),
                _ => None,
            },
            with_secret: paths_with_secret(running, holders, &sealing),
            me: self.desired.inputs().me.clone(),
            puppet: self.settings.puppet.clone(),
            ledger: self.executor.safeguards.ledger.clone(),
            history: self.desired.source().history.clone(),
            outputs: self.desired.inputs().outputs.clone(),
            private_outputs: self.desired.inputs().private_outputs.clone(),
            facts: self.facts.borrow().clone(),
            answers: self.live.answers(),
            site: self.desired.inputs().operator_settings.clone(),
            running: self.executor.running.graph.clone(),
            unsettled: unsettled.map(|it| it.id.resource.clone()).collect(),
            around: RunSurroundings {
                store: Arc::new(store),
                labels: Some(Arc::new(self.desired.inputs().me.labels.clone())),
                ..self.executor.surroundings.clone()
            },
        }
    }
}
