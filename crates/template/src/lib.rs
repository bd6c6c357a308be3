//! Compiles and evaluates templates, in bounded time and memory.
//!
//! Start with [`Template`] for one text, and [`SiteTemplate`] for the templates of a site.
//! [`matching`] decides whether an export meets the conditions of a rule.
//!
//! | file | for |
//! |---|---|
//! | `template`, `site` | the entry points, for files and rules, and for sites |
//! | `parse/`, `tree`, `compiled` | turn a text and the files that it includes into a tree |
//! | `scope`, `read`, `names`, `built_in` | the names that a template may read, and does read |
//! | `lint`, `usage` | find mistakes without values |
//! | `error`, `places` | describe a mistake, and locate it in its file |
//! | `value`, `numeral`, `vars` | values at rest, and during an evaluation |
//! | `bound`, `bindings` | the values of a site, for one evaluation and inside a rule |
//! | `rule` | a collect rule, with its templates as texts |
//! | `eval/`, `filters/`, `pipes` | evaluate the tree |

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod bindings;
mod bound;
mod built_in;
mod compiled;
mod error;
mod eval;
mod filters;
mod lint;
pub mod matching;
mod names;
mod numeral;
mod parse;
mod pipes;
mod places;
mod read;
mod rule;
mod scope;
mod site;
mod template;
mod tree;
mod usage;
mod value;
mod vars;

pub use bindings::Bindings;
pub use bound::Bound;
pub use error::{AtLine, CompileError, Finding, TemplateError};
pub use filters::patterns::python_pattern;
pub use lint::EXPORT_NAMES;
pub(crate) use lint::Path;
pub use names::{Declared, RAW, known};
pub use parse::{Includes, is_template};
pub use places::{Origin, Texts};
pub use read::Read;
pub use rule::{CollectRule, FullRule, GatherTemplate, NamedList};
pub use scope::Scope;
pub use site::{SiteTemplate, Wanted, Work};
pub use template::{Expression, Rendered, Template, literal_prefix};
pub use usage::Use;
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
