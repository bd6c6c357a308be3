//! The tree of a program. Blocks, definitions and names are in lists, and refer to each other by
//! their indices. So names are resolved without a walk through the expressions.

use std::fmt;
use std::sync::Arc;

use super::value::{Data, Value};
use quorate_base::diag::{Diagnostic, Span};

pub(super) type BlockId = usize;
pub(super) type DefinitionId = usize;
pub(super) type NameId = usize;
pub(super) type LambdaId = usize;

#[derive(Default)]
pub(super) struct Tree {
    pub(super) files: Vec<File>,
    pub(super) blocks: Vec<Block>,
    pub(super) definitions: Vec<Definition>,
    pub(super) names: Vec<Name>,
    pub(super) lambdas: Vec<Lambda>,
}

impl Tree {
    pub(super) fn file_of(&self, block: BlockId) -> &File {
        &self.files[self.blocks[block].file]
    }
}

pub(super) struct File {
    pub(super) span: Span,
    /// The directory of its module: empty, or with a slash at its end.
    pub(super) module: Arc<str>,
}

/// A scope: a file, a body, or the parameters of a function.
#[derive(Default)]
pub(super) struct Block {
    pub(super) file: usize,
    pub(super) parent: Option<BlockId>,
    /// Starts with the parameters or the loop variables.
    pub(super) definitions: Vec<DefinitionId>,
    pub(super) parameters: usize,
    pub(super) statements: Vec<Statement>,
}

/// The four sets of names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Set {
    Variable,
    Function,
    Class,
    Prefix,
}

impl Set {
    /// A name as messages show it.
    pub(super) fn mention(self, name: &str) -> String {
        match self {
            Set::Variable => format!("variable `${name}`"),
            Set::Function => format!("function `{name}`"),
            Set::Class => format!("class `{name}`"),
            Set::Prefix => format!("prefix `{name}`"),
        }
    }
}

pub(super) struct Definition {
    pub(super) set: Set,
    /// Empty for an include without `as`, and [`STAR`] for `as *`.
    pub(super) name: String,
    pub(super) span: Span,
    pub(super) block: BlockId,
    /// Its index in the definitions of its block.
    pub(super) slot: usize,
    /// The definition whose text contains this one.
    pub(super) owner: Option<DefinitionId>,
    pub(super) body: Body,
}

pub(super) const STAR: &str = "*";

pub(super) enum Body {
    Parameter(Option<Type>),
    Variable(Option<Type>, Expr),
    Function(LambdaId),
    Class(BlockId),
    Include(NameId, Vec<Expr>),
    Import(Import),
    /// It has a syntax error, which is already reported.
    Broken,
}

pub(super) enum Import {
    /// The path, until [`super::imports`] has followed it.
    Written(String),
    File(BlockId),
    BuiltIn(&'static str),
    /// The error counts only in code that has a use.
    Failed(Box<Diagnostic>),
}

/// The mention of a variable, a function or a class.
pub(super) struct Name {
    pub(super) set: Set,
    /// With its prefixes and dots.
    pub(super) path: String,
    pub(super) span: Span,
    pub(super) block: BlockId,
    pub(super) owner: Option<DefinitionId>,
    /// Whether it stands left of a `<|>`.
    pub(super) has_default: bool,
}

pub(super) struct Lambda {
    pub(super) block: BlockId,
    pub(super) result: Option<Type>,
    pub(super) body: Expr,
}

/// A statement that declares something. The others are only in [`Block::definitions`].
pub(super) enum Statement {
    Include(DefinitionId),
    Panic(Span, Vec<Expr>),
    If(Expr, BlockId, Option<BlockId>),
    For { over_map: bool, items: Expr, body: BlockId },
    Resource(Box<Resource>),
    Edges(Vec<End>),
    Send(Box<[(End, Word); 2]>),
}

/// The name of a field, with its place.
pub(super) type Word = (Arc<str>, Span);

pub(super) struct Resource {
    pub(super) collects: bool,
    pub(super) end: End,
    pub(super) entries: Vec<Entry>,
}

/// The literal items in `Meta:export` and `Meta:seal` of a resource, each with its place.
pub(crate) struct WrittenExport<'t> {
    pub(crate) kind: &'t str,
    pub(crate) span: Span,
    pub(crate) to: Vec<(&'t str, Span)>,
    pub(crate) seal: Vec<(&'t str, Span)>,
}

impl Resource {
    /// `None` if the resource has no `Meta:export`.
    pub(super) fn written_export(&self) -> Option<WrittenExport<'_>> {
        let (to_entry, to) = self.meta_list("export").filter(|_| !self.collects)?;
        let mut export =
            WrittenExport { kind: &self.end.kind, span: to_entry.span, to, seal: Vec::new() };
        if let Some((seal_entry, seal)) = self.meta_list("seal") {
            export.seal = seal;
            // The conditions may keep the two entries apart.
            if to_entry.condition.is_some() || seal_entry.condition.is_some() {
                export.to.clear();
            }
        }
        Some(export)
    }

    /// The last entry for a meta parameter, and the literal texts in its list.
    fn meta_list(&self, name: &str) -> Option<(&Entry, Vec<(&str, Span)>)> {
        self.entries.iter().rev().find_map(|entry| match &entry.setting {
            Setting::Value(Key::Meta(key), value) if **key == *name => {
                let items =
                    if let Node::List(items) = &value.node { items.as_slice() } else { &[] };
                let texts = items.iter().filter_map(|it| Some((it.literal_text()?, it.span)));
                Some((entry, texts.collect()))
            }
            _ => None,
        })
    }
}

/// A kind in lower case, and one name or a list of them.
pub(super) struct End {
    pub(super) kind: String,
    pub(super) span: Span,
    pub(super) names: Expr,
}

/// What the text of a program says about a name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Written<'t> {
    Literal(&'t str),
    /// A computed name, with its fixed start and end.
    Between([&'t str; 2]),
}

impl End {
    /// Each name with its kind and its place.
    pub(super) fn written(&self) -> impl Iterator<Item = (&str, Written<'_>, Span)> {
        let names = match &self.names.node {
            Node::List(items) => items.as_slice(),
            _ => std::slice::from_ref(&self.names),
        };
        names.iter().map(|name| {
            let parts = if let Node::Text(parts) = &name.node { parts.as_slice() } else { &[] };
            let ends = [parts.first(), parts.last()]
                .map(|end| end.and_then(Expr::literal_text).unwrap_or(""));
            (
                &*self.kind,
                name.literal_text().map_or(Written::Between(ends), Written::Literal),
                name.span,
            )
        })
    }
}

impl Statement {
    pub(super) fn later_ends(&self) -> Vec<&End> {
        match self {
            Statement::Edges(ends) => ends[1..].iter().collect(),
            Statement::Resource(resource) => {
                Vec::from_iter(resource.entries.iter().filter_map(|entry| match &entry.setting {
                    Setting::Edge { comes_first: true, other, .. } => Some(other),
                    _ => None,
                }))
            }
            _ => Vec::new(),
        }
    }
}

pub(super) struct Entry {
    pub(super) span: Span,
    pub(super) condition: Option<Expr>,
    pub(super) setting: Setting,
}

pub(super) enum Setting {
    Value(Key, Expr),
    /// `Meta => struct{…}`
    Metas(Expr),
    Edge {
        comes_first: bool,
        notify: bool,
        other: End,
    },
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Key {
    Field(Arc<str>),
    Meta(Arc<str>),
    /// An edge, or a struct of `Meta`, whose value is not known yet. No text has this key.
    Unknown,
}

impl Key {
    /// Whether the key may affect how a resource runs.
    pub(crate) fn is_meta(&self) -> bool {
        !matches!(self, Key::Field(_))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Field(name) => write!(f, "`{name}`"),
            Key::Meta(name) => write!(f, "`Meta:{name}`"),
            Key::Unknown => write!(f, "`Meta`"),
        }
    }
}

pub(super) struct Expr {
    pub(super) span: Span,
    pub(super) node: Node,
}

pub(super) enum Node {
    Literal(Value),
    /// A string with variables in it.
    Text(Vec<Expr>),
    List(Vec<Expr>),
    Map(Vec<[Expr; 2]>),
    Struct(Vec<(Arc<str>, Expr)>),
    Variable(NameId),
    Lambda(LambdaId),
    /// The call of a named function.
    Call(NameId, Vec<Expr>),
    /// The call of a value.
    Apply(Box<Expr>, Vec<Expr>),
    Choice(Box<[Expr; 3]>),
    Not(Box<Expr>),
    Binary(Operator, Box<[Expr; 2]>),
    Index(Box<[Expr; 2]>),
    Field {
        of: Box<Expr>,
        name: Arc<str>,
        is_optional: bool,
    },
}

impl Expr {
    pub(super) fn literal_text(&self) -> Option<&str> {
        match &self.node {
            Node::Literal(Value { data: Data::Str(text), .. }) => Some(text),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Default,
    Or,
    And,
    Equal,
    Unequal,
    Less,
    Greater,
    AtMost,
    AtLeast,
    In,
    Plus,
    Minus,
    Times,
    Divide,
}

/// The strength of the operators that compare.
pub(super) const COMPARES: u8 = 3;

/// Each operator with its text and its strength.
pub(super) const OPERATORS: [(Operator, &str, u8); 14] = [
    (Operator::Default, "<|>", 0),
    (Operator::Or, "or", 1),
    (Operator::And, "and", 2),
    (Operator::Equal, "==", COMPARES),
    (Operator::Unequal, "!=", COMPARES),
    (Operator::Less, "<", COMPARES),
    (Operator::Greater, ">", COMPARES),
    (Operator::AtMost, "<=", COMPARES),
    (Operator::AtLeast, ">=", COMPARES),
    (Operator::In, "in", COMPARES),
    (Operator::Plus, "+", 4),
    (Operator::Minus, "-", 4),
    (Operator::Times, "*", 5),
    (Operator::Divide, "/", 5),
];

impl Operator {
    pub(super) fn text(self) -> &'static str {
        OPERATORS[self as usize].1
    }
}

/// A type as a program writes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Bool,
    Str,
    Int,
    Float,
    List(Box<Type>),
    Map(Box<[Type; 2]>),
    Struct(Vec<(Arc<str>, Type)>),
    /// The parameters, and then the result.
    Function(Vec<Type>),
    /// A letter in the signature of a built-in function, or `?` in a message.
    Open(char),
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Bool => f.write_str("bool"),
            Type::Str => f.write_str("str"),
            Type::Int => f.write_str("int"),
            Type::Float => f.write_str("float"),
            Type::List(item) => write!(f, "[]{item}"),
            Type::Map(parts) => write!(f, "map{{{}: {}}}", parts[0], parts[1]),
            Type::Struct(fields) => {
                let fields = fields.iter().map(|(name, ty)| format!("{name} {ty}"));
                write!(f, "struct{{{}}}", Vec::from_iter(fields).join("; "))
            }
            Type::Function(parts) => {
                let mut parts = Vec::from_iter(parts.iter().map(Type::to_string));
                let result = parts.pop().unwrap_or_default();
                write!(f, "func({}) {result}", parts.join(", "))
            }
            Type::Open(letter) => write!(f, "{letter}"),
        }
    }
}
