//! Gives one evaluation the values of its host, and notes what it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::PoisonError;

use super::script::{FileText, Script, file_text, read_of};
use super::{Answers, Queries};
use crate::expand::classes;
use crate::expand::evaluate::{self, Note, Taint};
use crate::expand::filler::Context;
use crate::mcl::{Answer, Fault, Input, Origin, Origins, Query, Type, Value, World};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::ResourceId;
use quorate_kinds::builtin::value::VALUE;
use quorate_template::Read;

/// How many queries a host can follow, and how many of them can be commands.
const QUERIES_MAX: usize = 1_000;
const COMMANDS_MAX: usize = 32;

/// All that has decided the result of an evaluation.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) inputs: Vec<(Read, evaluate::Input)>,
    /// The files and directories of the site.
    pub(super) files: BTreeSet<String>,
    /// Each query with its name in messages, and with its answer.
    pub(super) queries: BTreeMap<Query, (String, Option<Answer>)>,
}

pub(super) struct HostWorld<'a> {
    pub(super) script: &'a Script,
    pub(super) context: Context<'a>,
    pub(super) answers: &'a Answers,
    /// The queries of all uses so far.
    pub(super) queries: &'a mut Queries,
    pub(super) seen: Seen,
    pub(super) converted: BTreeMap<Input, (Type, Result<Value, Fault>)>,
    /// One for each [`Origin::Private`].
    pub(super) taints: Vec<Taint>,
}

impl HostWorld<'_> {
    pub(super) fn taint(&self, origins: &Origins) -> Taint {
        let mut all = Taint::default();
        origins.private().for_each(|number| all.add(&self.taints[number]));
        all
    }

    /// Warns where `yes` or `no` of YAML has become the text `true` or `false`.
    pub(super) fn surprises(&self) -> Vec<Diagnostic> {
        let is_word = |input| {
            matches!(
                self.context.scope.input(&read_of(input)).0.as_deref(),
                Some(quorate_template::Value::Word(_))
            )
        };
        let words =
            self.converted.iter().filter(|(input, (ty, _))| *ty == Type::Str && is_word(input));
        let warning = |span| {
            Diagnostic::warning(
                span,
                "a word such as `no` in the site gives `false` or `true` here",
            )
            .with_help("put that word in quotes")
        };
        words.filter_map(|(input, _)| self.script.mention_of(input)).map(warning).collect()
    }

    /// Puts the text of a secret `value` under the rules for secrets. `ready` stays public, so that
    /// an `if` can wait for it.
    fn with_origin(&mut self, query: &Query, answer: Option<Answer>) -> Option<Answer> {
        let (Query::Sent(name), Some(Answer::Secret(text))) = (query, &answer) else {
            return answer;
        };
        let secrets = [ResourceId::new(VALUE, name.as_str()).to_string()].into();
        let taint = Taint { secrets, ..Taint::default() };
        let number = self.taints.iter().position(|known| *known == taint).unwrap_or_else(|| {
            self.taints.push(taint);
            self.taints.len() - 1
        });
        let text = Value::from(text.as_str()).with(&Origins::of(Origin::Private(number)));
        Some(Answer::Value(Value::structure([("value", text), ("ready", true.into())])))
    }

    fn convert(&mut self, read: Read, ty: &Type) -> Result<Value, Fault> {
        let state = self.context.scope.input(&read);
        let name = read.path();
        if !self.seen.inputs.iter().any(|(known, _)| *known == read) {
            self.seen.inputs.push((read, state.clone()));
        }
        let (value, note, _) = state;
        let origins = match note {
            Some(Note::Failed(why)) => return Err(Fault::fatal("", "").saying(why)),
            Some(Note::Unset(why)) => return Err(Fault::missing("").saying(why)),
            Some(Note::Tainted(taint)) => {
                self.taints.push(taint);
                Origins::of(Origin::Private(self.taints.len() - 1))
            }
            None => Origins::default(),
        };
        let Some(value) = value.filter(|value| **value != quorate_template::Value::None) else {
            return Err(Fault::missing(format!("${name} has no value on this host")));
        };
        let json = classes::json_of((*value).clone()).parse().unwrap_or_default();
        match Value::of_json(&json, ty) {
            _ if self.taint(&origins).is_unknown => Ok(Value::unknown(origins)),
            Ok(value) => Ok(value.with(&origins)),
            Err(why) => Err(Fault::fatal(
                format!("${name} {why}"),
                "correct its value in the site, or its use here",
            )),
        }
    }
}

impl World for HostWorld<'_> {
    fn input(&mut self, input: &Input, ty: &Type) -> Result<Value, Fault> {
        if let Some((_, known)) = self.converted.get(input).filter(|(own, _)| own == ty) {
            return known.clone();
        }
        let value = self.convert(read_of(input), ty);
        self.converted.insert(input.clone(), (ty.clone(), value.clone()));
        value
    }

    fn ask(
        &mut self,
        query: Query,
        call: &dyn Display,
        span: Span,
    ) -> Result<Option<Answer>, Fault> {
        if let Some((_, answer)) = self.seen.queries.get(&query) {
            let answer = answer.clone();
            return Ok(self.with_origin(&query, answer));
        }
        if !self.queries.contains_key(&query) {
            let is_command = |query: &&Query| matches!(query, Query::Command(_));
            let commands = || self.queries.keys().filter(is_command).count();
            if self.queries.len() >= QUERIES_MAX
                || (is_command(&&query) && commands() >= COMMANDS_MAX)
            {
                let message = format!(
                    "a host can follow at most {QUERIES_MAX} live values, {COMMANDS_MAX} of them \
                     commands"
                );
                return Err(Fault::fatal(message, "read several values from one file"));
            }
        }
        let name = format!("{call} at {}", self.context.scope.sources.place(span));
        let answer = self.answers.get(&query).cloned();
        self.queries.insert(query.clone(), name.clone());
        self.seen.queries.insert(query.clone(), (name, answer.clone()));
        Ok(self.with_origin(&query, answer))
    }

    fn file(&mut self, path: &str) -> FileText {
        self.seen.files.insert(path.to_owned());
        let mut files = self.script.files.lock().unwrap_or_else(PoisonError::into_inner);
        files
            .entry(path.to_owned())
            .or_insert_with(|| file_text(&*self.context.source.files, path))
            .clone()
    }

    fn locate(&mut self, path: &str) -> Option<String> {
        self.seen.files.insert(path.to_owned());
        self.context.source.files.locate(path).ok()
    }

    fn private_names(&self, origins: &Origins) -> String {
        self.taint(origins).names()
    }

    fn is_preview(&self) -> bool {
        self.context.is_preview
    }
}
