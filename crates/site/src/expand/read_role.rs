//! Compiles a role when the site or another role first uses it.
//!
//! A role is a directory in `roles/` with a `role.yaml` or a `role.mcl`. The graph file of a site
//! has the same kinds of declarations, so [`super::read`] uses [`Reader::read_declarations`] too.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assertions::ASSERT;
use super::declaration::Declaration;
use super::form::Frame;
use super::read_files::is_blank;
use super::reader::{Reader, find};
use super::role::{Role, role_files};
use super::undo_keys::GONE;
use super::{OUTPUT, missing_files};
use crate::yaml::keys::ROLE_KEYS;
use crate::yaml::tree::node::Entry;
use crate::yaml::{expect, habits};
use quorate_base::diag::{Diagnostic, Span};
use quorate_template::known;

/// How deeply roles can use other roles.
const ROLE_DEPTH_MAX: usize = 8;

impl Reader<'_> {
    /// Reads a role once, and returns its index in `roles`. `used_at` is the place of its use.
    pub(super) fn read_role(&mut self, name: &str, used_at: Span) -> Option<usize> {
        if let Some(first) = self.open_roles.iter().position(|open| open == name) {
            let chain = self.open_roles[first..].join(" uses ");
            let message = format!("the role {name} uses itself: {chain} uses {name}");
            self.sink
                .add(Diagnostic::error(used_at, message).with_help("remove one of these uses"));
            return None;
        }

        if !self.known_roles.contains_key(name) && self.open_roles.len() < ROLE_DEPTH_MAX {
            let mut index = None;
            if let Some(role) = self.find_and_compile_role(name, used_at) {
                index = Some(self.roles.len());
                self.roles.push(role);
            }
            self.known_roles.insert(name.to_owned(), index);
        }

        // A role that is already compiled can be nested more deeply here than at its first use.
        let index = self.known_roles.get(name).copied().flatten();
        let depth = index.map_or(1, |index| self.roles[index].depth);
        if self.open_roles.len() + depth > ROLE_DEPTH_MAX {
            let message = format!("roles can be nested only {ROLE_DEPTH_MAX} deep");
            self.sink.add(Diagnostic::error(used_at, message));
            return None;
        }
        index
    }

    fn find_and_compile_role(&mut self, name: &str, used_at: Span) -> Option<Arc<Role>> {
        let folders =
            self.role_folders.get_or_insert_with(|| self.files.roles().into_iter().collect());
        if folders.contains(name) {
            return self.reuse_or_compile(name, used_at);
        }

        // Try to read the missing files, so that a watching agent notices when they are created.
        if !name.contains('/') && !name.starts_with('.') {
            drop(role_files(name).map(|path| self.files.read(&path)));
        }
        if let Err(error) = known("role", name, folders.iter().map(String::as_str)) {
            let help = missing_files::help_for_role(name, self.files).or(error.help);
            self.sink.add(Diagnostic { span: used_at, help, ..error });
        }
        None
    }

    /// Compiles the `role.yaml` of a role, or else its `role.mcl`.
    pub(super) fn compile_role(&mut self, name: &str, used_at: Span) -> Option<Role> {
        let [yaml_path, mcl_path] = role_files(name);
        let mut role =
            Role { name: name.to_owned(), folder: format!("roles/{name}/"), ..Role::default() };

        let mcl_code = self.files.read(&mcl_path).ok();
        if let Some(code) = &mcl_code
            && self.files.read(&yaml_path).is_err()
        {
            role.is_empty = is_blank(&String::from_utf8_lossy(code));
            role.depth = 1;
            let compiled = self.mcl_role(role, &mcl_path);
            return compiled.map_err(|why| self.sink.add(Diagnostic::error(used_at, why))).ok();
        }

        let file = match self.try_load(&yaml_path) {
            Ok(file) => file,
            Err(why) => {
                self.sink.add(match missing_files::help_for_role(name, self.files) {
                    Some(help) => {
                        Diagnostic::error(used_at, format!("the role {name} has no role.yaml"))
                            .with_help(help)
                    }
                    None => Diagnostic::error(used_at, why),
                });
                return None;
            }
        };
        if mcl_code.is_some() {
            let message = format!("{mcl_path} is ignored, because this file exists");
            self.sink.add(Diagnostic::mistake(file, message).with_help("remove one of the two"));
        }
        self.compile_yaml_role(role, file)
    }

    fn compile_yaml_role(&mut self, mut role: Role, file: Span) -> Option<Role> {
        let root = self.parse_optional(file)?;
        let entries =
            expect::map_or(&root, "a role", "with `resources`", habits::BY_KIND, &mut self.sink)?;
        let known_keys = [&ROLE_KEYS[..], &[GONE, ASSERT]].concat();
        self.check_keys(entries, " in a role", &known_keys, habits::for_role_key);
        role.gone = self.gone(entries);
        role.is_empty = is_blank(self.sources.locate(file).1);

        // The templates of a role have their own directory, parameters and outputs.
        let inner = Frame { folder: role.folder.clone(), has_vars: true, ..Frame::default() };
        let outer = std::mem::replace(&mut self.frame, inner);
        self.open_roles.push(role.name.clone());
        let compiled = self.read_params_and_declarations(role, entries);
        self.open_roles.pop();
        self.frame = outer;
        compiled
    }

    fn read_params_and_declarations(&mut self, mut role: Role, entries: &[Entry]) -> Option<Role> {
        role.params = self.role_params(entries)?;
        // Each use sets `name`, so it is not an ordinary parameter.
        let name_param = role.params.remove("name");

        let role = self.read_declarations(role, entries);
        if let Some(name_param) = name_param {
            self.check_name_parameter(&role, name_param.span);
        }
        Some(role)
    }

    /// Reads the declarations of the site or of a role.
    pub(super) fn read_declarations(&mut self, mut role: Role, entries: &[Entry]) -> Role {
        self.read_resources(entries, &mut role.declarations);
        role.outputs = self.frame.outputs.clone().unwrap_or_default();

        for key in [ASSERT, "edges", "collect", "roles"] {
            let Some(list) = find(entries, key) else { continue };
            let shape = if key == "roles" { "of roles" } else { "of maps" };
            let items = expect::list(list, &format!("`{key}`"), shape, &mut self.sink);
            for (position, item) in items.iter().enumerate() {
                let declaration = match key {
                    ASSERT => self.assertion(item),
                    "edges" => self.edge(item),
                    "collect" => self.rule(position, item),
                    _ => self.with_gone(item, Self::use_of_role),
                };
                if let Some(declaration) = declaration {
                    role.declarations.push(declaration);
                }
            }
        }
        if let Some(refresh) = find(entries, "refresh") {
            role.can_refresh = true;
            role.declarations.push(self.refresh(refresh));
        }

        let used_roles = role.declarations.iter().filter_map(Declaration::role);
        role.depth = 1 + used_roles.map(|index| self.roles[index].depth).max().unwrap_or(0);
        role
    }

    /// Reads the key `resources`. The outputs come first, because the other resources read them.
    fn read_resources(&mut self, entries: &[Entry], declarations: &mut Vec<Declaration>) {
        self.frame.outputs = Some(BTreeSet::new());
        let Some(resources) = find(entries, "resources") else { return };
        let shape = "of kinds, each with a list of resources";
        let kinds =
            expect::map_or(resources, "`resources`", shape, habits::BY_KIND, &mut self.sink);

        let (outputs, others): (Vec<&Entry>, Vec<&Entry>) =
            kinds.into_iter().flatten().partition(|entry| &*entry.key.text == OUTPUT);
        for kind in outputs.into_iter().chain(others) {
            self.resources(kind, declarations);
        }
    }
}
