//! Parses a template in Go's syntax.

use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::functions::{self, Function};
use crate::mcl::parse::unescaped;
use crate::mcl::value::Value;
use quorate_base::ident::shown;

/// How many levels of actions and brackets a template can have.
pub(super) const LEVELS_MAX: usize = 32;

const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];
const OWN: [&str; 12] =
    ["and", "eq", "ge", "gt", "index", "le", "len", "lt", "ne", "not", "or", "printf"];

pub(super) enum Part<'t> {
    Text(&'t str),
    Action(Pipeline<'t>),
    /// Each condition with its parts, and the parts of `else`.
    If(Vec<(Pipeline<'t>, Vec<Part<'t>>)>, Vec<Part<'t>>),
    Range(Pipeline<'t>, Vec<Part<'t>>, Vec<Part<'t>>),
}

pub(super) struct Pipeline<'t> {
    /// How many bytes of the template follow its start.
    pub(super) rest: usize,
    pub(super) variables: Vec<&'t str>,
    /// Whether `=` changes a variable that exists.
    pub(super) assigns: bool,
    pub(super) commands: Vec<Vec<Operand<'t>>>,
}

/// A term, and the fields after it.
pub(super) type Operand<'t> = (Term<'t>, Vec<&'t str>);

pub(super) enum Term<'t> {
    Dot,
    Variable(&'t str),
    Literal(Value),
    /// A function of Go's templates.
    Own(&'t str),
    BuiltIn(&'static [Function]),
    Brackets(Pipeline<'t>),
}

#[derive(PartialEq)]
enum Stop {
    Text,
    Else,
    End,
}

pub(super) struct Parser<'t> {
    /// After a mistake, it starts at its place.
    pub(super) rest: &'t str,
}

fn mistake<T>(why: &str) -> Outcome<T> {
    Err(Fault::missing(why))
}

/// Finds `strings.join` by the name `strings_join`.
fn built_in(name: &str) -> Option<&'static [Function]> {
    let found = functions::modules().iter().find_map(|module| {
        let rest = module
            .split('/')
            .try_fold(name, |rest, part| rest.strip_prefix(part)?.strip_prefix('_'));
        functions::find(module, rest?)
    });
    found.or_else(|| functions::find("", name)).filter(|same| same[0].is_in_templates)
}

impl<'t> Parser<'t> {
    pub(super) fn template(&mut self) -> Outcome<Vec<Part<'t>>> {
        match self.parts(0)? {
            (parts, Stop::Text) => Ok(parts),
            _ => mistake("this `else` or `end` has no `if` or `range`"),
        }
    }

    fn take(&mut self, start: &str) -> bool {
        self.rest.strip_prefix(start).map(|rest| self.rest = rest).is_some()
    }

    fn take_after_space(&mut self, start: &str) -> bool {
        self.rest = self.rest.trim_start_matches(SPACE);
        self.take(start)
    }

    fn take_while(&mut self, goes_on: fn(char) -> bool) -> &'t str {
        let taken;
        (taken, self.rest) =
            self.rest.split_at(self.rest.find(|it| !goes_on(it)).unwrap_or(self.rest.len()));
        taken
    }

    fn word(&mut self) -> &'t str {
        self.take_while(|letter| letter.is_alphanumeric() || letter == '_')
    }

    fn keyword(&mut self, word: &str) -> bool {
        self.rest = self.rest.trim_start_matches(SPACE);
        Parser { rest: self.rest }.word() == word && self.take(word)
    }

    fn close(&mut self) -> Outcome<()> {
        if self.take_after_space("-}}") {
            self.rest = self.rest.trim_start_matches(SPACE);
        } else if !self.take("}}") {
            return mistake("expected `}}`");
        }
        Ok(())
    }

    fn parts(&mut self, level: usize) -> Outcome<(Vec<Part<'t>>, Stop)> {
        let mut all = Vec::new();
        while let Some((text, rest)) = self.rest.split_once("{{") {
            let trimmed = rest.strip_prefix('-').filter(|rest| rest.starts_with(SPACE));
            all.push(Part::Text(if trimmed.is_some() {
                text.trim_end_matches(SPACE)
            } else {
                text
            }));
            self.rest = trimmed.unwrap_or(rest);
            if self.take_after_space("/*") {
                let Some((_, rest)) = self.rest.split_once("*/") else {
                    return mistake("the comment has no end");
                };
                self.rest = rest;
                self.close()?;
            } else if self.keyword("end") {
                return self.close().map(|()| (all, Stop::End));
            } else if self.keyword("else") {
                return Ok((all, Stop::Else));
            } else if self.keyword("if") {
                all.push(self.branches(level + 1)?);
            } else if self.keyword("range") {
                let head = self.action(level + 1, 2)?;
                let (body, stop) = self.parts(level + 1)?;
                all.push(Part::Range(head, body, self.otherwise(stop, level + 1)?));
            } else {
                all.push(Part::Action(self.action(level, 1)?));
            }
        }
        all.push(Part::Text(std::mem::take(&mut self.rest)));
        Ok((all, Stop::Text))
    }

    fn branches(&mut self, level: usize) -> Outcome<Part<'t>> {
        let mut all = Vec::new();
        loop {
            let condition = self.action(level, 1)?;
            let (body, stop) = self.parts(level)?;
            all.push((condition, body));
            if stop != Stop::Else || !self.keyword("if") {
                return Ok(Part::If(all, self.otherwise(stop, level)?));
            }
        }
    }

    fn otherwise(&mut self, stop: Stop, level: usize) -> Outcome<Vec<Part<'t>>> {
        let (parts, stop) = if stop == Stop::Else {
            self.close().and_then(|()| self.parts(level))?
        } else {
            (Vec::new(), stop)
        };
        if stop == Stop::End { Ok(parts) } else { mistake("expected `{{ end }}`") }
    }

    fn action(&mut self, level: usize, variables_max: usize) -> Outcome<Pipeline<'t>> {
        let start = self.rest;
        let mut variables = Vec::new();
        while variables.len() < variables_max
            && (variables.is_empty() || self.take_after_space(","))
            && self.take_after_space("$")
        {
            variables.push(self.word());
        }
        let assigns = self.take_after_space("=");
        if variables.is_empty() || !(assigns || self.take(":=")) {
            variables.clear();
            self.rest = start;
        }
        let pipeline = Pipeline { variables, assigns, ..self.pipeline(level)? };
        self.close().map(|()| pipeline)
    }

    fn pipeline(&mut self, level: usize) -> Outcome<Pipeline<'t>> {
        if level > LEVELS_MAX {
            return Err(Fault::fatal(
                format!("it has more than {LEVELS_MAX} levels"),
                "compute the values in mcl",
            ));
        }
        let rest = self.rest.len();
        let mut commands = Vec::new();
        while commands.is_empty() || self.take_after_space("|") {
            let mut command = vec![self.operand(level)?];
            let goes_on = |rest: &str| {
                !rest.is_empty() && !rest.starts_with(['|', ')', '}']) && !rest.starts_with("-}}")
            };
            while self.rest.starts_with(SPACE) && goes_on(self.rest.trim_start_matches(SPACE)) {
                command.push(self.operand(level)?);
            }
            commands.push(command);
        }
        Ok(Pipeline { rest, variables: Vec::new(), assigns: false, commands })
    }

    fn operand(&mut self, level: usize) -> Outcome<Operand<'t>> {
        let mut fields = Vec::new();
        let term = if self.take_after_space("(") {
            let inner = self.pipeline(level + 1)?;
            if !self.take_after_space(")") {
                return mistake("expected `)`");
            }
            Term::Brackets(inner)
        } else if self.take("$") {
            Term::Variable(self.word())
        } else if self.take(".") {
            fields.extend(Some(self.word()).filter(|field| !field.is_empty()));
            Term::Dot
        } else {
            self.word_or_literal()?
        };
        while self.take(".") {
            fields.push(self.word());
        }
        Ok((term, fields))
    }

    fn word_or_literal(&mut self) -> Outcome<Term<'t>> {
        if self.take("\"") {
            return self.string().map(Term::Literal);
        }
        if self.take("`") {
            let text = self.take_while(|letter| letter != '`');
            return if self.take("`") {
                Ok(Term::Literal(text.into()))
            } else {
                mistake("the string has no end")
            };
        }
        if self.rest.starts_with(|first: char| first.is_ascii_digit() || first == '-') {
            let text = self.take_while(|letter| letter.is_ascii_digit() || "-.".contains(letter));
            // As in Go, a number that starts with 0 is octal.
            let base = if text.trim_start_matches('-').starts_with('0') { 8 } else { 10 };
            return match (i64::from_str_radix(text, base), text.parse()) {
                (Ok(whole), _) => Ok(Term::Literal(whole.into())),
                (_, Ok(fraction)) if text.contains('.') => {
                    Value::finite(fraction).map(Term::Literal)
                }
                _ => mistake("the number is not valid"),
            };
        }
        match self.word() {
            "" => mistake("expected a value"),
            word @ ("true" | "false") => Ok(Term::Literal((word == "true").into())),
            word if OWN.contains(&word) => Ok(Term::Own(word)),
            word => built_in(word).map(Term::BuiltIn).ok_or_else(|| {
                let own = OWN.join(", ");
                let help = format!("write .FIELD, if, range, {own}, or a name like strings_join");
                Fault::fatal(format!("`{}` is not supported", shown(word)), &help)
            }),
        }
    }

    fn string(&mut self) -> Outcome {
        let mut text = String::new();
        loop {
            text += self.take_while(|letter| !matches!(letter, '"' | '\\' | '\n'));
            match self.rest.as_bytes() {
                _ if self.take("\"") => return Ok(text.into()),
                [b'\\', letter, ..] if let Some(meant) = unescaped(*letter) => text.push(meant),
                _ => return mistake("the string has an unknown escape, or no end in its line"),
            }
            self.rest = &self.rest[2..];
        }
    }
}
