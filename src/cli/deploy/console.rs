//! Shows the operator what the checks of a rollout have found, and asks whether to go on.

use std::collections::BTreeMap;

use super::{Approval, Output, Submit, accept, forecast, progress, show};
use crate::cli::status;
use quorate_base::colour::Palette;
use quorate_base::ident::{HostName, ResourceId, counted};
use quorate_base::stderr::tell;
use quorate_exchange::deploys::Directory;
use quorate_exchange::deploys::confirmation::PreviewRecord;
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::exports::convergence::FAILED_MAX;
use quorate_fleet::CommandError;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::driver::RolloutConsole;
use quorate_fleet::deploy::secrets::Secrets;
use quorate_fleet::deploy::{destructive_text, failed, names};
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::{Checked, returning_changes};
use quorate_fleet::rollout::{CheckPurpose, RolloutProgress};
use quorate_kinds::risk::Risk;
use quorate_protocol::status::Status;

pub(super) struct DeployConsole<'a, 'd> {
    pub(super) output: &'a Output,
    pub(super) connected: &'a Connected,
    pub(super) approval: &'a Approval,
    /// `None` for `quorate deploy rollback`.
    pub(super) deploy: Option<&'a mut NewDeploy<'d>>,
}

/// A directory to deploy, and what the operator has seen of its effects.
pub(super) struct NewDeploy<'a> {
    pub(super) directory: &'a Directory,
    pub(super) secrets: &'a Secrets,
    pub(super) submit: &'a Submit,
    /// See [`Checked::undone`].
    pub(super) undone: BTreeMap<HostName, Vec<ResourceId>>,
    pub(super) harms: DestructiveChanges,
}

impl NewDeploy<'_> {
    /// Fails if the directory has a mistake, or undoes more than the flags allow.
    pub(super) fn accept(&self, checked: &Checked, output: &Output) -> Result<(), CommandError> {
        accept(checked, self.directory, output.json)?;
        if let Some(limit) = self.submit.allow_undo.filter(|limit| checked.most_undone > *limit) {
            // A typo may be the cause.
            tell(checked.warnings.clone() + &destructive_text::warnings(&checked.harms));
            return Err(failed(format!(
                "this deploy undoes {} on a host, but --allow-undo is {limit}; read `quorate plan`",
                counted(checked.most_undone, "resource")
            )));
        }
        Ok(())
    }
}

impl DeployConsole<'_, '_> {
    /// Shows the harmful changes, and adds the consent for them to `seen`.
    async fn obtain_consent(
        &self,
        checked: &Checked,
        mut seen: PreviewRecord,
    ) -> Result<PreviewRecord, CommandError> {
        let Approval { consent, yes } = self.approval;
        let harms = &checked.harms;
        tell(destructive_text::all_lines(harms, Palette::stderr()) + &forecast::lines(checked));

        // An earlier step may have confirmed the commands, and `accept` has checked the number.
        let has_limit = self.deploy.as_ref().is_some_and(|it| it.submit.allow_undo.is_some());
        let is_settled = harms.commands.iter().all(|command| seen.allows(command))
            && harms.demanding().all(|change| has_limit && change.effect == Risk::UndoesMany);
        if !is_settled {
            consent.obtain(harms, *yes, self.output.json).await?;
        }
        seen.confirm(harms);

        // Nobody knows what the undos do on a host that has not answered.
        if consent.confirm.as_deref() == Some("all") {
            let silent = checked.undone.iter().filter(|it| checked.unanswered.contains_key(it.0));
            for (host, resources) in silent.chain(&checked.uncollected) {
                resources.iter().for_each(|id| seen.confirm_undo(host, &id.to_string()));
            }
        }
        Ok(seen)
    }
}

impl RolloutConsole for DeployConsole<'_, '_> {
    fn report(&self, progress: RolloutProgress, checked: &Checked) {
        progress::print(progress, checked, self.output);
    }

    fn report_upload(&self, bytes: usize, all: usize) {
        show::progress(bytes, all);
    }

    fn review(&self, purpose: CheckPurpose, checked: &Checked) -> Result<(), CommandError> {
        let is_rollback = matches!(purpose, CheckPurpose::Rollback | CheckPurpose::RollbackInSteps);
        if let Some(deploy) = &self.deploy
            && !is_rollback
        {
            return deploy.accept(checked, self.output);
        }

        tell(&checked.warnings);
        if !checked.mistakes.is_empty() {
            tell(format_args!("warning: the earlier deploy has errors now:\n{}", checked.report));
        }
        Ok(())
    }

    async fn confirm(
        &mut self,
        known: &Known,
        checked: &Checked,
        seen: PreviewRecord,
    ) -> Result<PreviewRecord, CommandError> {
        let output = self.output;
        let Some(deploy) = &self.deploy else { return self.obtain_consent(checked, seen).await };

        let store = &*self.connected.store;
        tell(&checked.warnings);
        if !deploy.submit.again {
            tell(returning_changes(store, known, deploy.directory, &checked.hosts).await?);
        }
        tell(checked.turn_warnings(known));
        let hosts = names(&checked.hosts);
        output.progress(format_args!("checked   {}, no errors for {hosts}\n", deploy.directory));
        output.progress(show::undone(checked));

        let seen = self.obtain_consent(checked, seen).await?;
        deploy.secrets.remember_keys(known, store).await?;
        if let Some(deploy) = &mut self.deploy {
            deploy.undone = checked.all_undone();
            deploy.harms.clone_from(&checked.harms);
        }
        Ok(seen)
    }

    fn errors(&self, status: &Status) -> Vec<String> {
        status::errors(status).take(FAILED_MAX).collect()
    }
}
