//! Shows the operator what the checks of a rollout have found, and asks whether to go on.

use std::collections::BTreeMap;

use super::consent::{self, Consent};
use super::{Output, Submit, accept, advice, progress, show};
use crate::cli::request::CommandError;
use crate::cli::status;
use crate::fleet::connection::Connected;
use crate::fleet::deploy::check::{Checked, returning_changes};
use crate::fleet::deploy::driver::RolloutConsole;
use crate::fleet::deploy::secrets::Secrets;
use crate::fleet::deploy::{failed, names};
use crate::fleet::known::Known;
use crate::protocol::status::Status;
use crate::stderr::tell;
use quorate_base::ident::{HostName, ResourceId, counted};
use quorate_exchange::deploy::Directory;
use quorate_exchange::deploy::consent::ShownCommands;
use quorate_exchange::deploy::harm::Harms;
use quorate_exchange::deploy::rollout::{CheckPurpose, RolloutProgress};
use quorate_exchange::exchange::convergence::FAILED_MAX;
use quorate_resources::undo;

pub(super) struct DeployConsole<'a, 'd> {
    pub(super) output: &'a Output,
    pub(super) connected: &'a Connected,
    pub(super) consent: &'a Consent,
    /// `None` for `quorate deploy rollback`.
    pub(super) deploy: Option<&'a mut NewDeploy<'d>>,
    /// Whether a rollback has `--from`.
    pub(super) names_its_deploy: bool,
}

/// A directory to deploy, and what the operator has seen of its effects.
pub(super) struct NewDeploy<'a> {
    pub(super) directory: &'a Directory,
    pub(super) secrets: &'a Secrets,
    pub(super) submit: &'a Submit,
    /// See [`Checked::undone`].
    pub(super) undone: BTreeMap<HostName, Vec<ResourceId>>,
    pub(super) harms: Harms,
}

impl NewDeploy<'_> {
    /// Fails if the directory has a mistake, or undoes more than the flags allow.
    pub(super) fn accept(&self, checked: &Checked, output: &Output) -> Result<(), CommandError> {
        accept(checked, self.directory, output.json)?;
        let limit = self.submit.allow_undo.unwrap_or(undo::LIMIT);
        if let Some((count, host)) = &checked.most_undone
            && *count > limit
        {
            // A typo may be the cause.
            tell(checked.warnings.clone() + &consent::warnings(&checked.harms));
            return Err(failed(format!(
                "this deploy undoes {} on {host}, and the limit is {limit}; read `quorate plan`, \
                 then pass --allow-undo {count}",
                counted(*count, "resource")
            )));
        }
        Ok(())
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
        seen: ShownCommands,
    ) -> Result<ShownCommands, CommandError> {
        let output = self.output;
        let Some(deploy) = &mut self.deploy else {
            // A code always stands for all harms, as the plan has printed it.
            let others = advice::beside_the_commit(&checked.harms);
            let is_meant = self.names_its_deploy && !self.consent.has_code();
            let harms = if is_meant && !others.need_consent() { &others } else { &checked.harms };
            return self.consent.obtain(checked, harms, seen, output).await;
        };

        let store = &*self.connected.store;
        tell(&checked.warnings);
        if !deploy.submit.again {
            tell(returning_changes(store, known, deploy.directory, &checked.hosts).await?);
        }
        tell(checked.turn_warnings(known));
        let hosts = names(&checked.hosts);
        output.progress(format_args!("checked   {}, no errors for {hosts}\n", deploy.directory));
        output.progress(show::undone(checked));

        let seen = self.consent.obtain(checked, &checked.harms, seen, output).await?;
        deploy.undone.clone_from(&checked.undone);
        deploy.harms.clone_from(&checked.harms);
        deploy.secrets.remember_keys(known, store).await?;
        Ok(seen)
    }

    fn errors(&self, status: &Status) -> Vec<String> {
        status::errors(status).take(FAILED_MAX).collect()
    }
}
