//! A compiled mcl program, with the inputs and the files that it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use crate::expand::evaluate::{Note, Scope};
use crate::expand::files::Files;
use crate::expand::form::hash;
use crate::expand::links::{Link, Pattern, Relation, Target};
use crate::mcl::{self, Input, Value, Written};
use quorate_base::diag::Span;
use quorate_base::ident::ResourceId;
use quorate_template::Read;

/// A compiled program.
pub(crate) struct Script {
    pub(super) program: mcl::Program,
    /// The hash of its files.
    pub(super) texts: u64,
    /// The inputs that it mentions.
    pub(in crate::expand) inputs: Vec<Read>,
    /// The files that `deploy.readfile` has asked for.
    pub(super) files: Mutex<BTreeMap<String, FileText>>,
}

impl Script {
    /// The resources that the program can declare.
    pub(in crate::expand) fn patterns(&self) -> Vec<Pattern> {
        let pattern = |(kind, name): (&str, Written<'_>)| match name {
            Written::Literal(name) => Pattern::Exact(ResourceId::new(kind, name)),
            Written::Between(_) => Pattern::Computed(kind.to_owned()),
        };
        BTreeSet::from_iter(self.program.resources().map(|(kind, name, _)| (kind, name)))
            .into_iter()
            .map(pattern)
            .collect()
    }

    /// The links to what would run after the program, as far as its text says.
    pub(super) fn successors(&self) -> Vec<Link> {
        let link = |(kind, name, span): (&str, Written<'_>, Span)| {
            let target = match name {
                Written::Literal(name) => Target::Resource(ResourceId::new(kind, name)),
                // This would also hold up the resources that the program waits for.
                Written::Between(["", ""]) => return None,
                Written::Between(ends) => {
                    Target::Matching(Pattern::Open(kind.to_owned(), ends.map(str::to_owned)))
                }
            };
            Some(Link { relation: Relation::Before, target, span })
        };
        self.program.successors().filter_map(link).collect()
    }

    /// Identifies the texts of the program, and the inputs that they mention.
    pub(super) fn version(&self, scope: Scope<'_>) -> u64 {
        let inputs = self.inputs.iter().map(|read| match scope.input(read) {
            (value, Some(Note::Tainted(taint)), _) => (value, taint.stamp),
            (value, ..) => (value, 0),
        });
        hash(&(self.texts, Vec::from_iter(inputs)))
    }

    /// The first place at which the program mentions an input.
    pub(in crate::expand) fn mention_of(&self, wanted: &Input) -> Option<Span> {
        self.program.inputs().find(|(input, ..)| *input == wanted).map(|(_, span, _)| span)
    }
}

/// See [`crate::mcl::World::file`].
pub(super) type FileText = Option<Result<Value, &'static str>>;

pub(super) fn file_text(files: &dyn Files, path: &str) -> FileText {
    match files.read(path) {
        Ok(bytes) => {
            Some(String::from_utf8(bytes).map(Value::from).map_err(|_| "is not UTF-8 text"))
        }
        Err(_) => files.locate(path).ok().map(|_| Err("is not a file that can be read")),
    }
}

/// An input as a template would name it.
pub(super) fn read_of(input: &Input) -> Read {
    let (root, keys): (_, &[&str]) = match input {
        Input::Host => ("me", &["host"]),
        Input::Labels => ("me", &["labels"]),
        Input::Groups => ("me", &["groups"]),
        Input::Fact(name) => ("me", &["facts", name]),
        Input::Variable(name) => ("vars", &[name]),
        Input::Parameter(name) => ("params", &[name]),
    };
    Read {
        root: root.to_owned(),
        keys: keys.iter().map(|key| (*key).to_owned()).collect(),
        ..Read::default()
    }
}
