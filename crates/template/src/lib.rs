//! Compiles and evaluates templates, in bounded time and memory.
//!
//! Start with [`Template`] for one text, and [`SiteTemplate`] for the templates of a site.
//! [`matching`] decides whether an export meets the conditions of a rule.
//!
//! | file | for |
//! |---|---|
//! | `parse/`, `tree` | turn a text and the files that it includes into a tree |
//! | `compiled`, `site` | the compiled template, as files, rules and sites use it |
//! | `names`, `built_in` | resolve and check the names that a site's template reads |
//! | `lint`, `places` | find mistakes without values, and locate them in their files |
//! | `value`, `vars`, `bindings` | values at rest, during an evaluation, and inside a rule |
//! | `rule` | a collect rule, with its templates as texts |
//! | `eval/`, `filters/` | evaluate the tree |

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod bindings;
mod built_in;
mod compiled;
mod eval;
mod filters;
mod lint;
pub mod matching;
mod names;
mod numeral;
mod parse;
mod places;
mod rule;
mod site;
mod tree;
mod value;
mod vars;

pub use bindings::Bindings;
pub use compiled::{
    AtLine, CompileError, Expression, Finding, Rendered, Scope, Template, TemplateError,
    literal_prefix,
};
pub use filters::patterns::python_pattern;
pub(crate) use lint::Path;
pub use lint::{EXPORT_NAMES, Use};
pub use names::{Declared, RAW, Read, known};
pub use parse::{Includes, Origin, is_template};
pub use places::Texts;
pub use rule::{CollectRule, FullRule, GatherTemplate, NamedList};
pub use site::{Bound, SiteTemplate, Wanted, Work};
pub use value::{Dict, Named, Value};
pub use vars::{ListEntries, Subject, ThisHost, Vars};

/// The rules by which a template is read. The results of a released dialect never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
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
    pub fn of_site(language: i64) -> Option<Self> {
        [Dialect::Site2, Dialect::Site3].into_iter().find(|it| language == i64::from(it.language()))
    }

    pub fn language(self) -> u32 {
        match self {
            Dialect::Plain => 1,
            Dialect::Site2 => 2,
            Dialect::Site3 => 3,
        }
    }
}
