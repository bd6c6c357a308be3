//! Reads the first file of a program, and all that it imports.
//!
//! An import must stay inside the site or the program's directory. Its prefix is the last part of
//! the path, so `mgmt-My-DNS/` becomes `my_dns`.

use std::collections::BTreeMap;

use super::paths::inside;
use super::syntax::{BlockId, Body, File, Import, Statement, Tree};
use super::{LEVELS_MAX, functions, parse};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span, suggest};

/// The file that describes a module.
pub const METADATA: &str = "metadata.yaml";
const MODULES: &str = "modules/";

/// Gives a program the files of its site. Paths start at the top of the site.
pub(crate) trait Loader {
    /// The text of a file with its place, or why it cannot be read.
    fn text(&mut self, path: &str) -> Result<(String, Span), String>;
    /// The metadata of the module in this directory.
    fn metadata(&mut self, module: &str) -> Metadata;
    /// A path as messages show it.
    fn shown(&self, path: &str) -> String;
}

/// The paths of a module, from the top of the site.
pub(crate) struct Metadata {
    pub(crate) main: String,
    /// The directory of other modules, with a slash at its end.
    pub(crate) modules: String,
}

impl Metadata {
    pub(crate) fn usual(module: &str) -> Self {
        Metadata { main: format!("{module}main.mcl"), modules: format!("{module}{MODULES}") }
    }
}

pub(super) fn default_prefix(path: &str) -> String {
    let last = path.trim_end_matches('/').rsplit('/').next().unwrap_or(path).to_lowercase();
    let last = last.trim_suffix(".mcl");
    last.trim_prefix("mgmt-").replace('-', "_")
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    module: String,
    path: String,
}

struct Importer<'a> {
    tree: Tree,
    loader: &'a mut dyn Loader,
    sink: &'a mut Findings,
    done: BTreeMap<Place, BlockId>,
    /// The files whose imports are being read, each with the place of its current import.
    open: Vec<(Place, Span)>,
}

/// Returns all files, and the top block of the first. Fails if that one cannot be read.
pub(super) fn load(
    module: &str,
    path: &str,
    loader: &mut dyn Loader,
    sink: &mut Findings,
) -> Result<(Tree, BlockId), String> {
    let mut importer =
        Importer { tree: Tree::default(), loader, sink, done: BTreeMap::new(), open: Vec::new() };
    let main = importer.file(Place { module: module.to_owned(), path: path.to_owned() })?;
    Ok((importer.tree, main))
}

impl Importer<'_> {
    fn file(&mut self, place: Place) -> Result<BlockId, String> {
        if let Some(top) = self.done.get(&place) {
            return Ok(*top);
        }
        let (text, span) = self.loader.text(&place.path)?;
        let first = self.tree.definitions.len();
        let file = File { span, module: place.module.as_str().into() };
        let top = parse::file(&text, file, &mut self.tree, self.sink);
        if !self.open.is_empty() {
            self.reject_statements(top);
        }
        for id in first..self.tree.definitions.len() {
            let definition = &self.tree.definitions[id];
            let Body::Import(Import::Written(path)) = &definition.body else { continue };
            self.open.push((place.clone(), definition.span));
            let import = self.import(&path.clone(), &place, definition.span);
            self.tree.definitions[id].body =
                Body::Import(import.unwrap_or_else(|found| Import::Failed(found.into())));
            self.open.pop();
        }
        self.done.insert(place, top);
        Ok(top)
    }

    fn reject_statements(&mut self, top: BlockId) {
        for statement in std::mem::take(&mut self.tree.blocks[top].statements) {
            let span = match statement {
                Statement::Include(id) => self.tree.definitions[id].span,
                Statement::Panic(span, _) => span,
                Statement::If(head, ..) | Statement::For { items: head, .. } => head.span,
                Statement::Resource(resource) => resource.end.span,
                Statement::Edges(ends) => ends[0].span,
                Statement::Send(ends) => ends[0].0.span,
            };
            let message =
                "an imported file can hold only imports, variables, functions and classes";
            let help = "move this statement into a class, and include that class";
            self.sink.add(Diagnostic::error(span, message).with_help(help));
        }
    }

    fn import(&mut self, written: &str, from: &Place, span: Span) -> Result<Import, Diagnostic> {
        let error = |message: String| Diagnostic::error(span, message);
        let outside = || {
            error(format!("the import `{written}` is outside of the site"))
                .with_help("copy it into the site, and write a relative path")
        };
        let place = if let Some(remote) = written.strip_prefix("git://") {
            let slash = if remote.ends_with(".mcl") { "" } else { "/" };
            self.copy_of(&inside("", &format!("{remote}{slash}")).ok_or_else(outside)?, span)?
        } else if (written.ends_with('/') || written.ends_with(".mcl")) && !written.contains("://")
        {
            let path = inside(folder_of(&from.path), written).ok_or_else(outside)?;
            self.place(path, &from.module)
        } else {
            let known = functions::modules();
            return known.get(written).map(|name| Import::BuiltIn(name)).ok_or_else(|| {
                let lead = "a file ends with `.mcl`, and a directory with `/`; built in are";
                let help = suggest(written, known.iter().copied(), lead);
                Diagnostic { help, ..error(format!("the module `{written}` is not supported")) }
            });
        };
        if let Some(first) = self.open.iter().position(|(open, _)| open.path == place.path) {
            let mut found = error(format!("{} imports itself", self.loader.shown(&place.path)));
            let steps = self.open[first..].iter().filter(|(_, step)| *step != span);
            found.related.extend(steps.map(|(_, step)| (*step, "through this import".to_owned())));
            return Err(found.with_help("move the shared definitions into a file of their own"));
        }
        if self.open.len() > LEVELS_MAX {
            return Err(error(format!("imports can be nested only {LEVELS_MAX} deep")));
        }
        let unread = |why| error(why).with_help("correct the path of the import, or that file");
        self.file(place).map(Import::File).map_err(unread)
    }

    /// The file at `path` in `module`, or the first file if `path` is a directory.
    fn place(&mut self, path: String, module: &str) -> Place {
        if path.ends_with(".mcl") {
            return Place { module: module.to_owned(), path };
        }
        Place { path: self.loader.metadata(&path).main, module: path }
    }

    /// Finds the nearest copy of a module from git.
    fn copy_of(&mut self, remote: &str, span: Span) -> Result<Place, Diagnostic> {
        let folders =
            self.open.iter().rev().map(|(open, _)| self.loader.metadata(&open.module).modules);
        let paths: Vec<String> =
            folders.chain([MODULES.to_owned()]).map(|it| it + remote).collect();
        for path in &paths {
            let place = self.place(path.clone(), folder_of(path));
            if self.done.contains_key(&place) || self.loader.text(&place.path).is_ok() {
                return Ok(place);
            }
        }
        let help =
            format!("quorate downloads nothing; copy it to {}", self.loader.shown(&paths[0]));
        Err(Diagnostic::error(span, format!("the module {remote} is missing")).with_help(help))
    }
}

fn folder_of(path: &str) -> &str {
    path.rfind('/').map_or("", |slash| &path[..=slash])
}
