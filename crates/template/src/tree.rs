//! The statements and expressions of a compiled template.

use std::fmt;

use super::Value;
use super::pipes::{Argument, Pipe};

/// A part of a template, with the line on which it starts.
pub(crate) type Line = (usize, Part);

/// A part of a template.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// Fixed text.
    Text(String),
    /// `{{ … }}`
    Put(Expr),
    /// `{% if %}` with its condition, its content, and the content after `else`.
    If(Expr, Vec<Line>, Vec<Line>),
    /// `{% set %}`
    Set(Target, Expr),
    /// `{% for %}`
    For(Box<Loop>),
    /// Statements whose assignments end with them.
    Scope(Sight, Vec<Line>),
}

/// Which locals the statements of a [`Part::Scope`] see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    All,
    /// Only those at the top of the file, as in `block`.
    Top,
    /// All, and the statements are the top of an included file.
    NewTop,
}

/// The names that `set`, `for` or `import` assigns.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Name(String),
    /// `a, b`
    Several(Vec<Target>),
    /// `namespace.name`
    Attribute(String, String),
    /// Names of a module, each with the local name that it gets.
    Imports(Vec<(String, String)>),
}

/// The definition of a macro.
#[derive(Clone, Debug)]
pub(crate) struct Macro {
    /// The parameters with their defaults. The last is `caller`.
    pub(super) takes: Vec<(String, Option<Expr>)>,
    pub(super) body: Vec<Line>,
}

/// A loop.
#[derive(Clone, Debug)]
pub(crate) struct Loop {
    pub(super) target: Target,
    pub(super) list: Expr,
    /// The condition that selects the items to loop over. `None` means all items.
    pub(super) filter: Option<Expr>,
    /// Whether all items are selected before the first turn, as `loop.last` needs it.
    pub(super) filters_first: bool,
    pub(super) body: Vec<Line>,
    /// The `else` block, rendered if the loop has no items.
    pub(super) none: Vec<Line>,
}

/// An expression.
#[derive(Clone, Debug)]
pub(crate) enum Expr {
    Is(Value),
    Name(String),
    /// A name that never reads the site.
    Local(String),
    /// `a.b` and `a[b]`
    Item(Box<[Expr; 2]>),
    Not(Box<Expr>),
    /// `b if a else c`
    If(Box<[Expr; 3]>),
    Both(Op, Box<[Expr; 2]>),
    /// `a is defined`
    Defined(Box<Expr>),
    /// `a|default(b)`
    Default(Box<[Expr; 2]>),
    Pipe(&'static Pipe, Box<Expr>, Vec<Option<Expr>>),
    /// A list with variables in it.
    List(Vec<Expr>),
    /// A map with variables in it.
    Map(Vec<[Expr; 2]>),
    /// The missing `else` of `a if b`.
    Blank,
    /// `a < b < c`. Each link has the result that its operation must give.
    Chain(Box<Expr>, Vec<(Op, bool, Expr)>),
    /// A method that changes its list or map, such as `append`.
    Change(&'static Pipe, Box<Expr>, Vec<Option<Expr>>),
    Macro(Box<Macro>),
    /// The call of a macro.
    Call(Box<(Expr, Vec<Argument<Expr>>)>),
    /// The text that some statements write.
    Output(Vec<Line>),
    /// The names that the statements of an imported file assign.
    Module(Vec<Line>),
}

impl Expr {
    /// The expressions directly inside this one.
    pub(super) fn operands(&self) -> Vec<&Expr> {
        match self {
            Expr::Is(_) | Expr::Name(_) | Expr::Local(_) | Expr::Blank => Vec::new(),
            Expr::Output(_) | Expr::Module(_) => Vec::new(),
            Expr::Macro(definition) => definition.takes.iter().flat_map(|(_, it)| it).collect(),
            Expr::Call(call) => call.1.iter().map(|(_, value)| value).chain([&call.0]).collect(),
            Expr::Chain(first, links) => {
                links.iter().map(|(.., it)| it).chain([&**first]).collect()
            }
            Expr::Not(of) | Expr::Defined(of) => vec![of],
            Expr::Item(of) | Expr::Both(_, of) | Expr::Default(of) => of.iter().collect(),
            Expr::If(of) => of.iter().collect(),
            Expr::Pipe(_, of, given) | Expr::Change(_, of, given) => {
                given.iter().flatten().chain([&**of]).collect()
            }
            Expr::List(items) => items.iter().collect(),
            Expr::Map(entries) => entries.iter().flatten().collect(),
        }
    }

    /// The statements directly inside this expression.
    pub(super) fn body(&self) -> &[Line] {
        match self {
            Expr::Output(body) | Expr::Module(body) => body,
            Expr::Macro(definition) => &definition.body,
            _ => &[],
        }
    }

    /// How many literal keys follow a name, as in `me.facts.ip`. `None` for any other expression.
    pub(super) fn keys(&self) -> Option<usize> {
        match self {
            Expr::Name(_) => Some(0),
            Expr::Item(of) if matches!(of[1], Expr::Is(Value::Str(_))) => Some(of[0].keys()? + 1),
            _ => None,
        }
    }
}

/// An operation on two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    And,
    Or,
    Equal,
    Less,
    Greater,
    In,
    StartingWith,
    EndingWith,
    Join,
    Plus,
    Minus,
    Times,
    Over,
    Rest,
    Divide,
    Power,
}

impl Op {
    /// The operation for the Jinja test with this name, such as `startingwith`.
    pub(super) fn test(name: &str) -> Option<Self> {
        match name {
            "in" => Some(Op::In),
            "startingwith" => Some(Op::StartingWith),
            "endingwith" => Some(Op::EndingWith),
            _ => None,
        }
    }
}

/// Prints a variable name or a lookup (`a.b`, `a[0]`) in template syntax. For a lookup such as
/// `(a | first).b`, prints only the key `b`. Prints `…` for any other expression.
impl fmt::Display for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expr::Name(name) | Expr::Local(name) => f.write_str(name),
            Expr::Item(of) => match &**of {
                [
                    of @ (Expr::Name(_) | Expr::Local(_) | Expr::Item(_)),
                    Expr::Is(Value::Str(key)),
                ] => {
                    write!(f, "{of}.{key}")
                }
                [_, Expr::Is(Value::Str(key))] => f.write_str(key),
                [of, Expr::Is(Value::Int(index))] => write!(f, "{of}[{index}]"),
                [of, index] => write!(f, "{of}[{index}]"),
            },
            _ => f.write_str("…"),
        }
    }
}
