//! Parses types.

use std::collections::BTreeSet;

use super::tokens::Sort;
use super::{Parsed, Parser, mistake};
use crate::mcl::syntax::{Tree, Type};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Span, suggest};
use quorate_base::ident::shown;

/// Reads a text that is one type.
pub(in crate::mcl) fn written_type(text: &str) -> Option<Type> {
    alone(text, false)
}

/// Reads the type of a built-in function.
pub(in crate::mcl) fn signature(text: &str) -> Option<Type> {
    alone(text, true)
}

fn alone(text: &str, is_signature: bool) -> Option<Type> {
    let mut tree = Tree::default();
    let mut sink = Findings::default();
    let mut parser =
        Parser { is_signature, ..Parser::new(text, Span::default(), &mut tree, &mut sink) };
    parser.ty().ok().filter(|_| parser.peek().sort == Sort::FileEnd && parser.sink.errors == 0)
}

impl Parser<'_> {
    pub(super) fn optional_type(&mut self) -> Parsed<Option<Type>> {
        (self.peek().sort == Sort::Word || self.is_at("[")).then(|| self.ty()).transpose()
    }

    fn ty(&mut self) -> Parsed<Type> {
        self.deeper(|it| {
            if it.take("[") {
                it.expect("]")?;
                return Ok(Type::List(it.ty()?.into()));
            }
            if it.peek().sort == Sort::Word { it.named_type() } else { it.expected("a type") }
        })
    }

    fn named_type(&mut self) -> Parsed<Type> {
        let word = self.next();
        Ok(match word.text {
            "bool" => Type::Bool,
            "str" => Type::Str,
            "int" => Type::Int,
            "float" => Type::Float,
            "map" => {
                self.expect("{")?;
                let key = self.ty()?;
                self.expect(":")?;
                let parts = [key, self.ty()?];
                self.expect("}")?;
                Type::Map(parts.into())
            }
            "struct" => {
                let mut seen = BTreeSet::new();
                Type::Struct(self.list(["{", ";", "}"], |it| {
                    let (name, span) = it.field_name()?;
                    it.once(&mut seen, format!("the field `{name}`"), span);
                    Ok((name, it.ty()?))
                })?)
            }
            "func" => {
                let mut parts = self.list(["(", ",", ")"], |it| {
                    if it.peek().sort == Sort::Variable {
                        it.new_variable()?;
                    }
                    it.ty()
                })?;
                parts.push(self.ty()?);
                Type::Function(parts)
            }
            "variant" => {
                let help = "write the real type, or leave it out";
                return mistake(word.span, "the type `variant` is not supported", help);
            }
            letter if self.is_signature => Type::Open(letter.as_bytes()[0].into()),
            other => {
                let known = ["bool", "str", "int", "float", "[]T", "map", "struct", "func"];
                let help = suggest(other, known, "known types").unwrap_or_default();
                return mistake(word.span, format!("unknown type `{}`", shown(other)), &help);
            }
        })
    }
}
