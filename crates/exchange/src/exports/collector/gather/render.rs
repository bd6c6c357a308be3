//! Renders the template of a rule with `gather`, and checks the resulting resource. The exports are
//! sorted by host and name, so that every host makes the same resource.

use std::path::PathBuf;
use std::sync::Arc;

use super::named_lists::SelectedList;
use super::rejection::{Rejection, explain_render_error};
use crate::exports::collector::checks::{
    build, check_fields, consent_to_fields, needs_power, not_authenticated,
};
use crate::exports::collector::context::Context;
use crate::exports::collector::export::{Candidate, TemplateValues, opened, subject_of};
use crate::exports::collector::faulty::Failure;
use crate::exports::collector::outcome::UNKNOWN_KIND;
use crate::exports::collector::rule::{CompiledRule, FieldTemplate};
use crate::exports::{Export, HeldExport, ReasonCode};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::Allowance;
use quorate_engine::graph::Built;
use quorate_kinds::builtin::value::mark_secret;
use quorate_kinds::kind::{self, Kind, Power};
use quorate_template::matching::{Subject, Vars};

/// Everything that a rule with `gather` needs to make its resource, except for the exports.
#[derive(Clone, Copy)]
pub(super) struct Template<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) rule: &'a Arc<CompiledRule>,
    /// The name and the template of each field of the resource.
    pub(super) fields: &'a [(String, FieldTemplate)],
    pub(super) lists: &'a [SelectedList<'a>],
}

/// Why a list of exports gives no resource.
pub(super) struct GatherError {
    /// Decides which fallback can help.
    pub(super) failure: Failure,
    /// The report for the user.
    pub(super) reason: HeldExport,
}

/// The parts of a [`Candidate`] that depend on the template.
struct RenderedResource {
    fields: Fields,
    built: Built,
    target: Option<PathBuf>,
}

impl Template<'_> {
    /// Makes one resource from these exports.
    pub(super) fn make_resource(
        &self,
        exports: &[Arc<Export>],
    ) -> Result<Candidate, Box<GatherError>> {
        let mut exports: Vec<&Export> = exports.iter().map(Arc::as_ref).collect();
        exports.sort_by_key(|&Export { address, .. }| (&address.from, &address.name, address));

        let mut from: Vec<HostName> =
            exports.iter().map(|export| export.address.from.clone()).collect();
        from.dedup();
        if from.is_empty() {
            from.push(self.context.me.host.clone());
        }

        let declared = &self.rule.declared;
        let id = match &declared.gather {
            Some(gather) => gather.id.clone(),
            None => ResourceId::new("", ""),
        };
        match self.render_resource(&id, &exports) {
            Ok(RenderedResource { fields, built, target }) => Ok(Candidate {
                id,
                from,
                fields,
                meta: Arc::clone(&declared.meta),
                built,
                target,
                within: self.rule.fence.clone(),
                rule: Some(Arc::clone(self.rule)),
                revision: exports.iter().map(|export| export.revision).max().unwrap_or_default(),
            }),
            Err(rejection) => Err(Box::new(GatherError {
                failure: rejection.failure,
                reason: rejection.into_report(id, from, declared),
            })),
        }
    }

    fn render_resource(
        &self,
        id: &ResourceId,
        exports: &[&Export],
    ) -> Result<RenderedResource, Rejection> {
        let Some(kind) = kind::find(id.kind()) else {
            return Err((ReasonCode::Xc12, UNKNOWN_KIND.to_owned()).into());
        };
        self.check_permissions(kind, exports)?;

        let decrypted: Vec<Option<Fields>> =
            exports.iter().map(|export| opened(export, self.context.me).ok().flatten()).collect();
        let variables = self.variables(exports, &decrypted);

        // Other hosts can influence only the fields that are not literals.
        let mut fields = Fields::new();
        let mut templated_fields = Fields::new();
        for (name, template) in self.fields {
            let value = template.value_of(kind, name, &variables).map_err(|error| {
                let render_first = |count: usize| {
                    let variables = self.variables(&exports[..count], &decrypted[..count]);
                    template.value_of(kind, name, &variables).err()
                };
                explain_render_error(self.context, error, exports, self.lists, render_first)
            })?;
            if !template.is_literal() {
                templated_fields.insert(name.clone(), value.clone());
            }
            fields.insert(name.clone(), value);
        }

        check_fields(kind, &fields)?;
        consent_to_fields(&self.rule.declared, kind, &templated_fields, &fields)?;
        self.rule.contains(kind, id, (&Fields::new(), &fields))?;

        if self.has_decrypted_content(kind, &variables, &fields) {
            mark_secret(kind, &mut fields);
        }
        if self.rule.has_private_content {
            kind::private::mark(kind.name(), &mut fields);
        }
        let (built, target) = build(kind, id, &fields).map_err(|why| self.rule.hide(why))?;
        Ok(RenderedResource { fields, built, target })
    }

    /// A privileged kind such as `exec` needs `allow: [power]`. If such a resource uses an export
    /// from an unauthenticated host, `allow` must also list `unauthenticated`. The same
    /// requirements apply to rules without `gather`.
    fn check_permissions(
        &self,
        kind: &Kind,
        exports: &[&Export],
    ) -> Result<(), (ReasonCode, String)> {
        if kind.power() != Power::Powerful {
            return Ok(());
        }

        let allowed = &self.rule.declared.allow;
        if !allowed.contains(&Allowance::Power) {
            return Err((ReasonCode::Xc06, needs_power(kind)));
        }
        if let Some(export) = exports.iter().find(|export| !self.context.is_proved(export))
            && !allowed.contains(&Allowance::Unauthenticated)
        {
            return Err((ReasonCode::Xc06, not_authenticated(&export.address.from)));
        }
        Ok(())
    }

    /// The variables of the template. `decrypted` has an entry for each export, with all its fields
    /// if some of them were sealed. Those are used only for values that are never logged.
    fn variables<'v>(
        &'v self,
        exports: &[&'v Export],
        decrypted: &'v [Option<Fields>],
    ) -> TemplateValues<'v> {
        let plain: Vec<Subject<'v>> = exports
            .iter()
            .map(|export| subject_of(export, self.context.labels_of(&export.address.from)))
            .collect();

        let mut lists = Vec::new();
        for list in self.lists {
            let positions = (0..exports.len()).filter(|index| list.has(exports[*index]));
            lists.push((list.rule.list_name().unwrap_or_default(), positions.collect()));
        }

        let open = Vars::of_lists(&plain, lists.clone(), self.context.me);
        if decrypted.iter().all(Option::is_none) {
            return TemplateValues { open, opened: None };
        }
        let with_secrets: Vec<Subject<'v>> = plain
            .iter()
            .zip(decrypted)
            .map(|(subject, fields)| Subject {
                fields: fields.as_ref().unwrap_or(subject.fields),
                ..*subject
            })
            .collect();
        TemplateValues { open, opened: Some(Vars::of_lists(&with_secrets, lists, self.context.me)) }
    }

    /// Whether the resource has a content field, as a `file` does, and would be different without
    /// the decrypted fields of its exports.
    fn has_decrypted_content(
        &self,
        kind: &Kind,
        variables: &TemplateValues<'_>,
        fields: &Fields,
    ) -> bool {
        if kind::private::content_field(kind.name()).is_none() || variables.opened.is_none() {
            return false;
        }
        self.fields.iter().any(|(name, template)| {
            template.value(kind, name, &variables.open).ok().as_ref() != fields.get(name)
        })
    }
}
