//! Decides what the rules do about exports that they need, but cannot have yet. A rule with
//! `gather` leaves its resource as it is, because the result would lack an entry.
//!
//! A rule waits only for an export that is already unusable when the agent first reads the store.
//! If it also waited for later ones, any host could freeze the lists of all others.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::messages::{Message, accept_command};
use super::outcome::subject;
use super::{AwaitedExport, Context, EarlierVersion, Rule};
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::records::record::shown;
use crate::exports::{Content, Export, ReasonCode, sealing};
use quorate_template::matching::is_among;

/// The effect of all awaited exports on the rules.
#[derive(Default)]
pub(super) struct WaitingRules {
    /// The rules with `gather` that must leave their resource as it is.
    pub(super) blocked: BTreeSet<Arc<str>>,
    /// The rules that select an export whose last usable version is lost.
    pub(super) with_lost_export: BTreeSet<Arc<str>>,
    /// The rules that use the last usable version of an export.
    pub(super) with_outdated_export: BTreeSet<Arc<str>>,
    /// The blocked rules that wait for something that this host is working on.
    pub(super) loading: BTreeSet<Arc<str>>,
}

impl WaitingRules {
    /// `released` has the rules that an operator has told to go on without their lost exports.
    pub(super) fn find(
        context: &Context<'_>,
        released: &BTreeSet<Arc<str>>,
        messages: &mut Vec<Message>,
    ) -> Self {
        let mut waits = WaitingRules::default();
        for AwaitedExport { export, earlier } in context.awaited {
            if !is_admitted(context, export) {
                continue;
            }
            // The fields of an own export may still be placeholders.
            let is_own = matches!(earlier, EarlierVersion::Unpublished(_));
            for rule in context.selecting(export, !is_own) {
                match earlier {
                    EarlierVersion::InUse => {
                        waits.with_outdated_export.insert(rule.name());
                        messages.push(outdated(context, export));
                    }
                    EarlierVersion::Unpublished(before) if before.contains(&rule.name()) => {}
                    EarlierVersion::Unpublished(_) => waits.postpone(rule),
                    // The download begins when the follower learns about the rule.
                    EarlierVersion::Lost if matches!(export.content, Content::Unknown(_)) => {
                        waits.postpone(rule);
                    }
                    EarlierVersion::Lost => {
                        waits.with_lost_export.insert(rule.name());
                        if !released.contains(&rule.name()) {
                            waits.block(rule);
                            messages.push(lost(context, rule, export));
                        }
                    }
                }
            }
        }
        waits
    }

    fn postpone(&mut self, rule: &Rule) {
        if self.block(rule) {
            self.loading.insert(rule.name());
        }
    }

    /// Returns false for a rule without `gather`, whose other exports need not wait.
    fn block(&mut self, rule: &Rule) -> bool {
        let gathers = matches!(rule, Rule::Full(rule) if rule.gather.is_some());
        if gathers {
            self.blocked.insert(rule.name());
        }
        gathers
    }
}

/// Whether the export is for this host, and neither its host nor the policy excludes it.
pub(super) fn is_admitted(context: &Context<'_>, export: &Export) -> bool {
    let address = &export.address;
    let Ok(policy) = &*context.rules.policy else { return false };
    let ruling = policy.ruling(address, context.labels_of(&address.from));
    is_among(&export.to, &context.me.host, &context.me.labels)
        && !context.settings.is_decommissioned(&address.from)
        && !matches!(ruling, Ruling::Denied(_))
}

/// Why this host cannot read an export.
fn cause(context: &Context<'_>, export: &Export) -> (ReasonCode, String) {
    let unreadable = match &export.content {
        Content::Fields(_) => None,
        Content::Sealed(sealed) => sealing::open(export, sealed, context.me).err(),
        Content::Unknown(why) => Some((ReasonCode::Xc12, shown(why))),
        Content::Broken(why) => Some((ReasonCode::Xc07, why.clone())),
    };
    unreadable.unwrap_or((ReasonCode::Xc12, "it has not been read yet".to_owned()))
}

fn outdated(context: &Context<'_>, export: &Export) -> Message {
    let (code, why) = cause(context, export);
    let name = subject(&export.address.id());
    let host = &export.address.from;
    Message::new(code, &format!("{name} from {host} keeps its last usable version: {why}"))
}

fn lost(context: &Context<'_>, rule: &Rule, export: &Export) -> Message {
    let (code, _) = cause(context, export);
    let name = subject(&export.address.id());
    let host = &export.address.from;
    let left = match rule {
        Rule::Full(rule) => rule.declared.gather.as_ref().map(|gather| subject(&gather.id)),
        Rule::Mgmt(_) => None,
    };
    let text = format!(
        "{} stays as it is, because this host has no usable version of {name} from {host}. Wait \
         until {host} publishes it again, or go on without it: {}",
        left.as_deref().unwrap_or(&name),
        accept_command(&rule.name()),
    );
    Message::failure(code, &text)
}
