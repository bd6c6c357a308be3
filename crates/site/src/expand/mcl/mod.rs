//! A program in mcl is a role with one declaration. This file reads it.
//!
//! `uses` evaluates each use of such a role, and keeps its last good result. `world` gives the
//! evaluation its inputs. `items`, `resources` and `rules` turn its declarations into trees for the
//! readers of YAML, and `fields` checks where secrets and live values go.
//!
//! The keys `files`, `license` and `parentpathblock` of metadata.yaml are accepted and ignored.
//!
//! Other roles can notify single resources of an mcl program, but not the role as a whole.

mod fields;
mod items;
mod resources;
mod rules;
pub(super) mod script;
mod uses;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use self::script::{Script, read_of};
pub(crate) use self::uses::Uses;
pub use self::uses::{Answers, Mode, Queries};
use super::declaration::{Body, Declaration, DeclarationKind};
use super::files::Files;
use super::form::{Form, Shape, hash};
use super::read::SiteHeader;
use super::reader::{Reader, find};
use super::role::{Role, SITE_ROLE};
use super::values::{Definition, Variable};
use super::{Reading, Source};
use crate::mcl::{self, Input, Loader, METADATA, Metadata};
use crate::yaml::findings::Findings;
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, Severity, Span};
use quorate_template::{Dialect, known};

const METADATA_KEYS: [&str; 5] = ["main", "path", "files", "license", "parentpathblock"];

impl Source {
    /// Compiles a site whose only content is a program. Without `main`, its metadata names it.
    pub fn read_mcl(
        name: &str,
        main: Option<&str>,
        files: Arc<dyn Files>,
    ) -> Result<Reading, String> {
        let mut reader = Reader::new(&*files);
        reader.dialect = Dialect::Site3;
        let main = main.map_or_else(|| reader.metadata("").main, str::to_owned);
        reader.roles[SITE_ROLE] = Arc::new(reader.mcl_role(Role::default(), &main)?);
        let header =
            SiteHeader { name: name.to_owned(), variables: BTreeMap::new(), overrides: Vec::new() };
        Ok(reader.finish(Some(header), files.clone()))
    }

    fn scripts(&self) -> impl Iterator<Item = &Script> {
        self.roles.iter().filter_map(|role| role.declarations.first()?.script())
    }

    /// Whether the site or one of its roles is written in mcl.
    pub fn uses_mcl(&self) -> bool {
        self.scripts().next().is_some()
    }

    /// Whether `deploy.readfile` would still get what it has got.
    pub fn has_the_files_that_it_read(&self) -> bool {
        self.scripts().all(|script| {
            let read = script.files.lock().unwrap_or_else(PoisonError::into_inner).clone();
            read.iter().all(|(path, text)| *text == script::file_text(&*self.files, path))
        })
    }
}

impl Reader<'_> {
    /// Fills a role, or the site itself, with the program at `path`.
    pub(super) fn mcl_role(&mut self, mut role: Role, path: &str) -> Result<Role, String> {
        let mut sink = Findings::default();
        let program =
            mcl::Program::compile((&role.folder, path), !role.name.is_empty(), self, &mut sink)?;
        sink.found.into_iter().for_each(|found| self.sink.add(found));
        self.check_mcl_exports(&program);
        // Functions such as `os.family` read facts too, and no input names these.
        self.read_facts.extend(quorate_base::facts::NAMES);
        for (input, span, has_default) in program.inputs() {
            let checked = match input {
                Input::Labels => Ok(()),
                Input::Fact(name) => known("fact", name, quorate_base::facts::NAMES),
                Input::Variable(name) => {
                    self.read_variables.insert(name.clone());
                    known("variable", name, self.variables.iter().map(String::as_str))
                }
                Input::Parameter(name) if name != "name" => {
                    let nothing =
                        Form { span, shape: Shape::Scalar { text: String::new(), plain: true } };
                    role.params.insert(name.clone(), Variable::new(span, Definition::new(nothing)));
                    Ok(())
                }
                _ => Ok(()),
            };
            if let Err(found) = checked {
                let severity = if has_default { Severity::Warning } else { Severity::Error };
                let help = found.help.or(Some("declare it under `vars` in the site".to_owned()));
                self.sink.add(Diagnostic { span, severity, help, ..found });
            }
        }
        let inputs: BTreeSet<&Input> = program.inputs().map(|(input, ..)| input).collect();
        let inputs = inputs.into_iter().map(read_of).collect();
        let span = program.span();
        let texts = hash(&Vec::from_iter(program.files().map(|file| self.sources.locate(file).1)));
        let body = Body::Mcl(Script { program, texts, inputs, files: Mutex::default() }.into());
        role.declarations.push(Declaration {
            kind: DeclarationKind::Mcl,
            span,
            selector: None,
            body,
            gone: None,
        });
        Ok(role)
    }

    fn read_metadata(&mut self, module: &str, metadata: &mut Metadata) -> Option<()> {
        let path = format!("{module}{METADATA}");
        self.files.read(&path).ok()?;
        let file = self.load(&path, Span::default())?;
        let root = self.parse_optional(file)?;
        let entries = expect::map(&root, METADATA, "with `main` or `path`", &mut self.sink)?;
        self.check_keys(entries, "", &METADATA_KEYS, |_| None);
        for (key, end, target) in
            [("main", "", &mut metadata.main), ("path", "/", &mut metadata.modules)]
        {
            let Some(value) = find(entries, key) else { continue };
            let Some(text) = scalar::text(key, value, &mut self.sink).filter(|it| !it.is_empty())
            else {
                continue;
            };
            match mcl::inside(module, &(text + end)) {
                Some(path) => *target = path,
                None => {
                    let found =
                        Diagnostic::error(value.span, format!("`{key}` is outside of the site"));
                    self.sink.add(found.with_help("write a relative path inside the site"));
                }
            }
        }
        Some(())
    }
}

impl Loader for Reader<'_> {
    fn text(&mut self, path: &str) -> Result<(String, Span), String> {
        let span = self.try_load(path)?;
        Ok((self.sources.locate(span).1.to_owned(), span))
    }

    fn metadata(&mut self, module: &str) -> Metadata {
        let mut metadata = Metadata::usual(module);
        self.read_metadata(module, &mut metadata);
        metadata
    }

    fn shown(&self, path: &str) -> String {
        self.files.shown(path)
    }
}
