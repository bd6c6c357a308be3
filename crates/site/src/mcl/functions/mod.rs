//! The built-in functions. Each file has a table with the names, the types and the code of some.

mod collections;
mod host;
mod numbers;
pub(super) mod printf;
mod template;
mod texts;
mod time;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use super::eval::{Evaluator, decided_by};
use super::fault::{Fault, Outcome};
use super::frames::FrameId;
use super::parse::signature;
use super::syntax::{Name, NameId, Type};
use super::value::{Data, ITEM_BYTES, Origin, Origins, Value};
use super::world::{Answer, Query};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::counted;

/// The other name of the module `strings`.
const GO_STRINGS: &str = "golang/strings";
/// The stack that a call needs, as a number of expressions.
const CALL_LEVELS: usize = 4;

type Code = fn(&mut Call<'_, '_>, &[Value]) -> Outcome;

/// The module and the name, the type, and the code. In a type, each letter stands for one type:
/// `N` for a number, `S` for one with a length, `D` for one without functions, and others for any.
type Row = (&'static str, &'static str, Code);

/// How the check finds the types of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Typing {
    Plain,
    /// It takes its parameter any number of times.
    Repeated,
    /// The first argument says what follows.
    Format,
    /// The result is converted to the type of its uses.
    Conversion,
}

/// How much of its arguments a function reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    /// Its result has all their origins, and is unknown if any part of them is.
    All,
    /// The code looks at the parts by itself.
    Surface,
    /// Like `All`, and the arguments choose what is read on the host.
    Query,
    /// Like `Query`, and the result comes from other hosts.
    OtherHosts,
}

pub(super) struct Function {
    module: &'static str,
    short: &'static str,
    /// With the usual prefix.
    pub(super) name: &'static str,
    /// The parameters, and then the result.
    pub(super) parts: Vec<Type>,
    pub(super) typing: Typing,
    reads: Reads,
    /// Whether a template can call it.
    is_in_templates: bool,
    code: Code,
}

static ALL: LazyLock<Vec<Function>> = LazyLock::new(|| {
    let tables: [(&[Row], Typing, Reads, bool); 11] = [
        (collections::ROWS, Typing::Plain, Reads::Surface, true),
        (collections::CONCAT, Typing::Repeated, Reads::Surface, true),
        (texts::ROWS, Typing::Plain, Reads::All, true),
        (texts::JSON, Typing::Conversion, Reads::All, true),
        (numbers::ROWS, Typing::Plain, Reads::All, true),
        (printf::ROWS, Typing::Format, Reads::All, true),
        (template::ROWS, Typing::Plain, Reads::Surface, true),
        (time::ROWS, Typing::Plain, Reads::All, true),
        (host::FIXED, Typing::Plain, Reads::Query, true),
        (host::LIVE, Typing::Plain, Reads::Query, false),
        (host::WORLD, Typing::Plain, Reads::OtherHosts, false),
    ];
    let mut all = Vec::new();
    for (rows, typing, reads, is_in_templates) in tables {
        for &(path, ty, code) in rows {
            let (module, short) = path.split_once('.').unwrap_or(("", path));
            let name = path.rsplit('/').next().unwrap_or(path);
            let Some(Type::Function(parts)) = signature(&format!("func{ty}")) else {
                unreachable!("each test of a function reads all signatures, also that of {path}");
            };
            all.push(Function { module, short, name, parts, typing, reads, is_in_templates, code });
        }
    }
    all
});

/// The functions of one module, grouped by name.
fn of_module(module: &str) -> impl Iterator<Item = &'static [Function]> {
    let module = if module == GO_STRINGS { "strings" } else { module };
    ALL.chunk_by(|a, b| a.name == b.name).filter(move |same| same[0].module == module)
}

/// The module `""` needs no import.
pub(super) fn find(module: &str, name: &str) -> Option<&'static [Function]> {
    of_module(module).find(|same| same[0].short == name)
}

pub(super) fn names(module: &str) -> Vec<&'static str> {
    of_module(module).map(|same| same[0].short).collect()
}

pub(super) fn modules() -> &'static BTreeSet<&'static str> {
    static MODULES: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
        ALL.iter().map(|it| it.module).filter(|it| !it.is_empty()).chain([GO_STRINGS]).collect()
    });
    &MODULES
}

impl Function {
    fn takes_more(&self) -> bool {
        matches!(self.typing, Typing::Repeated | Typing::Format)
    }

    /// Chooses among the functions of one name by the number of arguments.
    pub(super) fn choose(same: &[Function], count: usize) -> Option<&Function> {
        same.iter().find(|it| count + 1 == it.parts.len() || (it.takes_more() && count > 0))
    }

    /// Says how many arguments the functions of one name take.
    pub(super) fn counts(same: &[Function]) -> String {
        match same {
            [first, .., last] => {
                format!("{} to {} arguments", first.parts.len() - 1, last.parts.len() - 1)
            }
            [only] if !only.takes_more() => counted(only.parts.len() - 1, "argument"),
            _ => "at least 1 argument".to_owned(),
        }
    }

    pub(super) fn call(
        &'static self,
        evaluator: &mut Evaluator<'_>,
        place: (FrameId, NameId),
        mut arguments: Vec<Value>,
    ) -> Outcome {
        let mut origins = Origins::default();
        for argument in &mut arguments {
            if self.reads != Reads::Surface {
                *argument = evaluator.whole(argument)?;
            }
            origins.add(&argument.origins);
        }
        evaluator.deeper(CALL_LEVELS, |evaluator| {
            let mut call = Call { evaluator, function: self, place, origins };
            let outcome = call.run(&arguments);
            decided_by(outcome, &call.origins)
        })
    }
}

/// One call of a built-in function.
struct Call<'c, 'a> {
    evaluator: &'c mut Evaluator<'a>,
    function: &'static Function,
    place: (FrameId, NameId),
    /// The origins of the result.
    origins: Origins,
}

impl<'a> Call<'_, 'a> {
    fn name(&self) -> &'a Name {
        &self.evaluator.program.tree.names[self.place.1]
    }

    fn run(&mut self, arguments: &[Value]) -> Outcome {
        let Function { name, reads, code, .. } = self.function;
        if matches!(reads, Reads::Query | Reads::OtherHosts) {
            self.evaluator.public(name, &self.origins)?;
            if self.origins.has_other_hosts() {
                let found = Diagnostic::warning(
                    self.name().span,
                    format!("another host chooses the argument of {name}"),
                );
                self.evaluator
                    .warn(found.with_help("use a variable or a label, unless you trust all hosts"));
            }
        }
        if *reads == Reads::OtherHosts {
            self.origins.add(&Origins::of(Origin::OtherHosts));
        }
        if let [.., function @ Value { data: Data::Function(id, _), .. }] = arguments
            && arguments.iter().any(Value::is_unknown)
            && self.evaluator.world.is_preview()
        {
            let tree = &self.evaluator.program.tree;
            let count = tree.blocks[tree.lambdas[*id].block].parameters;
            let tried = self.apply(function, &vec![&Data::Unknown.into(); count]);
            self.origins.add(&self.evaluator.foreign_part(&tried));
        }
        if *reads != Reads::Surface && arguments.iter().any(Value::is_unknown) {
            return Ok(Data::Unknown.into());
        }
        let value = code(self, arguments)?;
        if let (Reads::All, Data::Str(text)) = (reads, &value.data) {
            self.evaluator.pay(text.len())?;
        }
        Ok(value)
    }

    /// Pays for a list before it is made.
    fn pay_items(&mut self, count: usize) -> Outcome<()> {
        self.evaluator.pay(count.saturating_mul(ITEM_BYTES))
    }

    /// Reads all parts of a value, which must be known.
    fn read(&mut self, value: &Value) -> Outcome {
        let whole = self.evaluator.whole(value)?;
        self.origins.add(&whole.origins);
        if whole.is_unknown() { Err(Fault::unknown()) } else { Ok(whole) }
    }

    fn apply(&mut self, function: &Value, arguments: &[&Value]) -> Outcome {
        let arguments = arguments.iter().map(|it| Value::clone(it).with(&self.origins)).collect();
        self.evaluator.apply(function, arguments, (self.place.0, self.name().span))
    }

    fn unparsed(&self, text: &Value, wanted: &str) -> Fault {
        Fault::missing(format!("{}: {} is not {wanted}", self.function.name, text.quoted()))
    }

    fn misused(&self, rule: &str) -> Fault {
        Fault::fatal(format!("{}: {rule}", self.function.name), "correct the argument")
    }

    /// Looks up a query. Messages name it with `subject`.
    fn ask(&mut self, query: Query, subject: Option<&Value>) -> Outcome<Answer> {
        let name = self.function.name;
        let call = fmt::from_fn(|f| match subject {
            Some(subject) => write!(f, "{name}({})", subject.quoted()),
            None => f.write_str(name),
        });
        if !matches!(query, Query::Directory(_)) {
            self.origins.add(&Origins::of(Origin::Live(name)));
        }
        self.evaluator.live_reads += 1;
        match self.evaluator.world.ask(query, &call, self.name().span)? {
            None => Err(Fault::unknown()),
            Some(Answer::Missing) => Err(Fault::missing(format!("{call}: it does not exist"))),
            Some(Answer::Failed(why)) => Err(Fault::fatal(
                format!("{call}: {why}"),
                "correct the call, or remove the cause and run `quorate retry`",
            )),
            Some(answer) => Ok(answer),
        }
    }

    fn live(&mut self, query: Query, subject: Option<&Value>) -> Outcome {
        if let Answer::Value(value) = self.ask(query, subject)? {
            Ok(value)
        } else {
            Err(Fault::unknown())
        }
    }
}
