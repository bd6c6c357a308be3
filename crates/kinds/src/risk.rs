//! Decides whether a change needs confirmation, from what it does.
//!
//! Whatever causes a change, it is first described as a [`Risk`], and [`needs_confirmation`] then
//! judges its [`Consequence`]. The [`Trigger`] decides only what counts as confirmed already. A
//! command asks its user, and a host that has nobody to ask holds the change.

use serde::{Deserialize, Serialize};

/// What a destructive change does. The names in JSON are those of `--json`, and of a forecast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Risk {
    /// The site says `state: stopped`, or unmounts a file system.
    #[serde(rename = "stops-service", skip_deserializing)]
    DeclaredStop,
    /// An undo stops a service, or unmounts a file system.
    StopsService,
    /// The site says `state: uninstalled`.
    #[serde(rename = "removes-package", skip_deserializing)]
    DeclaredRemoval,
    /// An undo uninstalls a package.
    RemovesPackage,
    /// The site says `state: absent` or `purge` for a path.
    Deletes,
    /// The site declares a user or an ssh key that was removed before.
    #[serde(skip_deserializing)]
    RestoresAccess,
    /// An older password, shell, group or key returns.
    #[serde(rename = "restores-access")]
    Reopens,
    /// A private file gets its wider mode back, or the ssh server starts again.
    #[serde(rename = "restores-access", skip_deserializing)]
    Exposes,
    RestoresSudoRule,
    RestoresSshSetting,
    RestoresRelease,
    /// Any other state from before quorate returns. Only a host can report this.
    RestoresOriginal,
    /// A secret gets the value that a later deploy has replaced.
    RestoresSecret,
    /// A resource loses `once`, and replaces what others have written.
    Overwrites,
    /// A rule that has a result now would select nothing.
    EmptiesRule,
    /// A rule would fall below what its `expect` demands.
    ShrinksRule,
    /// The removal of a host lets a service restart, which its present `min_up` forbids.
    RestartsService,
    RevertsCommit,
    /// A site with another name takes the place of one that has resources.
    ReplacesSite,
    /// Any undo that follows from a selector that matches no host.
    #[serde(rename = "undoes")]
    UndoesByName,
    /// One of more undos than a host runs unasked.
    UndoesMany,
    /// quorate cannot know what the command destroys.
    RunsUndocmd,
    /// Afterwards, neither root nor an administrator with sudo can log in.
    LocksOut,
}

/// The four effects that the gate knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    LosesData,
    TakesService,
    BringsBack(Returning),
    LocksOut,
}

/// What a change brings back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returning {
    /// A revoked key, account or sudo rule.
    Access,
    /// A replaced secret, or an older setting that protects less.
    Secret,
    /// Any other earlier state.
    State,
}

/// What has caused a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trigger {
    /// The site, a label or a rule has changed, or a host was removed.
    #[default]
    Site,
    /// An operator has ordered a rollback.
    Rollback,
    /// A step of a deploy has failed, and the command has rolled the deploy back.
    FailedStep,
    /// The host has lost the store, and has gone back by itself. `is_suspect` says that the
    /// resource may be the cause.
    LostStore { is_suspect: bool },
}

/// The circumstances of a change on one host.
#[derive(Clone, Copy, Debug, Default)]
pub struct Occasion {
    pub trigger: Trigger,
    /// Whether the current or the next site of the host has `confirm: true`.
    pub confirms: bool,
}

impl From<Trigger> for Occasion {
    fn from(trigger: Trigger) -> Occasion {
        Occasion { trigger, confirms: false }
    }
}

impl Risk {
    pub fn consequence(self) -> Consequence {
        match self {
            Risk::Deletes | Risk::Overwrites | Risk::RunsUndocmd => Consequence::LosesData,
            Risk::DeclaredStop
            | Risk::StopsService
            | Risk::DeclaredRemoval
            | Risk::RemovesPackage
            | Risk::EmptiesRule
            | Risk::ShrinksRule
            | Risk::RestartsService
            | Risk::UndoesByName => Consequence::TakesService,
            Risk::RestoresAccess | Risk::Reopens | Risk::RestoresSudoRule => {
                Consequence::BringsBack(Returning::Access)
            }
            Risk::RestoresSecret | Risk::RestoresSshSetting | Risk::Exposes => {
                Consequence::BringsBack(Returning::Secret)
            }
            Risk::RestoresRelease
            | Risk::RestoresOriginal
            | Risk::RevertsCommit
            | Risk::ReplacesSite
            | Risk::UndoesMany => Consequence::BringsBack(Returning::State),
            Risk::LocksOut => Consequence::LocksOut,
        }
    }

    /// Whether the site states this change, instead of only implying it.
    fn is_explicit(self) -> bool {
        matches!(
            self,
            Risk::DeclaredStop | Risk::DeclaredRemoval | Risk::Deletes | Risk::RestoresAccess
        )
    }
}

/// The one rule for confirmation.
pub fn needs_confirmation(risk: Risk, Occasion { trigger, confirms }: Occasion) -> bool {
    use Consequence::{BringsBack, LocksOut, LosesData, TakesService};
    use Trigger::{FailedStep, LostStore, Rollback, Site};

    let is_stated = risk.is_explicit() && !confirms;
    match (risk.consequence(), trigger) {
        (LocksOut, _) => true,
        (_, Site) | (LosesData | TakesService, Rollback) => !is_stated,

        // A rollback names only a deploy, and not the person whom it would let in again.
        (BringsBack(Returning::Access), _) => true,
        // The older secret may have leaked, but an automatic rollback needs it to repair the host.
        (BringsBack(Returning::Secret), _) => trigger == Rollback,
        (BringsBack(Returning::State), _) => false,

        // Only this `undocmd` may be able to reconnect the host.
        (LosesData, LostStore { is_suspect: true }) if risk == Risk::RunsUndocmd => false,
        (LosesData, FailedStep | LostStore { .. }) => !risk.is_explicit(),
        (TakesService, FailedStep) => false,
        // The store may merely be down, and the host may be unable to get the package again.
        (TakesService, LostStore { .. }) => risk == Risk::RemovesPackage,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use super::{Occasion, Risk, needs_confirmation};

    #[test]
    fn trigger_decides_only_what_counts_as_confirmed() {
        let occasions = [
            Trigger::Site.into(),
            Occasion { trigger: Trigger::Site, confirms: true },
            Trigger::Rollback.into(),
            Trigger::FailedStep.into(),
            Trigger::LostStore { is_suspect: false }.into(),
            Trigger::LostStore { is_suspect: true }.into(),
        ];
        // A question mark for each occasion on which the change needs confirmation.
        for (risk, expected) in [
            (Risk::Deletes, ".?...."),
            (Risk::DeclaredStop, ".?...."),
            (Risk::Overwrites, "??????"),
            (Risk::RunsUndocmd, "?????."),
            (Risk::StopsService, "???..."),
            (Risk::RemovesPackage, "???.??"),
            (Risk::RestoresAccess, ".?????"),
            (Risk::Reopens, "??????"),
            (Risk::RestoresSudoRule, "??????"),
            (Risk::RestoresSecret, "???..."),
            (Risk::RestoresSshSetting, "???..."),
            (Risk::Exposes, "???..."),
            (Risk::RestoresOriginal, "??...."),
            (Risk::UndoesMany, "??...."),
            (Risk::LocksOut, "??????"),
        ] {
            let mark = |occasion| if needs_confirmation(risk, occasion) { '?' } else { '.' };
            assert_eq!(String::from_iter(occasions.map(mark)), expected, "{risk:?}");
        }
    }

    #[test]
    fn forecast_of_version_0_10_keeps_its_names() {
        let names = r#"["stops-service","removes-package","restores-access","restores-sudo-rule"]"#;
        let risks: Vec<Risk> = serde_json::from_str(names).unwrap();
        let expected =
            [Risk::StopsService, Risk::RemovesPackage, Risk::Reopens, Risk::RestoresSudoRule];
        assert_eq!(risks, expected);
        assert_eq!(serde_json::to_string(&risks).unwrap(), names);
    }
}
