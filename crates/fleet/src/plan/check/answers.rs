//! Asks the hosts what a change would undo, and puts their answers in the place of the guesses
//! from the site.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Checked;
use crate::ask::{Asking, NoAnswer, obstacle, plain, try_right};
use crate::known::Known;
use crate::plan::preview::{Difference, ResourceChange};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::store::{Rejection, Store, StoreError};
use quorate_exchange::deploys::{Deploys, Directory};
use quorate_exchange::questions::{PlannedChange, Query};
use quorate_kinds::ledger::Owner;
use quorate_kinds::steps::UndoForecast;

/// How long an operator waits for the dry runs. Each package that goes needs a simulation.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// The forecasts of each host, or why it has given none.
#[derive(Default)]
pub struct HostAnswers(BTreeMap<HostName, Result<Vec<UndoForecast>, String>>);

impl HostAnswers {
    /// Asks the hosts that `checked` has questions for. `new` is the directory of a deploy. Without
    /// it, the change is the rollback that leaves the deploys `after`.
    ///
    /// This never fails, because a guess is better than no rollback.
    pub async fn ask(
        store: &dyn Store,
        known: &Known,
        checked: &Checked,
        (after, new): (&Deploys, Option<&Directory>),
        limit: Duration,
    ) -> HostAnswers {
        let mut answers = BTreeMap::new();
        let mut asked = Vec::new();
        for (name, host) in known.among(&checked.questioned) {
            if let Some(why) = obstacle(&host) {
                answers.insert(name, Err(reason(why)));
            } else if host.runs() != host.has(&name, &known.deploys) {
                answers.insert(name, Err("it has not applied its last deploy yet".to_owned()));
            } else {
                asked.push(name);
            }
        }
        if asked.is_empty() {
            return HostAnswers(answers);
        }

        let change = match new {
            Some(directory) => PlannedChange::Deploy { sha256: directory.sha256().to_owned() },
            None => {
                let is_active = |id| after.get(id).is_some_and(|own| own.rolled_back.is_none());
                let ids = known.deploys.iter().map(|(id, _)| id);
                PlannedChange::Rollback { taken_back: ids.filter(|id| !is_active(*id)).collect() }
            }
        };
        let data = new.map_or(&[][..], Directory::data);
        let asking = Asking { data, shows_progress: true, ..Asking::new(store, limit) };
        let replies = match try_right(store).await {
            Err(StoreError::Refused(Rejection::PermissionDenied(_))) => {
                Err("your login may only read".to_owned())
            }
            _ => {
                let replies = asking.ask(&asked, &Query::ForecastUndos(change)).await;
                replies.map_err(|error| error.sentence)
            }
        };
        match replies {
            Ok(all) => {
                answers.extend(all.into_iter().map(|(host, own)| (host, own.map_err(reason))))
            }
            Err(why) => answers.extend(asked.into_iter().map(|host| (host, Err(why.clone())))),
        }
        HostAnswers(answers)
    }
}

fn reason(why: NoAnswer) -> String {
    match why {
        NoAnswer::Offline(_) => "it is offline".to_owned(),
        NoAnswer::Unwilling => "it takes no questions".to_owned(),
        NoAnswer::Late => "it has not answered in time".to_owned(),
        NoAnswer::Failed(text) => plain(&text),
    }
}

impl Checked {
    /// Whether the past of any host decides what the change does.
    pub fn has_questions(&self) -> bool {
        !self.questioned.is_empty()
    }

    pub fn take_answers(&mut self, answers: &HostAnswers) {
        for host in self.questioned.clone() {
            match answers.0.get(&host) {
                Some(Ok(answer)) => self.take_answer(&host, answer),
                // Nothing is undone there, so nothing is a guess.
                Some(Err(_)) if self.asked_without_undos.contains(&host) => {}
                Some(Err(why)) => drop(self.unanswered.insert(host, why.clone())),
                None => {}
            }
        }
    }

    fn take_answer(&mut self, host: &HostName, answer: &[UndoForecast]) {
        self.harms.correct(host, answer, self.occasion(host));
        self.most_undone = self.most_undone.max(answer.len());
        self.doubtful.remove(host);
        self.undone.remove(host);

        let mut forecasts = BTreeMap::new();
        for forecast in answer {
            let id = Owner::parse(&forecast.resource);
            if let Some(why) = &forecast.held {
                self.held.entry(host.clone()).or_default().insert(id.clone(), plain(why));
            } else if forecast.changes || forecast.is_uncertain {
                self.undone.entry(host.clone()).or_default().push(id.clone());
            }
            if forecast.changes {
                self.list_undo(host, &id);
            }
            forecasts.insert(id, forecast.clone());
        }
        self.forecasts.insert(host.clone(), forecasts);
    }

    /// Gives an undo its line in the plan, if the site has not told of it.
    fn list_undo(&mut self, host: &HostName, id: &ResourceId) {
        let Some(changes) = self.changes.get_mut(host) else { return };
        let start = changes.partition_point(|change| change.id < *id);
        let end = changes.partition_point(|change| change.id <= *id);
        let own = &mut changes[start..end];
        if own.iter().any(|change| matches!(change.what, Difference::Undone { .. })) {
            return;
        }
        match own.iter_mut().find(|change| matches!(change.what, Difference::Dropped)) {
            Some(change) => change.what = Difference::Undone { is_partial: false },
            None => {
                let what = Difference::Undone { is_partial: start < end };
                changes.insert(end, ResourceChange { id: id.clone(), what });
            }
        }
    }
}
