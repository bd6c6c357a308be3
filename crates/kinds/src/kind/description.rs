//! The description of a kind: its fields, and the functions that build and inspect its resources.
//!
//! Each kind defines one static [`Kind`], starting from the defaults of [`Kind::new`]. Most fields
//! are documented at the method with the same name, through which other code reads them.

use std::sync::Arc;

use super::{
    Aspect, Conduct, Context, FieldDef, FieldError, KindPaths, LoadTrees, Power, Resource, Undo,
    braces,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Allowance;
use quorate_base::spec::{Export, Fields};

/// What a collect rule must list under `allow`, each with the risk for the error message.
pub(crate) type NeededAllowances = Vec<(Allowance, String)>;

/// Builds a resource, or returns every mistake in its fields. The fields must have the types that
/// the kind's field table declares. Has no side effects.
pub type Build = fn(&ResourceId, &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>>;

/// A resource kind: its field tables, and the functions that build and inspect its resources.
#[derive(Debug)]
pub struct Kind {
    pub name: &'static str,
    pub fields: &'static [FieldDef],
    pub sends: &'static [FieldDef],
    pub places: &'static [&'static str],
    /// `None` if a resource cannot choose where it writes.
    pub paths: Option<KindPaths>,
    pub inputs: fn(&Fields) -> &'static [&'static str],
    pub sealable: &'static [&'static str],
    pub conduct: Conduct,
    /// The names of this kind in Ansible, Puppet or Salt, with spaces between them.
    pub other_names: &'static str,
    /// The fields of those tools that need more than another name, each with the advice.
    pub foreign_fields: &'static [(&'static str, &'static str)],
    pub inverse: fn(&Fields) -> Option<Fields>,
    pub subject: fn(&ResourceId, &Fields) -> Option<String>,
    pub managed_object: fn(&ResourceId, &Fields) -> Option<String>,
    pub aspects: fn(&ResourceId, &Fields) -> Vec<Aspect>,
    pub flapping_cause: fn(&Fields) -> Option<&'static str>,
    pub warnings: fn(&ResourceId, &Fields) -> Vec<FieldError>,
    /// The allowances that a collect rule needs besides `power`. The first argument holds the
    /// fields that the exporting host chose, and the second holds all fields.
    pub needed_allowances: fn(&Fields, &Fields) -> NeededAllowances,
    /// Whether a change can remove the cause of other failures, as a package does that brings the
    /// owner of a file. Failed resources then run again, if their kind `checks_first`.
    pub unblocks: bool,
    /// Whether a run changes nothing if all is right, so that one more run does no harm.
    pub checks_first: bool,
    /// For a package source: whether it has yet to work as declared. First installations wait for
    /// that. This blocks.
    pub is_untried_source: fn(&ResourceId, &Fields, &Context) -> bool,
    /// For a kind that unpacks files: the trees of its resources that a filter chooses.
    pub unpacked_trees: LoadTrees,
    /// A warning for every export of this kind, and the advice that goes with it.
    pub export_warning: Option<(&'static str, &'static str)>,
    /// `None` if the kind leaves nothing on the host.
    pub undo: Option<&'static dyn Undo>,
    pub build: Build,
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

    /// The fields that say where a resource acts, such as `path`. These fields cannot receive their
    /// values from another resource (`recv`), because the agent needs all paths before any resource
    /// runs. The agent uses the paths to order resources, for example a directory before its files.
    pub fn places(&self) -> &'static [&'static str] {
        self.places
    }

    /// The names of the fields that hold paths of input files. A relative path in such a field is
    /// resolved against the directory of the graph file.
    pub fn inputs(&self, fields: &Fields) -> &'static [&'static str] {
        (self.inputs)(fields)
    }

    /// Fields whose values never appear in a message, status or log. These fields may be encrypted
    /// (`seal`) when the resource is exported.
    pub fn sealable(&self) -> &'static [&'static str] {
        self.sealable
    }

    /// How much harm a resource of this kind could do to a host that collects it.
    pub fn power(&self) -> Power {
        self.conduct.power
    }

    /// Returns the fields of the opposite resource, for example the same file with `state: absent`.
    /// When an export is withdrawn, the collecting host can run the opposite resource once to clean
    /// up. `None` if the kind cannot be undone.
    pub fn inverse(&self, fields: &Fields) -> Option<Fields> {
        (self.inverse)(fields)
    }

    /// Identifies what the resource manages, such as a store key or one line of a file. Returns
    /// `None` if the resource manages a whole file or directory. In that case, [`Resource::hints`]
    /// gives the path.
    ///
    /// The result is used to detect that two resources manage the same thing. This matters, for
    /// example, when the export of a collected `kv` resource is withdrawn. The collecting host is
    /// then about to remove the resource's key. If another resource still manages that key, the
    /// host must keep the key.
    pub fn subject(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        (self.subject)(id, fields)
    }

    /// Names the object that the resource writes to: a file, or a key in the store. Resources that
    /// return the same name are checked for conflicts with each other. For example, all `line`
    /// resources of one file return the path of that file.
    pub fn managed_object(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        (self.managed_object)(id, fields)
    }

    /// Returns the properties that the resource wants its file or key to have, such as the content
    /// or mode. These properties are compared to find conflicts between resources.
    pub fn aspects(&self, id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
        (self.aspects)(id, fields)
    }

    /// Returns a hint for the user when a resource has to make the same change again and again. The
    /// hint names the likely cause: another program or host undoes the change. Returns `None` if
    /// frequent changes can be normal, for example when the resource copies a file that is often
    /// updated.
    pub fn flapping_cause(&self, fields: &Fields) -> Option<&'static str> {
        (self.flapping_cause)(fields)
    }

    /// Returns a warning for each field that probably does not mean what the user expects. Each
    /// warning suggests a fix. Warnings do not prevent the resource from being built.
    pub fn warnings(&self, id: &ResourceId, fields: &Fields) -> Vec<FieldError> {
        let mut warnings = (self.warnings)(id, fields);
        braces::in_local(self, id, fields, &mut warnings);
        warnings
    }

    /// Returns the warnings about exporting a resource.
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

    /// Builds a resource, or returns every mistake in its fields. The fields must have the types
    /// that the kind's field table declares. Has no side effects.
    pub fn build(
        &self,
        id: &ResourceId,
        fields: &Fields,
    ) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
        tracing::trace!(resource = %id, "building a resource");
        (self.build)(id, fields)
    }
}
