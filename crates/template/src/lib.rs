//! Compiles and evaluates templates, in bounded time and memory.
//!
//! | file | for |
//! |---|---|
//! | `parse/`, `tree` | turn a text and the files that it includes into a tree |
//! | `compiled`, `site` | the compiled template, as files, rules and sites use it |
//! | `names`, `built_in` | resolve and check the names that a site's template reads |
//! | `lint`, `places` | find mistakes without values, and locate them in their files |
//! | `value`, `vars`, `bindings` | values at rest, during an evaluation, and inside a rule |
//! | `eval/`, `filters/` | evaluate the tree |

mod bindings;
mod built_in;
mod compiled;
mod eval;
mod filters;
mod lint;
mod names;
mod parse;
mod places;
mod site;
mod tree;
mod value;
mod vars;

pub(crate) use bindings::Bindings;
pub use compiled::{
    AtLine, CompileError, Expression, Finding, Rendered, Scope, Template, TemplateError,
    literal_prefix,
};
pub(crate) use lint::{Path, Use};
pub(crate) use names::{Declared, RAW, Read, known};
pub(crate) use parse::{Includes, Origin, is_template};
pub(crate) use places::Texts;
pub(crate) use site::{Bound, SiteTemplate, Wanted, Work};
pub(crate) use value::{Dict, Named, Value};
pub use vars::{Subject, ThisHost, Vars};

/// The rules by which a template is read. The results of a released dialect never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// A file without `language`.
    #[default]
    Plain,
    /// `language: 2`.
    Site2,
    /// `language: 3`, which follows Ansible.
    Site3,
}

impl Dialect {
    /// The dialect of a site with this `language`.
    pub(crate) fn of_site(language: i64) -> Option<Self> {
        [Dialect::Site2, Dialect::Site3].into_iter().find(|it| language == i64::from(it.language()))
    }

    pub(crate) fn language(self) -> u32 {
        match self {
            Dialect::Plain => 1,
            Dialect::Site2 => 2,
            Dialect::Site3 => 3,
        }
    }
}
