//! Turns the default of a role into a variable, where an override sets it or a variable reads it.
//!
//! The variables are compiled before the roles. So this module first looks into the roles that the
//! site uses. It reports nothing about their files, because the reader does that later.

use std::collections::{BTreeMap, BTreeSet};

use super::form::{Frame, has_templates};
use super::reader::{Reader, find};
use super::role::role_files;
use super::values::{Definition, Override, Variable, Variables};
use super::variables::NamedValue;
use crate::yaml::tree::node::{Data, Entry};
use quorate_base::diag::Diagnostic;
use quorate_template::{Dialect, Read};

/// The defaults whose names the site does not declare, each with the name of its role.
#[derive(Default)]
pub(super) struct RoleDefaults(BTreeMap<String, BTreeMap<String, NamedValue>>);

/// The names in the list `roles` of a site or a role.
fn used_roles(entries: &[Entry]) -> Vec<String> {
    let Some(Data::List(uses)) = find(entries, "roles").map(|list| &list.data) else {
        return Vec::new();
    };
    let mut names = Vec::new();
    for one in uses {
        let name = if let Data::Map(keys) = &one.data { find(keys, "role") } else { Some(one) };
        if let Some(Data::Scalar { text, .. }) = name.map(|name| &name.data) {
            names.push(text.clone());
        }
    }
    names
}

fn variable_in(read: &Read) -> Option<&String> {
    read.keys.first().filter(|_| read.root == "vars")
}

impl RoleDefaults {
    /// `declared` are the entries of `vars`.
    pub(super) fn of(reader: &mut Reader<'_>, site: &[Entry], declared: &[NamedValue]) -> Self {
        let mut defaults = RoleDefaults::default();
        let may_need = find(site, "overrides").is_some()
            || declared.iter().any(|named| has_templates(&named.entry.value));
        if reader.dialect != Dialect::Site3 || !may_need {
            return defaults;
        }
        let mut unread: BTreeSet<String> = reader.files.roles().into_iter().collect();
        let mut open = used_roles(site);
        while let Some(role) = open.pop() {
            if unread.remove(&role) {
                let frame = Frame { folder: format!("roles/{role}/"), ..Frame::default() };
                let outer = std::mem::replace(&mut reader.frame, frame);
                let (inner, _) = reader.quietly(|reader| defaults.read_role(reader, &role));
                open.extend(inner.unwrap_or_default());
                reader.frame = outer;
            }
        }
        for name in declared.iter().map(NamedValue::name).chain(["name".to_owned()]) {
            defaults.0.remove(&name);
        }
        defaults
    }

    /// Adds the defaults of a role, and returns the roles that it uses.
    fn read_role(&mut self, reader: &mut Reader<'_>, role: &str) -> Option<Vec<String>> {
        let [path, _] = role_files(role);
        reader.files.read(&path).ok()?;
        let file = reader.try_load(&path).ok()?;
        let root = reader.parse_optional(file)?;
        let Data::Map(entries) = &root.data else { return None };
        for named in reader.values_under(entries, "params").unwrap_or_default() {
            self.0.entry(named.name()).or_default().insert(role.to_owned(), named);
        }
        Some(used_roles(entries))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.0.keys().cloned()
    }

    /// Adds a variable for each default that the site sets or reads.
    pub(super) fn add_needed(
        &self,
        reader: &mut Reader<'_>,
        variables: &mut Variables,
        overrides: &[Override],
    ) {
        let changes = overrides.iter().flat_map(|from| &from.changes);
        let mut needed: Vec<String> = changes.clone().map(|change| change.name.clone()).collect();
        let mut tested = Vec::new();
        let defaults = variables.values().map(|variable| &variable.default);
        for definition in defaults.chain(changes.filter_map(|change| change.definition())) {
            for read in definition.reads() {
                match variable_in(read) {
                    // An undeclared name may be tested, so such a site has a result already.
                    Some(name) if read.is_optional => {
                        tested.push((name.clone(), definition.form.span))
                    }
                    name => needed.extend(name.cloned()),
                }
            }
        }
        while let Some(name) = needed.pop() {
            let Some(roles) = self.0.get(&name).filter(|_| !variables.contains_key(&name)) else {
                continue;
            };
            let Some(variable) = inherit(reader, &name, roles) else { continue };
            needed.extend(variable.default.reads().into_iter().filter_map(variable_in).cloned());
            variables.insert(name, variable);
        }
        for (name, span) in tested {
            if self.0.contains_key(&name) && !variables.contains_key(&name) {
                let message = format!("this test does not see the role's default of {name}");
                let help = "read the name without a test, or declare it under `vars`";
                reader.sink.add(Diagnostic::warning(span, message).with_help(help));
            }
        }
    }
}

/// Compiles the default that these roles have for a name.
fn inherit(
    reader: &mut Reader<'_>,
    name: &str,
    roles: &BTreeMap<String, NamedValue>,
) -> Option<Variable> {
    let mut compile = |named| -> Definition { reader.quietly(|it| it.definition("vars", named)).0 };
    let mut all = roles.iter();
    let (first_role, first) = all.next()?;
    let mut default = compile(first);
    for (role, other) in all {
        if default.constant.is_none() || compile(other).constant != default.constant {
            let message =
                format!("the roles {first_role} and {role} each have a default for {name}");
            let found = Diagnostic::error(other.entry.key.span, message);
            default.spoil(found.with_help("declare it under `vars`"));
        }
    }
    Some(Variable { span: first.entry.key.span, default, is_inherited: true })
}
