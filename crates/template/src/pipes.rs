//! The signature of a filter, a test, a method or a function, and how the arguments of a call
//! are bound to it. `filters/` has the table of all of them.

use super::eval::{Found, Run};
use super::vars::Val;

/// How a template calls a [`Pipe`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Filter,
    Test,
    Method,
    /// A method that returns a pair: its changed list or map, and its result.
    Change,
    Function,
}

/// A filter, a test, a method or a function.
#[derive(Debug)]
pub(crate) struct Pipe {
    pub(super) name: &'static str,
    /// The names of the arguments. `*` gets a list of all further ones without a name, and `**`
    /// gets a map of those with other names.
    pub(super) takes: &'static [&'static str],
    /// How many of the first arguments are required.
    pub(super) needs: usize,
    pub(super) run: Function,
}

/// An argument, with its name if it has one.
pub(crate) type Argument<T> = (Option<String>, T);

pub(crate) type Given<'g, 'v> = &'g [Option<Val<'v>>];

type Function = for<'v> fn(&mut Run<'v>, &Val<'v>, Given<'_, 'v>) -> Found<'v>;

pub(crate) const fn pipe(
    name: &'static str,
    takes: &'static [&'static str],
    needs: usize,
    run: Function,
) -> Pipe {
    Pipe { name, takes, needs, run }
}

impl Kind {
    pub(super) fn noun(self) -> &'static str {
        match self {
            Kind::Filter => "filter",
            Kind::Test => "test",
            Kind::Method | Kind::Change => "method",
            Kind::Function => "function",
        }
    }
}

impl Pipe {
    /// Describes the arguments, for an error message.
    pub(super) fn usage(&self, kind: Kind) -> String {
        let subject = format!("the {} `{}`", kind.noun(), self.name);
        match self.takes {
            [] => format!("{subject} takes no arguments"),
            takes => format!("{subject} takes the arguments ({})", takes.join(", ")),
        }
    }

    /// If an argument names another filter or a test: its kind, and the index of the argument.
    pub(super) fn applies(&self) -> Option<(Kind, usize)> {
        let at = |name| self.takes.iter().position(|own| *own == name);
        Some(Kind::Filter).zip(at("filter")).or(Some(Kind::Test).zip(at("test")))
    }

    /// Whether the result stays a text in a variable, even if it spells another value.
    pub(super) fn fixes_text(&self) -> bool {
        matches!(self.name, "string" | "to_json" | "to_nice_json" | "to_yaml" | "to_nice_yaml")
    }

    /// Puts arguments into the order of [`Pipe::takes`]. `None` if they do not fit.
    pub(super) fn bind<T>(
        &self,
        arguments: Vec<Argument<T>>,
        list: impl FnOnce(Vec<T>) -> T,
        map: impl FnOnce(Vec<(String, T)>) -> T,
    ) -> Option<Vec<Option<T>>> {
        let place = |name: &str| self.takes.iter().position(|own| *own == name);
        let unnamed = place("*").or(place("**")).unwrap_or(self.takes.len());
        let mut given: Vec<Option<T>> = self.takes.iter().map(|_| None).collect();
        let mut further = Vec::new();
        let mut others = Vec::new();
        for (at, (name, value)) in arguments.into_iter().enumerate() {
            match (name.as_deref().map_or((at < unnamed).then_some(at), place), name) {
                (Some(at), _) => given[at].replace(value).is_none().then_some(())?,
                (None, None) => further.push(value),
                (None, Some(name)) => others.push((name, value)),
            }
        }
        if !further.is_empty() {
            given[place("*")?] = Some(list(further));
        }
        if !others.is_empty() {
            given[place("**")?] = Some(map(others));
        }
        given[..self.needs].iter().all(Option::is_some).then_some(given)
    }
}
