//! What a host says in advance about an undo or a rollback.

use serde::{Deserialize, Serialize};

use crate::kind::Vertex;
use crate::risk::Risk;
use crate::shared::access::lockout::may_open_a_way;

/// What a deploy or a rollback changes on a host before its undos.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OtherChanges {
    Nothing,
    /// Only resources that cannot give anybody a way into the host.
    Unrelated,
    MayGiveAccess,
}

impl OtherChanges {
    /// `changed` has the resources that are new, or have other fields.
    pub fn of<'g>(changed: impl Iterator<Item = &'g Vertex>) -> OtherChanges {
        let of_one = |vertex| {
            if may_open_a_way(vertex) {
                OtherChanges::MayGiveAccess
            } else {
                OtherChanges::Unrelated
            }
        };
        changed.map(of_one).max().unwrap_or(OtherChanges::Nothing)
    }
}

/// The result of a dry run for one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UndoForecast {
    /// `KIND[NAME]`.
    pub resource: String,
    /// The undo in words, such as `delete` or `keep: not empty`. `None` if the resource has no
    /// undo, and only gets its earlier fields back.
    pub plan: Option<String>,
    /// Whether the undo changes anything.
    pub changes: bool,
    /// Whether the result may still differ, because the other resources run first.
    pub is_uncertain: bool,
    /// Why the undo will wait for an operator.
    pub held: Option<String>,
    /// The `undocmd` that runs.
    pub command: Option<String>,
    /// The first paths that change.
    pub paths: Vec<String>,
    pub harms: Vec<Risk>,
    /// What those harms consist of, such as the sudo rule that returns.
    pub details: Vec<String>,
    /// The other states from before quorate that come back, such as `its old content`. They are not
    /// among the `harms`, because an older client would reject the whole answer for a new name.
    pub returns: Vec<String>,
    /// What stays although an operator would expect it to go or to return, each with the reason.
    pub warnings: Vec<String>,
}

impl UndoForecast {
    /// All that the undo would do, for the gate. A held undo does nothing.
    pub fn risks(&self) -> Vec<Risk> {
        if self.held.is_some() {
            return Vec::new();
        }
        let mut risks = self.harms.clone();
        risks.extend((!self.returns.is_empty()).then_some(Risk::RestoresOriginal));
        risks.extend(self.command.as_ref().map(|_| Risk::RunsUndocmd));
        risks
    }

    /// Removes the secrets that this process knows from all texts.
    pub fn hide_secrets(&mut self) {
        let UndoForecast { plan, command, paths, warnings, returns, details, .. } = self;
        let lists = [paths, warnings, returns, details].into_iter().flatten();
        plan.iter_mut().chain(command).chain(lists).for_each(quorate_base::secrets::hide_in);
    }
}
