//! Carries out what an operator asks for.

use std::sync::Arc;

use serde_json::json;

use super::Agent;
use crate::agent::deploys::DryRun;
use crate::agent::executor::RunSurroundings;
use crate::agent::pause::Switched;
use crate::agent::requests::operator::Control;
use quorate_base::events::Action;
use quorate_base::ident::counted;
use quorate_base::store::read_only::ReadOnlyStore;
use quorate_exchange::exchange::convergence::Pause;
use quorate_resources::engine::State;

impl Agent {
    /// Ignores errors of the replies, because the asker may have gone.
    pub(super) async fn take_control(&mut self, control: Control) {
        match control {
            Control::OwnStatus(reply) => drop(reply.send(Box::new(self.own_status()))),
            Control::Retry(reply) => {
                let failed = counted(self.executor.engine.count(State::Failed), "failed resource");
                tracing::info!("reloading the graph file and retrying {failed} on request");
                self.retry().await;
                drop(reply.send(Ok(json!(format!("retrying {failed}")))));
            }
            Control::Pause(pause, reply) => {
                drop(reply.send(self.set_pause(pause).await.map(|text| json!(text))));
            }
            Control::Undos(reply) => drop(reply.send(self.waiting_undos())),
            Control::Decide(decision, entries, reply) => {
                drop(reply.send(self.decide_undos(decision, &entries).await));
            }
            Control::DryRun(reply) => drop(reply.send(self.dry_run())),
        }
    }

    /// Begins a pause, or ends it with `None`. Returns a sentence for the operator.
    pub(super) async fn set_pause(&mut self, pause: Option<Pause>) -> Result<String, String> {
        let switched = self.pause.set(pause, &self.state_dir, &self.settings.host).await;
        let Some(Switched { action, unsaved }) = switched else {
            return Ok("not paused".to_owned());
        };
        self.executor.set_paused(self.pause.ends.is_some()).await;
        self.publish_turns();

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

    /// Returns `None` if the host runs its own graph file. Deployers have no rights there.
    pub(super) fn dry_run(&self) -> Option<DryRun> {
        let store = ReadOnlyStore::new(self.store.clone(), "this is a dry run".to_owned());
        let unsettled = self.executor.engine.vertices().filter(|it| it.state != State::Ok);
        Some(DryRun {
            reader: self.deploys.as_ref()?.reader.clone(),
            me: self.exchange.me.clone(),
            puppet: self.settings.puppet.clone(),
            ledger: self.executor.safeguards.ledger.clone(),
            facts: self.facts.borrow().clone(),
            answers: self.live.answers(),
            site: self.exchange.site.clone(),
            running: self.executor.running.graph.clone(),
            unsettled: unsettled.map(|it| it.id.resource.clone()).collect(),
            around: RunSurroundings {
                store: Arc::new(store),
                labels: Some(Arc::new(self.exchange.me.labels.clone())),
                ..self.executor.surroundings.clone()
            },
        })
    }
}
