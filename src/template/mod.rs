//! Compiles and evaluates templates, in bounded time and memory.

mod compiled;
mod eval;
mod filters;
mod lint;
mod parse;
mod site;
mod vars;

pub use compiled::{
    AtLine, CompileError, Expression, Finding, Rendered, Scope, Template, TemplateError,
    literal_prefix,
};
pub(crate) use site::{Bound, Read, SiteTemplate, Work};
pub use vars::{Subject, ThisHost, Vars};
