//! Finds the places at which a site must say who may read a value, because quorate cannot know.
//!
//! A command may print a password or a version, so its output needs `private`. A `group` may or may
//! not be meant to read private content, so its file needs `mode`. Only the declarations count, so
//! `quorate check` and the host find the same.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use super::OUTPUT;
use super::expanded::FieldInput;
use super::form::Consumer;
use super::placed::Walk;
use super::privacy::is_published;
use super::resource::is_hidden;
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_base::spec::HostSelector;
use quorate_engine::graph::{Program, ResourceSpec};
use quorate_kinds::builtin::value;
use quorate_kinds::kind::{self, private};

const FILE: &str = "file";

/// Where the value of a field comes from.
struct Origin<'p> {
    /// The place at which the field takes the value.
    span: Span,
    is_private: bool,
    /// An output of a command that has no `private`.
    command: Option<&'p ResourceSpec>,
}

/// What a site declares for a file.
#[derive(Clone, Copy, Default)]
struct Permissions {
    has_mode: bool,
    has_group: bool,
}

struct Search<'p> {
    program: &'p Program,
    inputs: HashMap<ResourceId, Vec<&'p FieldInput>>,
    /// The outputs and values, which pass their content on.
    senders: HashMap<&'p ResourceId, &'p ResourceSpec>,
    /// By path. Only a line or a setting needs this.
    files: OnceCell<HashMap<String, Permissions>>,
}

pub(super) fn check_who_may_read(walk: &Walk<'_>, program: &Program, sink: &mut Findings) {
    let mut inputs: HashMap<ResourceId, Vec<&FieldInput>> = HashMap::new();
    for placed in &walk.placed {
        for input in &placed.expanded.field_inputs {
            inputs.entry(walk.qualified_id(placed.frame, &input.owner)).or_default().push(input);
        }
    }
    if inputs.is_empty() && program.resources.iter().all(|spec| spec.receives.is_empty()) {
        return;
    }

    let is_sender = |spec: &&ResourceSpec| matches!(spec.id.kind(), OUTPUT | value::VALUE);
    let senders = program.resources.iter().filter(is_sender).filter(|spec| !is_hidden(spec));
    let senders = senders.map(|spec| (&spec.id, spec)).collect();
    let search = Search { program, inputs, senders, files: OnceCell::new() };

    // Programs in mcl load as they are.
    let scripts = walk.placed.iter().filter(|placed| placed.declaration.is_mcl());
    let items = scripts.flat_map(|placed| placed.expanded.items.iter());
    let of_mcl: HashSet<&ResourceId> = items.filter_map(|item| item.result.resource_id()).collect();

    for spec in &program.resources {
        let reads = !spec.receives.is_empty() || search.inputs.contains_key(&spec.id);
        if !reads {
            continue;
        }
        for mut found in search.check_file(spec).into_iter().chain(search.check_export(spec)) {
            if of_mcl.contains(&spec.id) {
                found.tolerate();
            }
            sink.add(found);
        }
    }

    for rule in program.full_rules().filter(|rule| rule.list_of.is_none()) {
        let Some(gather) = rule.gather.as_ref().filter(|it| it.id.kind() == FILE) else { continue };
        let has = |field: &str| gather.fields.contains_key(field);
        let permissions = Permissions { has_mode: has("mode"), has_group: has("group") };
        let origin =
            search.filled_origin(&gather.id, "content", Consumer::Rule(rule.gather_scope()));
        if let Some(found) = origin.and_then(|origin| judge(&gather.id, &origin, permissions)) {
            sink.add(found);
        }
    }
}

fn has_field(spec: &ResourceSpec, field: &str) -> bool {
    spec.fields.contains_key(field) || spec.receives.contains_key(field)
}

fn path_of(spec: &ResourceSpec) -> Option<String> {
    kind::find(spec.id.kind())?.managed_object(&spec.id, &spec.fields)
}

impl Permissions {
    fn add(&mut self, file: &ResourceSpec) {
        self.has_mode |= has_field(file, "mode");
        self.has_group |= has_field(file, "group");
    }
}

impl<'p> Search<'p> {
    fn check_file(&self, spec: &'p ResourceSpec) -> Option<Diagnostic> {
        let writes_file = matches!(spec.id.kind(), FILE | "line" | "setting");
        if !writes_file || is_hidden(spec) || kind::removes(&spec.fields) {
            return None;
        }
        let origin = self.origin(spec, private::content_field(spec.id.kind())?)?;
        if !origin.is_private && origin.command.is_none() {
            return None;
        }

        let mut permissions = Permissions::default();
        if spec.id.kind() == FILE {
            permissions.add(spec);
        } else if let Some(declared) = self.files().get(&path_of(spec)?) {
            permissions = *declared;
        }
        judge(&spec.id, &origin, permissions)
    }

    /// An export with `to` looks private, but every host can read it unless it is sealed.
    fn check_export(&self, spec: &'p ResourceSpec) -> Option<Diagnostic> {
        let terms = &spec.export.as_ref()?.terms;
        if terms.to == HostSelector::everybody() || terms.is_public {
            return None;
        }
        let fields = kind::find(spec.id.kind())?.fields().iter().map(|field| field.name);
        for field in fields.filter(|field| !terms.seal.contains(*field)) {
            let origin = if is_published(terms, field) {
                self.origin(spec, field)
            } else {
                self.filled_origin(&spec.id, field, Consumer::Export)
            };
            if let Some(Origin { span, command: Some(command), .. }) = origin {
                return Some(needs_private(&spec.id, span, command, "an export with `to`"));
            }
        }
        None
    }

    fn files(&self) -> &HashMap<String, Permissions> {
        self.files.get_or_init(|| {
            let mut all: HashMap<String, Permissions> = HashMap::new();
            for spec in &self.program.resources {
                if spec.id.kind() == FILE
                    && !is_hidden(spec)
                    && let Some(path) = path_of(spec)
                {
                    all.entry(path).or_default().add(spec);
                }
            }
            all
        })
    }

    fn input(&self, id: &ResourceId, field: &str, consumer: Consumer) -> Option<&'p FieldInput> {
        let mut all = self.inputs.get(id)?.iter().copied();
        all.find(|input| input.field == field && input.consumer == consumer)
    }

    /// The origin of a field that receives its value, or has a template.
    fn origin(&self, spec: &'p ResourceSpec, field: &str) -> Option<Origin<'p>> {
        match spec.receives.get(field) {
            Some(received) => Some(self.trace(received.span, vec![&received.receive.from])),
            None => self.filled_origin(&spec.id, field, Consumer::Resource),
        }
    }

    fn filled_origin(&self, id: &ResourceId, field: &str, by: Consumer) -> Option<Origin<'p>> {
        let input = self.input(id, field, by)?;
        let mut origin = self.trace(input.span, input.outputs.iter().collect());
        origin.is_private |= input.has_secret;
        Some(origin)
    }

    /// Follows these senders back to the first ones.
    fn trace(&self, span: Span, mut open: Vec<&'p ResourceId>) -> Origin<'p> {
        let mut origin = Origin { span, is_private: false, command: None };
        let mut seen = HashSet::new();
        while let Some(id) = open.pop() {
            origin.is_private |= id.kind() == "password";
            let Some(sender) = self.senders.get(id).copied().filter(|_| seen.insert(id)) else {
                continue;
            };

            if let Some(is_private) = private::declared(&sender.fields) {
                origin.is_private |= is_private;
            } else if has_field(sender, "cmd") {
                origin.command = Some(sender);
            } else if let Some(field) = private::content_field(id.kind()) {
                open.extend(sender.receives.get(field).map(|received| &received.receive.from));
                if let Some(input) = self.input(id, field, Consumer::Resource) {
                    origin.is_private |= input.has_secret;
                    open.extend(&input.outputs);
                }
            }
        }
        origin
    }
}

/// The mistake if `id` writes a value of this origin into a file with these permissions.
fn judge(id: &ResourceId, origin: &Origin<'_>, permissions: Permissions) -> Option<Diagnostic> {
    if permissions.has_mode {
        return None;
    }
    if origin.is_private && permissions.has_group {
        let message =
            format!("{id} writes a private value into a file with `group`, but no `mode`");
        let help = "give the file `mode: \"0640\"` if its group may read it, or else \"0600\"";
        return Some(Diagnostic::mistake(origin.span, message).with_help(help));
    }
    Some(needs_private(id, origin.span, origin.command?, "a file without `mode`"))
}

fn needs_private(id: &ResourceId, span: Span, command: &ResourceSpec, place: &str) -> Diagnostic {
    let output = &command.id;
    let message = format!("{id} puts {output} into {place}, but a command may print a password");
    let help = format!("give {output} `private: true`, or `private: false` if all may read it");
    Diagnostic::mistake(span, message).with_related(command.span, "declared here").with_help(help)
}
