//! Compiles `vars`, `overrides` and the `params` of a role.
//!
//! Such values often come from Ansible, with parts that only Ansible can evaluate. So in language
//! 3, an error in a value stays with that value. It counts where something reads the value.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::declaration::Declaration;
use super::differences::Difference;
use super::form::{Purpose, Usage};
use super::inherited::RoleDefaults;
use super::lint::Name;
use super::reader::{Reader, find};
use super::role::Role;
use super::secret_map::SecretContent;
use super::values::{self, Action, Change, Definition, Override, Variable, Variables};
use super::{Secret, Source};
use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Data, Entry, Key, Node};
use crate::yaml::{expect, habits};
use quorate_base::diag::{Diagnostic, Severity, Span, nearest};
use quorate_template::{Dialect, Read};

/// The keys of an override.
pub const OVERRIDE_KEYS: [&str; 5] = ["hosts", "if", "set", "add", "secrets"];

/// An entry of a map of names.
#[derive(Clone)]
pub(super) struct NamedValue {
    pub(super) entry: Entry,
    /// Whether it comes from a file that has only such entries.
    pub(super) has_own_file: bool,
    /// An error in its YAML, such as an unknown tag.
    pub(super) mistake: Option<Diagnostic>,
}

impl NamedValue {
    pub(super) fn name(&self) -> String {
        self.entry.key.text.to_string()
    }
}

fn help_for_override_key(key: &str) -> Option<String> {
    if nearest(key, OVERRIDE_KEYS).is_some() {
        return None;
    }
    let values = || "put the values under `set`, as in `set: {NAME: VALUE}`".to_owned();
    Some(habits::for_declaration_key(key).unwrap_or_else(values))
}

/// Takes the errors inside the value of an entry. `errors` has them by their position.
fn mistake_in(
    Entry { key, value }: &Entry,
    errors: &BTreeMap<usize, Diagnostic>,
    taken: &mut BTreeSet<usize>,
) -> Option<Diagnostic> {
    if errors.is_empty() {
        return None;
    }
    let mut starts = vec![key.span.start];
    let mut open = vec![value];
    while let Some(node) = open.pop() {
        starts.push(node.span.start);
        match &node.data {
            Data::Scalar { .. } => {}
            Data::List(items) => open.extend(items),
            Data::Map(entries) => {
                starts.extend(entries.iter().map(|entry| entry.key.span.start));
                open.extend(entries.iter().map(|entry| &entry.value));
            }
        }
    }
    starts.retain(|start| errors.contains_key(start));
    let first = errors.get(starts.iter().min()?).cloned();
    taken.extend(starts);
    first
}

impl Reader<'_> {
    /// Runs a task, and returns its findings instead of reporting them.
    pub(super) fn quietly<T>(&mut self, task: impl FnOnce(&mut Self) -> T) -> (T, Vec<Diagnostic>) {
        let outer = std::mem::replace(&mut self.sink, Findings::expanded());
        let result = task(self);
        (result, std::mem::replace(&mut self.sink, outer).found)
    }

    /// The entries of a map, of the YAML file that `value` names, or of a list of these. `None` if
    /// a part is unusable.
    pub(super) fn named_values(&mut self, key: &str, value: &Rc<Node>) -> Option<Vec<NamedValue>> {
        let is_path = |item: &Rc<Node>| match &item.data {
            Data::Scalar { text, .. } => text.contains(['.', '/']),
            Data::List(_) | Data::Map(_) => false,
        };
        let parts = match &value.data {
            Data::List(items) if items.iter().any(is_path) => items.as_slice(),
            _ => std::slice::from_ref(value),
        };
        let parts: Vec<_> = parts.iter().map(|part| self.values_of_part(key, part)).collect();
        Some(parts.into_iter().collect::<Option<Vec<_>>>()?.concat())
    }

    fn values_of_part(&mut self, key: &str, part: &Rc<Node>) -> Option<Vec<NamedValue>> {
        let has_own_file = matches!(part.data, Data::Scalar { .. });
        let (mut root, mut findings) = (Some(part.clone()), Vec::new());
        if has_own_file {
            let path = self.read_path(key, part)?;
            let file = self.load(&path, part.span)?;
            if self.sources.locate(file).1.starts_with("$ANSIBLE_VAULT;") {
                let message = format!("{path} is encrypted with Ansible's vault");
                let help = "decrypt it, encrypt it with age, and name it under `secrets`";
                self.sink.add(Diagnostic::error(part.span, message).with_help(help));
                return None;
            }
            (root, findings) = self.quietly(|it| it.parse_optional(file));
        }
        let (subject, shape) = (format!("`{key}`"), "of names, or the path of a YAML file");
        let entries = root.and_then(|it| expect::owned_map(it, &subject, shape, &mut self.sink));
        let errors = findings.iter().filter(|it| it.is_error() && self.dialect == Dialect::Site3);
        let errors =
            errors.map(|found| (found.span.start, found.clone())).collect::<BTreeMap<_, _>>();
        let mut taken = BTreeSet::new();
        let named = |entry| {
            let mistake = mistake_in(&entry, &errors, &mut taken);
            NamedValue { entry, has_own_file, mistake }
        };
        let all = entries.map(|entries| entries.into_iter().map(named).collect());
        for found in findings.into_iter().filter(|found| !taken.contains(&found.span.start)) {
            self.sink.add(found);
        }
        all
    }

    /// The values under `key`, which may be missing.
    pub(super) fn values_under(&mut self, entries: &[Entry], key: &str) -> Option<Vec<NamedValue>> {
        match find(entries, key) {
            Some(value) => self.named_values(key, value),
            None => Some(Vec::new()),
        }
    }

    /// Reads `vars` and `overrides`. Without all variables, each name would seem unknown. So
    /// `None` ends the reading.
    pub(super) fn read_variables_and_overrides(
        &mut self,
        site: &[Entry],
    ) -> Option<(Variables, Vec<Override>)> {
        let declared = self.values_under(site, "vars")?;
        let defaults = RoleDefaults::of(self, site, &declared);
        self.variables = declared.iter().map(NamedValue::name).chain(defaults.names()).collect();
        self.frame.has_vars = true;
        let mut variables = self.variables_of("vars", &declared);
        let items = find(site, "overrides").map_or(&[][..], |value| {
            expect::list(value, "`overrides`", "of overrides", &mut self.sink)
        });
        let overrides: Vec<Override> =
            items.iter().filter_map(|it| self.one_override(it)).collect();
        defaults.add_needed(self, &mut variables, &overrides);
        self.variables = variables.keys().cloned().collect();

        let has_cycle = self.spoil_cycles("vars", &mut variables);
        for from in &overrides {
            for change in &from.changes {
                let found = variables.get(&change.name).and_then(|it| change.wrong_shape(it));
                found.into_iter().for_each(|found| self.sink.add(found));
            }
            if let Some(found) = values::cycle_of(from, &variables).filter(|_| !has_cycle) {
                self.sink.add(found);
            }
        }
        Some((variables, overrides))
    }

    /// Reads the `params` of a role, and makes them known to its templates.
    pub(super) fn role_params(&mut self, role: &[Entry]) -> Option<Variables> {
        let declared = self.values_under(role, "params")?;
        let names = declared.iter().map(NamedValue::name);
        self.frame.params = Some(names.chain(["name".to_owned()]).collect());
        let mut params = self.variables_of("params", &declared);
        self.spoil_cycles("params", &mut params);
        Some(params)
    }

    /// Reports a parameter `name`, which no template could read.
    pub(super) fn check_name_parameter(&mut self, role: &Role, span: Span) {
        let defaults = role.params.values().flat_map(|param| param.default.reads());
        let mut reads = role.declarations.iter().flat_map(Declaration::inputs).chain(defaults);
        let is_read = reads.any(|read| name_of(read, 0) == Some((Some(0), "name")));
        if is_read || self.dialect == Dialect::Site2 {
            let found = Diagnostic::error(span, "`params.name` is the `name` of the role's use");
            self.sink.add(found.with_help("remove this parameter"));
        }
    }

    /// Gives its error to each default that closes a cycle. Returns whether a cycle is left.
    fn spoil_cycles(&mut self, root: &str, variables: &mut Variables) -> bool {
        for (name, fault) in values::cycles(root, variables) {
            match variables.get_mut(&name).filter(|_| self.dialect == Dialect::Site3) {
                Some(variable) => variable.default.spoil(fault),
                None => {
                    self.sink.add(fault);
                    return true;
                }
            }
        }
        false
    }

    /// Reads the entries of `vars` or `params`. Of two with the same name, the later one wins.
    fn variables_of(&mut self, root: &str, declared: &[NamedValue]) -> Variables {
        let what = if root == "vars" { "a variable" } else { "a parameter" };
        let mut all = Variables::new();
        for named in declared {
            let key = &named.entry.key;
            let (is_name, found) = self.quietly(|it| it.is_name(what, &key.text, key.span));
            // A variables file may have names that no template can read. They are left out.
            if is_name || !named.has_own_file || self.dialect == Dialect::Site2 {
                found.into_iter().for_each(|found| self.sink.add(found));
                all.insert(named.name(), Variable::new(key.span, self.definition(root, named)));
            }
        }
        all
    }

    pub(super) fn definition(&mut self, root: &str, named: &NamedValue) -> Definition {
        let Entry { key, value } = &named.entry;
        let purpose = Purpose::new(&format!("{root}.{}", key.text), Usage::Value);
        if self.dialect == Dialect::Site2 {
            return Definition::new(self.data(value, &purpose));
        }
        let (form, findings) = self.quietly(|it| it.data(value, &purpose));
        let differences = Difference::all_in(&form, named.has_own_file);
        let mut definition = Definition { differences, ..Definition::new(form) };
        let error = findings.iter().find(|found| found.is_error());
        match named.mistake.as_ref().or(error) {
            Some(mistake) => definition.spoil(mistake.clone()),
            None => findings.into_iter().for_each(|warning| self.sink.add(warning)),
        }
        definition
    }

    fn one_override(&mut self, item: &Node) -> Option<Override> {
        let entries = expect::map(item, "an override", "with `hosts` and `set`", &mut self.sink)?;
        self.check_keys(entries, " in an override", &OVERRIDE_KEYS, help_for_override_key);
        self.check_not_empty(entries);
        let selector = find(entries, "hosts").and_then(|hosts| self.selector(hosts));
        self.frame.has_vars = false;
        let purpose = Purpose::new("if", Usage::Structure);
        let test = find(entries, "if").map(|test| self.expression(test, &purpose));
        self.frame.has_vars = true;
        let mut changes = Vec::new();
        for verb in ["set", "add", "secrets"] {
            let Some(value) = find(entries, verb) else { continue };
            if verb == "secrets" && (test.is_some() || find(entries, "hosts").is_none()) {
                let found = Diagnostic::error(value.span, "`secrets` needs `hosts`, and no `if`");
                self.sink.add(found.with_help("a host could change its facts to get the secret"));
            }
            for named in self.named_values(verb, value).unwrap_or_default() {
                changes.extend(self.change(verb, &named));
            }
        }
        Some(Override { selector, test, changes })
    }

    fn change(&mut self, verb: &str, named: &NamedValue) -> Option<Change> {
        let Entry { key, value } = &named.entry;
        if !self.variables.contains(&*key.text) {
            self.is_known("variable", &key.text, key.span, &self.variables.clone());
            return None;
        }
        let action = match verb {
            "set" => Action::Set(self.definition("vars", named)),
            "add" => Action::Add(self.definition("vars", named)),
            _ => {
                named.mistake.iter().for_each(|found| self.sink.add(found.clone()));
                Action::Secret(self.secret(key, value)?, SecretContent::Text)
            }
        };
        Some(Change { name: named.name(), span: key.span, action })
    }

    fn secret(&mut self, key: &Key, value: &Node) -> Option<Secret> {
        let path = self.read_path("secrets", value)?;
        let encrypted = self.read_bytes(&path, value.span)?;
        if !Secret::is_age_file(&encrypted) {
            let found = Diagnostic::error(value.span, format!("{path} is not encrypted with age"));
            let help = format!("every host could read it; run `age -R admins.txt -o {path}`");
            self.sink.add(found.with_help(help));
        }
        let variable = key.text.to_string();
        Some(Secret { variable, path, encrypted: encrypted.into(), span: value.span })
    }
}

/// The variable or the parameter that a template of the role with this index reads.
fn name_of(read: &Read, role: usize) -> Option<Name<'_>> {
    let owner = match read.root.as_str() {
        "vars" => None,
        "params" => Some(role),
        _ => return None,
    };
    Some((owner, read.keys.first()?))
}

impl Source {
    /// Reports the errors in the values that a declaration reads, also through other values. If
    /// another value or a branch may spare all hosts, the error is only a warning.
    pub(super) fn check_referenced_values(&self, sink: &mut Findings) {
        let mut changes: BTreeMap<&str, Vec<&Change>> = BTreeMap::new();
        for change in self.overrides.iter().flat_map(|from| &from.changes) {
            changes.entry(&change.name).or_default().push(change);
        }
        // Each name has a flag that says whether no default of a role lies on the way to it.
        let mut open: Vec<(Name<'_>, bool)> = Vec::new();
        for (at, role) in self.roles.iter().enumerate() {
            let reads = role.declarations.iter().flat_map(Declaration::inputs);
            open.extend(reads.filter_map(|read| Some((name_of(read, at)?, true))));
        }
        let mut seen = BTreeSet::new();
        let mut mistakes: BTreeMap<Span, Diagnostic> = BTreeMap::new();
        while let Some(((role, name), is_direct)) = open.pop() {
            let declared = role.map_or(&self.variables, |at| &self.roles[at].params);
            let Some(variable) = declared.get(name) else { continue };
            if !seen.insert((role, name, is_direct)) {
                continue;
            }
            let own_changes = changes.get(name).filter(|_| role.is_none());
            let is_certain =
                is_direct && role.is_none() && !variable.is_inherited && own_changes.is_none();
            // The role reports its own default.
            let default = (!variable.is_inherited).then_some(&variable.default);
            let others = own_changes.into_iter().flatten().filter_map(|it| it.definition());
            for definition in default.into_iter().chain(others) {
                let reads = definition.reads().into_iter();
                let names = reads.filter_map(|read| name_of(read, role.unwrap_or(0)));
                open.extend(names.map(|name| (name, is_certain)));
                let Some(mistake) = &definition.mistake else { continue };
                if is_certain {
                    mistakes.insert(mistake.span, mistake.clone());
                } else if role.is_none() || !self.has_variable_for_all(name) {
                    mistakes.entry(mistake.span).or_insert_with(|| as_warning(mistake, name));
                }
            }
        }
        mistakes.into_values().for_each(|found| sink.add(found));
    }

    /// Whether a variable replaces a role's default on every host.
    fn has_variable_for_all(&self, name: &str) -> bool {
        let variable = self.variables.get(name).filter(|variable| !variable.is_inherited);
        variable.is_some_and(|it| it.default.constant.is_some() || !it.default.reads().is_empty())
    }
}

fn as_warning(mistake: &Diagnostic, name: &str) -> Diagnostic {
    let message = format!("a host that reads this value of {name} fails: {}", mistake.message);
    Diagnostic { severity: Severity::Warning, message, ..mistake.clone() }
}

impl Reader<'_> {
    /// Marks the secrets whose variable is declared as a map, or which a template reads by a key.
    /// Call this after all templates are compiled.
    pub(super) fn mark_secret_maps(&mut self, variables: &Variables, overrides: &mut [Override]) {
        for change in overrides.iter_mut().flat_map(|from| &mut from.changes) {
            let Action::Secret(secret, content) = &mut change.action else { continue };
            if variables.get(&change.name).is_some_and(|variable| variable.is_map())
                || self.read_by_key.contains(&change.name)
            {
                *content = SecretContent::Map(self.files.outline_of(secret));
            }
        }
    }
}
