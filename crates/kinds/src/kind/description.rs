//! The description of a kind: its fields, and the functions that build and inspect its resources.
//!
//! A *kind* is a resource type, such as `file` or `pkg`. Each kind defines one static [`Kind`],
//! starting from the defaults of [`Kind::new`]. The site is checked against this description, and
//! the compiler then calls [`Kind::build`] for each resource.
//!
//! A host can *export* a resource, which other hosts then apply if a *collect rule* selects it.
//! Several fields below limit what such a resource may do to the collecting host.

use std::sync::Arc;

use super::{
    Aspect, Conduct, Context, FieldDef, FieldError, KindPaths, LoadTrees, Power, Resource, Undo,
    braces,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Allowance;
use quorate_base::spec::{Export, Fields};

/// The allowances that a collect rule must list under `allow`. Each comes with a description of the
/// risk, which the error message shows if the rule lacks that allowance.
pub(crate) type NeededAllowances = Vec<(Allowance, String)>;

/// Builds a resource, or returns every mistake in its fields. The fields must have the types that
/// the kind's field table declares. Has no side effects.
pub type Build = fn(&ResourceId, &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>>;

/// A resource kind: its field tables, and the functions that build and inspect its resources.
#[derive(Debug)]
pub struct Kind {
    /// The name of the kind in a graph file, for instance `file`.
    pub name: &'static str,
    /// All fields that the kind accepts.
    pub fields: &'static [FieldDef],
    /// The values that a resource of this kind can send to other resources.
    pub sends: &'static [FieldDef],
    /// Builds a resource from its fields.
    pub build: Build,
    /// The safety declarations that every kind must make: how much a resource can do to its host,
    /// how a failed run is retried, which changes are destructive, and whether it works in a
    /// container.
    pub conduct: Conduct,

    // Where a resource acts.
    /// The *names of the fields* that say where a resource acts, such as `path`. They cannot
    /// receive a value from another resource (`recv`), because the agent orders resources by their
    /// paths before any of them runs.
    pub places: &'static [&'static str],
    /// Computes the *paths themselves*, such as `/etc/motd`, whereas `places` only names fields.
    /// A collect rule uses them to confine a resource to a directory. `None` if a resource cannot
    /// choose where it writes.
    pub paths: Option<KindPaths>,
    /// Returns the names of the fields that hold paths of input files, such as `source`. A relative
    /// path in such a field is resolved against the directory of the graph file.
    pub inputs: fn(&Fields) -> &'static [&'static str],

    // Conflicts between resources.
    /// Names the *whole* file or store key that a resource writes to. For example, all `line`
    /// resources of one file return the path of that file. Resources with the same managed object
    /// are checked for conflicts with each other.
    pub managed_object: fn(&ResourceId, &Fields) -> Option<String>,
    /// Names the *exact item* that a resource manages, such as one setting or one package. Two
    /// settings in one file have the same `managed_object`, but different subjects. When an export
    /// is withdrawn, the collecting host keeps the item if another resource has the same subject.
    /// Returns `None` for a whole file or directory, whose path [`Resource::hints`] gives.
    pub subject: fn(&ResourceId, &Fields) -> Option<String>,
    /// Returns the properties that a resource wants its managed object to have, such as the content
    /// or mode. The check for conflicts compares these.
    pub aspects: fn(&ResourceId, &Fields) -> Vec<Aspect>,

    // Exports.
    /// The fields whose values never appear in a message, status or log. They may be encrypted
    /// (`seal`) when the resource is exported.
    pub sealable: &'static [&'static str],
    /// Returns the allowances that a collect rule needs besides `allow: [power]`. The first
    /// argument holds the fields that the exporting host chose, and the second holds all fields.
    pub needed_allowances: fn(&Fields, &Fields) -> NeededAllowances,
    /// Returns the fields of the opposite resource, such as the same file with `state: absent`, if
    /// there is one. When an export is withdrawn, the collecting host can run it once to clean up.
    pub inverse: fn(&Fields) -> Option<Fields>,

    // Runs and their undo.
    /// Whether a change by such a resource can fix the failures of other resources. For example, a
    /// file fails because its owner does not exist, until a package creates that user. After such a
    /// change, the agent retries each failed resource whose kind has `checks_first`.
    pub unblocks: bool,
    /// Whether a run changes nothing if the host is already correct, so that it is safe to repeat.
    pub checks_first: bool,
    /// For a package repository: returns whether it has never worked with its current fields. Until
    /// it has, new packages are not installed, because they could come from the wrong repository.
    /// Does blocking I/O.
    pub is_untried_source: fn(&ResourceId, &Fields, &Context) -> bool,
    /// For `archive`: loads from the state directory which files each resource has unpacked. The
    /// caller passes a filter that selects the resources by their ID and target directory.
    pub unpacked_trees: LoadTrees,
    /// Restores the old state after a resource has left the site. `None` if the kind leaves nothing
    /// on the host.
    pub undo: Option<&'static dyn Undo>,

    // Advice for the user.
    /// Returns a warning, with a fix, for each field that is valid but probably a mistake.
    pub warnings: fn(&ResourceId, &Fields) -> Vec<FieldError>,
    /// A warning for every export of this kind, and the advice that goes with it.
    pub export_warning: Option<(&'static str, &'static str)>,
    /// Returns the likely cause if a resource has to make the same change again and again, such as
    /// another program that writes the file. Returns `None` if frequent changes can be normal, for
    /// example when the resource copies a file that is often updated.
    pub flapping_cause: fn(&Fields) -> Option<&'static str>,
    /// The names of this kind in Ansible, Puppet or Salt, separated by spaces.
    pub other_names: &'static str,
    /// Fields of those tools that have no direct equivalent, each with advice on what to write
    /// instead. For example, Ansible's `src` becomes either `source` or `template`.
    pub foreign_fields: &'static [(&'static str, &'static str)],
}

impl Kind {
    /// Creates a kind that sends no values and has no undo.
    pub const fn new(
        name: &'static str,
        conduct: Conduct,
        fields: &'static [FieldDef],
        build: Build,
    ) -> Self {
        Kind {
            name,
            fields,
            sends: &[],
            places: &[],
            paths: None,
            inputs: |_| &[],
            sealable: &[],
            conduct,
            other_names: "",
            foreign_fields: &[],
            inverse: |_| None,
            subject: |_, _| None,
            managed_object: |_, _| None,
            aspects: |_, _| Vec::new(),
            flapping_cause: |_| None,
            warnings: |_, _| Vec::new(),
            needed_allowances: |_, _| Vec::new(),
            unblocks: false,
            checks_first: true,
            is_untried_source: |_, _, _| false,
            unpacked_trees: |_, _, _| Vec::new(),
            export_warning: None,
            undo: None,
            build,
        }
    }

    /// The name of the kind in a graph file, for instance `file`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// All fields that the kind accepts.
    pub fn fields(&self) -> &'static [FieldDef] {
        self.fields
    }

    /// The field with exactly this name.
    pub fn field(&self, name: &str) -> Option<&'static FieldDef> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// The values that a resource of this kind can send to other resources.
    pub fn sends(&self) -> &'static [FieldDef] {
        self.sends
    }

    /// The names of the fields that say where a resource acts.
    pub fn places(&self) -> &'static [&'static str] {
        self.places
    }

    /// The names of the fields that hold paths of input files.
    pub fn inputs(&self, fields: &Fields) -> &'static [&'static str] {
        (self.inputs)(fields)
    }

    /// The names of the fields whose values are secret.
    pub fn sealable(&self) -> &'static [&'static str] {
        self.sealable
    }

    /// How much harm a resource of this kind could do to a host that collects it.
    pub fn power(&self) -> Power {
        self.conduct.power
    }

    /// The fields of the opposite resource, if there is one.
    pub fn inverse(&self, fields: &Fields) -> Option<Fields> {
        (self.inverse)(fields)
    }

    /// The exact item that the resource manages, such as one setting.
    pub fn subject(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        (self.subject)(id, fields)
    }

    /// The whole file or store key that the resource writes to.
    pub fn managed_object(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        (self.managed_object)(id, fields)
    }

    /// The properties that the resource wants its managed object to have.
    pub fn aspects(&self, id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
        (self.aspects)(id, fields)
    }

    /// The likely cause if the resource has to make the same change again and again.
    pub fn flapping_cause(&self, fields: &Fields) -> Option<&'static str> {
        (self.flapping_cause)(fields)
    }

    /// Returns the kind's own warnings, and those about template braces (`{{ … }}`) in the fields.
    pub fn warnings(&self, id: &ResourceId, fields: &Fields) -> Vec<FieldError> {
        let mut warnings = (self.warnings)(id, fields);
        braces::in_local(self, id, fields, &mut warnings);
        warnings
    }

    /// Returns the warnings about exporting a resource, including those about template braces.
    pub fn export_warnings(
        &self,
        id: &ResourceId,
        fields: &Fields,
        export: &Export,
    ) -> Vec<FieldError> {
        let mut warnings = Vec::from_iter(self.warning_about_export());
        braces::in_export(self, id, fields, export, &mut warnings);
        warnings
    }

    /// The warning that every export of this kind gets.
    pub fn warning_about_export(&self) -> Option<FieldError> {
        let (message, help) = self.export_warning?;
        Some(FieldError { field: None, message: message.to_owned(), help: Some(help.to_owned()) })
    }

    /// Builds a resource, or returns every mistake in its fields. See [`Build`].
    pub fn build(
        &self,
        id: &ResourceId,
        fields: &Fields,
    ) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
        tracing::trace!(resource = %id, "building a resource");
        (self.build)(id, fields)
    }
}
