//! The language mcl. `Program::compile` finds the mistakes that need no host, and
//! `Program::evaluate` lists what a program declares on one host.
//!
//! | file | for |
//! |---|---|
//! | `parse`, `syntax` | turn a text into a tree |
//! | `imports` | finds the file behind an import |
//! | `scope`, `cycles` | resolve each name once, and reject recursion |
//! | `frames` | the uses of blocks: `check` keeps types in them, and `eval` values |
//! | `types`, `check`, `keys` | infer the types; the types of fields and of `Meta` |
//! | `value`, `fault`, `eval` | compute values, and list the declarations |
//! | `functions` | the built-in functions, with Go's templates |
//! | `world` | all that an evaluation reads: inputs, files, and the answers to queries |

mod check;
mod cycles;
mod eval;
mod fault;
mod frames;
mod functions;
mod imports;
mod keys;
mod parse;
mod paths;
mod scope;
mod syntax;
mod types;
mod value;
mod world;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::eval::{Declared, Edge, End, Entry, Evaluation, Place, Resource};
pub(crate) use self::fault::Fault;
pub use self::imports::METADATA;
pub(crate) use self::imports::{Loader, Metadata};
pub(crate) use self::keys::{field_name, unsupported_meta};
pub(crate) use self::paths::inside;
use self::scope::Scopes;
use self::syntax::{BlockId, NameId, Statement, Tree};
pub(crate) use self::syntax::{Key, Type, Written, WrittenExport};
pub use self::value::Value;
pub(crate) use self::value::{Data, Origin, Origins};
pub use self::world::{Answer, Query};
pub(crate) use self::world::{Input, World};
use crate::yaml::findings::Findings;
use quorate_base::diag::Span;

/// How many levels the syntax or a type can have.
const LEVELS_MAX: usize = 128;
/// How many variables, calls and includes can be inside each other.
const USES_MAX: usize = 256;
/// How many levels all of these can have together. They fit into a stack of 2 MiB.
const DEPTH_MAX: usize = 800;

/// A program with all its imports.
pub(crate) struct Program {
    tree: Tree,
    scopes: Scopes,
    main: BlockId,
    /// The type that each input, and each call of `decode_json`, converts to.
    conversions: BTreeMap<NameId, Type>,
}

impl Program {
    /// Reads and checks the file `path` of `module`. Only a role sees `$vars` and `$params`.
    pub(crate) fn compile(
        (module, path): (&str, &str),
        is_role: bool,
        loader: &mut dyn Loader,
        sink: &mut Findings,
    ) -> Result<Program, String> {
        let (tree, main) = imports::load(module, path, loader, sink)?;
        let scopes = Scopes::of(&tree, is_role.then_some(main), sink);
        let conversions = check::program(&tree, &scopes, main, sink);
        Ok(Program { tree, scopes, main, conversions })
    }

    /// The text of the first file.
    pub(crate) fn span(&self) -> Span {
        self.tree.file_of(self.main).span
    }

    /// The texts of all files.
    pub(crate) fn files(&self) -> impl Iterator<Item = Span> {
        self.tree.files.iter().map(|file| file.span)
    }

    /// The directories of all modules.
    pub(crate) fn modules(&self) -> BTreeSet<&str> {
        self.tree.files.iter().map(|file| &*file.module).collect()
    }

    /// Each mention of an input, and whether a `<|>` follows it.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = (&Input, Span, bool)> {
        let names = self.tree.names.iter().enumerate();
        names.filter_map(|(id, name)| Some((self.scopes.input(id)?, name.span, name.has_default)))
    }

    /// What the text says about each export, in all branches.
    pub(crate) fn exports(&self) -> impl Iterator<Item = WrittenExport<'_>> {
        self.statements().filter_map(|statement| match statement {
            Statement::Resource(resource) => resource.written_export(),
            _ => None,
        })
    }

    fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.tree.blocks.iter().flat_map(|block| &block.statements)
    }

    /// The kinds and the names in all resource statements.
    pub(crate) fn resources(&self) -> impl Iterator<Item = (&str, Written<'_>, Span)> {
        let ends = self.statements().filter_map(|statement| match statement {
            Statement::Resource(resource) => Some(&resource.end),
            _ => None,
        });
        ends.flat_map(syntax::End::written)
    }

    /// The same for the later ends of all edges.
    pub(crate) fn successors(&self) -> impl Iterator<Item = (&str, Written<'_>, Span)> {
        self.statements().flat_map(Statement::later_ends).flat_map(syntax::End::written)
    }
}
