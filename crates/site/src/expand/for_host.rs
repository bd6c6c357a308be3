//! Expands a compiled site for one host. This is the step after [`Source::read`].
//!
//! [`super::walk`] evaluates the declarations that apply to the host. If the site's `assert` items
//! hold, [`super::assemble`] joins the results into the *program* that the engine applies. Last
//! come the warnings about the host as a whole. The [`Memo`] caches results between two calls.
//!
//! An agent expands the site with the real secrets and outputs of its host. A *preview*, as in
//! `quorate plan`, has only placeholders such as `<secret NAME>`. A role may be written in *mcl*,
//! the language of mgmt, and can then query the running host, for example for a file's content.

use std::collections::{BTreeMap, BTreeSet};

use super::expanded::ItemResult;
use super::form::hash;
use super::links::rule_id;
use super::memo::Memo;
use super::placed::{Placed, Walk};
use super::role::SITE_ROLE;
use super::{Expansion, Host, Secret, SecretHolders, Source, assertions};
use quorate_base::diag::{self, Diagnostic};
use quorate_base::ident::ResourceId;
use quorate_base::secrets::age::SecretFlaw;

impl Source {
    /// Expands the site for one host.
    pub fn for_host(&self, host: Host<'_>, memo: &mut Memo) -> Expansion {
        let mut expansion = self.expand_once(host, memo);
        memo.drop_results_of_previous_site();

        if !host.is_preview() {
            // The new result of an mcl role can break the whole program, as with a cycle. The host
            // then treats that role as failed, so that it falls back on its last good result.
            while expansion.program.is_none() && memo.mcl.reject_new_results(&expansion.findings) {
                expansion = self.expand_once(host, memo);
            }

            // The results that are part of a valid program become the last good ones.
            let has_program = expansion.program.is_some();
            memo.mcl.finish_expansion(has_program);
        }
        expansion
    }

    /// Makes one attempt to build the program of a host.
    fn expand_once(&self, host: Host<'_>, memo: &mut Memo) -> Expansion {
        let walk = match self.walk(host, memo) {
            Ok(walk) => walk,
            Err(error) => return Expansion { findings: vec![error], ..Expansion::default() },
        };
        // The caller can read the host's roles and groups from the memo, even after a failure.
        memo.roles = walk.top_level_roles();
        memo.groups = walk.values.groups.iter().map(|group| (*group).to_owned()).collect();

        let failed_assertions = assertions::failures(&walk);
        if !failed_assertions.is_empty() {
            return Expansion { findings: failed_assertions, ..Expansion::default() };
        }

        let mut expansion = memo.assemble(&walk, host);

        // After an error, or while an mcl role waits for the answer to a query, resources may be
        // missing. A secret could then only seem to be unused.
        let awaits_answers = !host.is_preview() && !memo.mcl.awaited().is_empty();
        if !awaits_answers && !expansion.findings.iter().any(Diagnostic::is_error) {
            expansion.findings.extend(host_warnings(&walk));
            expansion.findings.extend(self.check_secret_contents(&walk, host));
        }
        expansion.findings.extend_from_slice(&walk.work.warnings);
        self.drop_repeated_warnings(&mut expansion.findings);
        diag::sort(&mut expansion.findings);

        add_secret_holders(&walk, &mut expansion.secret_holders);
        expansion
    }

    /// Reports the secrets of this host that are empty, or whose final line break splits a line.
    fn check_secret_contents(&self, walk: &Walk<'_>, host: Host<'_>) -> Vec<Diagnostic> {
        let received = walk.values.secrets();
        let flaw_of = |secret: &Secret| match host.private {
            _ if !received.contains(&secret) => None,
            Some(host_only) => {
                let decrypted = host_only.secrets.get(&secret.path)?.as_ref().ok()?;
                SecretFlaw::of(decrypted)
            }
            // A preview cannot decrypt the secret.
            None => SecretFlaw::of_encrypted(&secret.encrypted),
        };
        self.secret_mistakes(&flaw_of)
    }

    /// Drops duplicate warnings, and those that [`Source::read`] has already reported.
    fn drop_repeated_warnings(&self, findings: &mut Vec<Diagnostic>) {
        let key = |finding: &Diagnostic| (finding.span.start, finding.message.clone());
        let mut seen: BTreeSet<_> = self.warnings.iter().map(key).collect();
        findings.retain(|finding| finding.is_error() || seen.insert(key(finding)));
    }

    /// Returns a *signature* for each resource of a host: a hash of its declaration, the branches
    /// that its templates took, and the overrides of its variables. Hosts with the same signature
    /// try the same change, even if their names and addresses make the fields differ.
    pub fn signatures(&self, host: Host<'_>, memo: &mut Memo) -> BTreeMap<ResourceId, u64> {
        let Ok(walk) = self.walk(host, memo) else { return BTreeMap::new() };
        let mut signatures = BTreeMap::new();
        for Placed { declaration, frame, expanded, .. } in &walk.placed {
            let reads = declaration.inputs().iter().filter(|read| read.root == "vars");
            let variables = reads.flat_map(|read| &read.keys);
            let overrides = variables.filter_map(|name| walk.values.changes.get(name.as_str()));
            // A declaration or an override is identified by its position in the site's files.
            let override_positions: Vec<usize> =
                overrides.flatten().map(|applied| applied.change.span.start).collect();
            let signature =
                hash(&(declaration.span.start, expanded.branch_hash, override_positions));

            signatures.extend(expanded.items.iter().filter_map(|item| match &item.result {
                // A whole mcl program is one declaration, so the place of the resource counts too.
                ItemResult::Resource(spec) if declaration.is_mcl() => {
                    Some((spec.id.clone(), hash(&(signature, spec.span.start))))
                }
                ItemResult::Resource(spec) => {
                    Some((walk.qualified_id(*frame, &spec.id), signature))
                }
                // A rule with `gather` combines the exports that it collects into one resource.
                ItemResult::Rule(rule) => Some((rule.gather.as_ref()?.id.clone(), signature)),
                _ => None,
            }));
        }
        signatures
    }
}

/// Warns about the secrets that the host does not use, and about a host without a role.
fn host_warnings(walk: &Walk<'_>) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for secret in walk.values.secrets() {
        let name = &secret.variable;
        if !walk.placed.iter().any(|placed| placed.expanded.secrets.contains(name)) {
            let message = format!("this host receives the secret {name} but does not use it");
            let help = "select fewer hosts in this override";
            warnings.push(Diagnostic::warning(secret.span, message).with_help(help));
        }
    }

    // A site that uses no roles at all needs no warning.
    let site = &walk.source.roles[SITE_ROLE];
    let first_use = site.declarations.iter().find(|declaration| declaration.role().is_some());
    let has_role = walk.placed.iter().any(|placed| !placed.inner_frames.is_empty());
    if let Some(first_use) = first_use
        && !has_role
    {
        let warning = Diagnostic::warning(first_use.span, "this host gets no role");
        warnings.push(warning.with_help("add the host to a group, or give it a label"));
    }
    warnings
}

/// Records which resources and rules contain a secret.
fn add_secret_holders(walk: &Walk<'_>, holders: &mut SecretHolders) {
    for Placed { expanded, .. } in &walk.placed {
        if expanded.secrets.is_empty() {
            continue;
        }
        // Without a list of holders, all items of the declaration count.
        let holds_secret =
            |id: &ResourceId| expanded.holders.as_ref().is_none_or(|ids| ids.contains(id));
        for item in expanded.items.iter() {
            match &item.result {
                ItemResult::Resource(spec) if holds_secret(&spec.id) => {
                    holders.resources.insert(spec.id.clone());
                }
                ItemResult::Rule(rule) => holders.has_rule |= holds_secret(&rule_id(&rule.id)),
                _ => {}
            }
        }
    }
}
