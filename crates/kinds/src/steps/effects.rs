//! Sums up what the undos of one step have done, for the ledger, the events and a dry run.

use std::path::{Path, PathBuf};

use super::UndoForecast;
use crate::kind::{UndoEffect, Verb};
use crate::ledger::{Entry, Fate, Hold, UndoVerdict};
use crate::risk::Risk;
use quorate_base::ident::counted;

/// How many kept parts a step names. Those of an archive could displace all other events.
const NAMED_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Effects {
    pub(super) fates: Vec<(u64, Fate)>,
    verbs: Vec<Verb>,
    changed_paths: Vec<String>,
    kept: Vec<String>,
    harms: Vec<Risk>,
    details: Vec<String>,
    /// The object of the last harmful change.
    harmed: Option<String>,
    is_rollback: bool,
    /// The states from before quorate that come back.
    returns: Vec<String>,
    /// The reasons to keep that an operator must see before a deploy or a rollback.
    warnings: Vec<String>,
    /// Whether a part stays only because something needs it at the moment.
    is_needed: bool,
    pub(super) is_held: bool,
    /// The paths that may have changed.
    pub(super) paths: Vec<PathBuf>,
    /// Whether an object without a path may have changed, such as a package.
    pub(super) has_run_tools: bool,
    pub(super) error: Option<String>,
}

impl Effects {
    pub(super) fn failed(why: String) -> Effects {
        Effects { error: Some(why), ..Effects::default() }
    }

    pub(super) fn add(&mut self, entry: &Entry, effect: UndoEffect) {
        let claim = &entry.claim;
        // What is undone already may be the work of a killed agent.
        if matches!(effect, UndoEffect::Nothing | UndoEffect::Undone(_) | UndoEffect::StillOpen(_))
        {
            match claim.path() {
                Some(path) => self.paths.push(path.to_owned()),
                None => self.has_run_tools = true,
            }
        }

        self.is_rollback |= entry.is_rollback();
        let fate = match effect {
            // What stays is the rule that has just returned, and the harm says so.
            UndoEffect::StillOpen(_) if self.harmed.as_ref() == Some(&claim.object) => {
                Fate::Done { changed: false }
            }
            UndoEffect::Nothing => Fate::Done { changed: false },
            UndoEffect::Undone(verb) => {
                if !self.verbs.contains(&verb) {
                    self.verbs.push(verb);
                }
                if claim.path().is_some() && self.changed_paths.last() != Some(&claim.object) {
                    self.changed_paths.push(claim.object.clone());
                }
                Fate::Done { changed: true }
            }
            UndoEffect::Harmful(verb, harm) => {
                if !self.harms.contains(&harm) {
                    self.harms.push(harm);
                }
                self.harmed = Some(claim.object.clone());
                return self.add(entry, UndoEffect::Undone(verb));
            }
            UndoEffect::Detailed(effect, details) => {
                let room = NAMED_MAX.saturating_sub(self.details.len());
                self.details.extend(details.into_iter().take(room).map(|it| with_path(entry, it)));
                return self.add(entry, *effect);
            }
            UndoEffect::Partly(verb, kept) => {
                self.kept.extend(kept);
                return self.add(entry, UndoEffect::Undone(verb));
            }
            UndoEffect::Kept(why) => {
                let why = with_path(entry, why);
                if self.kept.last() != Some(&why) {
                    self.kept.push(why);
                }
                Fate::Done { changed: false }
            }
            UndoEffect::Needed(user) => {
                self.is_needed = true;
                return self.add(entry, UndoEffect::Kept(format!("needed by {user}")));
            }
            UndoEffect::Withheld(what) => {
                self.warn(entry, what);
                Fate::Left
            }
            UndoEffect::StillOpen(what) => {
                self.warn(entry, what);
                Fate::Done { changed: false }
            }
            UndoEffect::NoWayBack(why) => {
                self.warn(entry, format!("there is no way back: {why}"));
                Fate::Done { changed: false }
            }
            UndoEffect::Held => {
                self.is_held = true;
                Fate::Held(Hold::Lockout)
            }
        };
        self.fates.push((entry.n, fate));
    }

    pub(super) fn add_return(&mut self, entry: &Entry, what: String) {
        let what = with_path(entry, what);
        if self.returns.len() < NAMED_MAX && !self.returns.contains(&what) {
            self.returns.push(what);
        }
    }

    fn warn(&mut self, entry: &Entry, text: String) {
        let text = with_path(entry, text);
        if self.warnings.len() < NAMED_MAX {
            self.warnings.push(text.clone());
        }
        self.kept.push(text);
    }

    fn reasons_to_keep(&self) -> impl Iterator<Item = String> {
        let unnamed = self.kept.len().saturating_sub(NAMED_MAX);
        let rest = (unnamed > 0).then(|| counted(unnamed, "more path"));
        self.kept.iter().take(NAMED_MAX).cloned().chain(rest)
    }

    /// The changes in words, such as `deleted`.
    pub(super) fn done(&self) -> Option<String> {
        let words = Vec::from_iter(self.verbs.iter().map(|[_, done]| *done));
        (!words.is_empty()).then(|| words.join(", "))
    }

    pub(super) fn verdicts(&self) -> Vec<(UndoVerdict, String)> {
        let mut all = Vec::from_iter(self.done().map(|done| (UndoVerdict::Undone, done)));
        all.extend(self.reasons_to_keep().map(|why| (UndoVerdict::Kept, why)));
        all.extend(self.is_held.then(|| (UndoVerdict::Held, Hold::Lockout.to_string())));
        all
    }

    /// The result of a dry run in words, such as `delete` or `keep: not empty`.
    pub(super) fn plan(&self) -> String {
        let mut words = Vec::from_iter(self.verbs.iter().map(|[plan, _]| (*plan).to_owned()));
        words.extend(self.reasons_to_keep().map(|why| format!("keep: {why}")));
        words.extend(self.is_held.then(|| format!("hold: {}", Hold::Lockout)));
        words.extend(self.error.iter().map(|why| format!("fail: {why}")));
        if words.is_empty() { "nothing to undo".to_owned() } else { words.join(", ") }
    }

    /// The result of a dry run, for a plan. `site_changes` says that other resources change too.
    pub(super) fn forecast(mut self, resource: String, site_changes: bool) -> UndoForecast {
        let warnings = std::mem::take(&mut self.warnings);
        self.kept.retain(|why| !warnings.contains(why));
        if self.harms.is_empty() && !self.is_rollback {
            self.returns.append(&mut self.details);
        }

        UndoForecast {
            resource,
            plan: Some(self.plan()),
            changes: !self.verbs.is_empty(),
            is_uncertain: self.error.is_some() || (self.is_needed && site_changes),
            held: None,
            command: None,
            paths: self.changed_paths.into_iter().take(NAMED_MAX).collect(),
            harms: self.harms,
            details: self.details,
            returns: self.returns,
            warnings,
        }
    }
}

/// Puts the path of an entry before a text, unless its resource has that name.
fn with_path(entry: &Entry, text: String) -> String {
    let claim = &entry.claim;
    let is_named = claim.path().is_none_or(|path| path == Path::new(entry.owner.id().name()));
    if is_named { text } else { format!("{}: {text}", claim.object) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::PUT_BACK;
    use crate::ledger::{Claim, Owner, Part};

    fn entry() -> Entry {
        Entry::new("file", Claim::new("/f", Part::Existence), false.into(), Owner::default().into())
    }

    #[test]
    fn undo_that_would_lock_out_is_held_and_reported() {
        let mut all = Effects::default();
        all.add(&entry(), UndoEffect::Held);
        assert_eq!(all.fates, [(0, Fate::Held(Hold::Lockout))]);
        assert_eq!(all.verdicts(), [(UndoVerdict::Held, Hold::Lockout.to_string())]);
    }

    #[test]
    fn rule_that_returns_is_not_said_to_stay() {
        let rule = UndoEffect::Harmful(PUT_BACK, Risk::RestoresSudoRule);
        let mut all = Effects::default();
        all.add(&entry(), rule.with_details(vec!["its rule".to_owned()]));
        all.add(&entry(), UndoEffect::StillOpen("a sudo rule stays".to_owned()));

        let forecast = all.forecast(String::new(), false);
        assert_eq!(forecast.details, ["/f: its rule"]);
        assert_eq!([forecast.warnings, forecast.returns], [[""; 0]; 2]);
    }

    #[test]
    fn change_with_details_and_no_harm_is_a_return() {
        let mut all = Effects::default();
        all.add(&entry(), UndoEffect::Undone(PUT_BACK).with_details(vec!["off".to_owned()]));
        assert_eq!(all.forecast(String::new(), false).returns, ["/f: off"]);
    }

    #[test]
    fn many_kept_paths_are_counted() {
        let mut all = Effects::default();
        for number in 0..NAMED_MAX + 2 {
            let claim = Claim::new(format!("/{number}"), Part::Existence);
            all.add(&Entry { claim, ..entry() }, UndoEffect::changed_by_others());
        }
        assert_eq!(all.verdicts()[NAMED_MAX..], [(UndoVerdict::Kept, "2 more paths".to_owned())]);
    }
}
