//! All that an evaluation reads besides its program.

use std::fmt;

use jiff::tz::TimeZone;

use super::fault::Fault;
use super::syntax::Type;
use super::value::{Origins, Value};
use quorate_base::diag::Span;

/// A value that the site gives to a program.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Input {
    Host,
    Labels,
    Groups,
    Fact(String),
    Variable(String),
    Parameter(String),
}

impl Input {
    /// The type of an input whose uses do not decide it.
    pub(super) fn usual_type(&self) -> Option<Type> {
        let map = || Type::Map([Type::Str, Type::Str].into());
        let list = || Type::List(Type::Str.into());
        Some(match self {
            Input::Labels => map(),
            Input::Groups => list(),
            Input::Fact(name) if name == "addresses" => map(),
            Input::Fact(name) if name == "os_like" => list(),
            Input::Parameter(name) if name == "name" => Type::Str,
            _ => return None,
        })
    }
}

/// Something that can change while the agent runs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    Now,
    Zone,
    File(String),
    Exists(String),
    /// The home directory of a user. An empty name means the agent's user.
    Home(String),
    Command(String),
    Environment,
    Load,
    Uptime,
    Key(String),
    KeyByHost(String),
    Exports(&'static str),
    /// What the `value` with this name has sent.
    Sent(String),
    /// A directory in the state directory.
    Directory(String),
}

#[derive(Clone, PartialEq)]
pub enum Answer {
    Value(Value),
    /// The text of a secret `value`. `World::ask` turns it into a value with a private origin.
    Secret(String),
    Zone(TimeZone),
    Missing,
    /// The text quotes no argument and no content.
    Failed(String),
}

/// The host, as one evaluation sees it. Nothing changes during an evaluation.
pub(crate) trait World {
    fn input(&mut self, input: &Input, ty: &Type) -> Result<Value, Fault>;
    /// Notes a query, and returns its answer if there is one. `call` names it in the status.
    fn ask(
        &mut self,
        query: Query,
        call: &dyn fmt::Display,
        span: Span,
    ) -> Result<Option<Answer>, Fault>;
    /// The text of a file of the site. `None` if there is no such file.
    fn file(&mut self, path: &str) -> Option<Result<Value, &'static str>>;
    /// Where a directory of the site is on this host.
    fn locate(&mut self, path: &str) -> Option<String>;
    /// Names the secrets and outputs among `origins`.
    fn private_names(&self, origins: &Origins) -> String;
    /// Whether nobody follows the queries.
    fn is_preview(&self) -> bool;
}
