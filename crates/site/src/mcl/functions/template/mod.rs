//! `golang.template` fills a template in the syntax of Go's `text/template`.

mod parse;

use self::parse::{LEVELS_MAX, Operand, Parser, Part, Pipeline, Term};
use super::{Call, Function, Row, printf};
use crate::mcl::eval::STEP;
use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::value::{BYTES_MAX, Data, Value};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::shown;

pub(super) const ROWS: &[Row] =
    &[("golang.template", "(str) str", template), ("golang.template", "(str, D) str", template)];

struct Filler<'f, 'c, 'a> {
    call: &'f mut Call<'c, 'a>,
    /// The innermost comes last. `$` alone has an empty name.
    variables: Vec<(&'f str, Value)>,
    /// See [`Pipeline::rest`].
    rest: usize,
    text: String,
}

fn template(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    let data = args.get(1).map_or(Ok(Value::map(Vec::new())), |data| call.read(data));
    let source = args[0].text()?;
    call.evaluator
        .pay(source.len() + 2 * STEP * source.matches(|it: char| !it.is_alphanumeric()).count())?;
    let at_line = |rest: usize, fault: Fault| {
        let line = source[..source.len() - rest].matches('\n').count() + 1;
        let why =
            if args[0].origins.is_empty() { &fault.found.message } else { "it has a mistake" };
        let message = format!("line {line} of the template: {why}");
        let found = Diagnostic { message, ..fault.diagnostic(Span::default()) };
        fault.saying(found)
    };
    let Call { function, place, .. } = *call;
    // A template can call this function again, so each call reserves the stack for all its levels.
    call.evaluator.deeper(4 * LEVELS_MAX, |evaluator| {
        // A preview finds mistakes in the syntax even if the data is unknown.
        let mut parser = Parser { rest: source };
        let parts = parser.template().map_err(|fault| at_line(parser.rest.len(), fault))?;
        let data = data?;
        let call = &mut Call { evaluator, function, place, origins: args[0].origins.clone() };
        let mut filler =
            Filler { call, variables: vec![("", data.clone())], rest: 0, text: String::new() };
        filler
            .parts(&parts, &data)
            .map_err(|fault| at_line(filler.rest, fault).with(&filler.call.origins))?;
        Ok(Value::from(filler.text).with(&filler.call.origins))
    })
}

fn is_true(value: &Value) -> bool {
    match value.data {
        Data::Bool(flag) => flag,
        Data::Int(number) => number != 0,
        Data::Float(number) => number != 0.0,
        _ => value.length().is_ok_and(|length| length > 0),
    }
}

/// The indices or keys, each with its value. A struct counts as a map.
fn pairs(value: &Value) -> Outcome<Vec<(Value, Value)>> {
    Ok(match &value.data {
        Data::Map(entries) => entries.to_vec(),
        Data::Struct(fields) => pairs(&Value::map(
            fields.iter().map(|(name, it)| (Value::from(&**name), it.clone())).collect(),
        ))?,
        _ => (0..).map(Value::count).zip(value.list()?.iter().cloned()).collect(),
    })
}

fn printed(value: &Value) -> String {
    match &value.data {
        Data::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(printed)).join(" ")),
        Data::Map(_) | Data::Struct(_) => {
            let entries = pairs(value).into_iter().flatten();
            let entries =
                entries.map(|(key, value)| format!("{}:{}", printed(&key), printed(&value)));
            format!("map[{}]", Vec::from_iter(entries).join(" "))
        }
        _ => value.to_string(),
    }
}

/// The item of a list or a map, or the field of a struct. A field can start with a capital.
fn part(of: &Value, key: &Value) -> Outcome {
    let Data::Struct(_) = of.data else { return of.item(key) };
    let mut name = key.text()?.to_owned();
    name.get_mut(..1).map(str::make_ascii_lowercase);
    of.field(&name).map_err(|_| Fault::missing(format!("the struct has no field {}", key.quoted())))
}

fn misplaced(why: String) -> Fault {
    Fault::fatal(why, "correct the template")
}

/// Calls a function of Go's templates that needs all its arguments.
fn own(name: &str, args: &[Value]) -> Outcome {
    let order = |a: &Value, b: &Value| {
        if a.what() == b.what() { Ok(a.order(b)) } else { Err(b.is_not(a.what())) }
    };
    Ok(match (name, args) {
        ("not", [only]) => (!is_true(only)).into(),
        ("len", [only]) => Value::count(only.length()?),
        ("index", [of, keys @ ..]) => keys.iter().try_fold(of.clone(), |of, key| part(&of, key))?,
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            others.iter().try_fold(false, |any, it| Ok(any || order(first, it)?.is_eq()))?.into()
        }
        ("ne", [a, b]) => order(a, b)?.is_ne().into(),
        ("lt", [a, b]) => order(a, b)?.is_lt().into(),
        ("le", [a, b]) => order(a, b)?.is_le().into(),
        ("gt", [a, b]) => order(a, b)?.is_gt().into(),
        ("ge", [a, b]) => order(a, b)?.is_ge().into(),
        ("printf", [format, values @ ..]) => {
            printf::filled(format.text()?, values, |verb, value| match value.data {
                Data::Float(number) if verb == 'f' => format!("{number:.6}"),
                _ => printed(value),
            })?
        }
        _ => return Err(misplaced(format!("`{name}` has the wrong number of arguments"))),
    })
}

impl<'f> Filler<'f, '_, '_> {
    fn write(&mut self, text: &str) -> Outcome<()> {
        self.call.evaluator.pay(STEP / 4 + text.len())?;
        self.text += text;
        if self.text.len() > BYTES_MAX { Err(Fault::too_much()) } else { Ok(()) }
    }

    fn parts(&mut self, parts: &[Part<'f>], dot: &Value) -> Outcome<()> {
        for part in parts {
            let outer = self.variables.len();
            match part {
                Part::Text(text) => self.write(text)?,
                Part::Action(pipeline) => {
                    let value = self.action(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.write(&printed(&value))?;
                    }
                    continue;
                }
                Part::If(branches, otherwise) => {
                    let mut chosen = otherwise;
                    for (condition, body) in branches {
                        if is_true(&self.action(condition, dot)?) {
                            chosen = body;
                            break;
                        }
                    }
                    self.parts(chosen, dot)?;
                }
                Part::Range(head, body, otherwise) => self.range(head, [body, otherwise], dot)?,
            }
            self.variables.truncate(outer);
        }
        Ok(())
    }

    fn range(
        &mut self,
        head: &Pipeline<'f>,
        [body, otherwise]: [&[Part<'f>]; 2],
        dot: &Value,
    ) -> Outcome<()> {
        let outer = self.variables.len();
        let whole = self.pipeline(head, dot)?;
        let pairs = pairs(&whole)?;
        self.call.pay_items(2 * pairs.len())?;
        if pairs.is_empty() {
            self.parts(otherwise, dot)?;
        }
        for (key, item) in pairs {
            let values = [item, key].map(|value| value.with(&whole.origins));
            self.bind(head, &values)?;
            self.parts(body, &values[0])?;
            self.variables.truncate(outer);
        }
        Ok(())
    }

    fn action(&mut self, pipeline: &Pipeline<'f>, dot: &Value) -> Outcome {
        let value = self.pipeline(pipeline, dot)?;
        self.bind(pipeline, std::slice::from_ref(&value)).map(|()| value)
    }

    /// Gives values to the variables of a pipeline, from its last one to its first.
    fn bind(&mut self, pipeline: &Pipeline<'f>, values: &[Value]) -> Outcome<()> {
        for (name, value) in pipeline.variables.iter().rev().zip(values.iter().cloned()) {
            if pipeline.assigns {
                *self.variable(name)? = value;
            } else {
                self.variables.push((name, value));
            }
        }
        Ok(())
    }

    fn variable(&mut self, name: &str) -> Outcome<&mut Value> {
        self.call.evaluator.pay(self.variables.len())?;
        let found = self.variables.iter_mut().rfind(|(own, _)| *own == name);
        found
            .map(|(_, value)| value)
            .ok_or_else(|| misplaced(format!("unknown variable `${}`", shown(name))))
    }

    fn pipeline(&mut self, pipeline: &Pipeline<'f>, dot: &Value) -> Outcome {
        self.rest = pipeline.rest;
        let mut piped = None;
        for command in &pipeline.commands {
            piped = Some(self.command(&command[0], &command[1..], piped, dot)?);
        }
        piped.ok_or_else(Fault::unknown)
    }

    fn command(
        &mut self,
        (term, fields): &Operand<'f>,
        operands: &[Operand<'f>],
        piped: Option<Value>,
        dot: &Value,
    ) -> Outcome {
        self.call.evaluator.pay(STEP * (1 + fields.len()))?;
        let mut args = Vec::new();
        for operand in operands {
            let value = self.command(operand, &[], None, dot)?;
            if matches!(
                (term, is_true(&value)),
                (Term::Own("and"), false) | (Term::Own("or"), true)
            ) {
                return Ok(value);
            }
            args.push(value);
        }
        args.extend(piped);
        let value = match term {
            Term::Own("and" | "or") if let Some(last) = args.pop() => last,
            Term::Own(name) => self.own(name, &args)?,
            Term::BuiltIn(same) => {
                let miscounted =
                    || misplaced(format!("{} takes {}", same[0].name, Function::counts(same)));
                let function = Function::choose(same, args.len()).ok_or_else(miscounted)?;
                let value = function.call(self.call.evaluator, self.call.place, args)?;
                self.call.read(&value)?
            }
            _ if !args.is_empty() => {
                return Err(misplaced("only a function takes arguments".to_owned()));
            }
            Term::Dot => dot.clone(),
            Term::Variable(name) => self.variable(name)?.clone(),
            // A literal is as secret, or as foreign, as its template.
            Term::Literal(value) => value.clone().with(&self.call.origins),
            Term::Brackets(inner) => self.pipeline(inner, dot)?,
        };
        fields.iter().try_fold(value, |of, field| part(&of, &(*field).into()))
    }

    fn own(&mut self, name: &str, args: &[Value]) -> Outcome {
        if !matches!(name, "index" | "len" | "not") {
            self.call.evaluator.whole(&args.to_vec().into())?;
        }
        let value = own(name, args)?;
        if let Data::Str(text) = &value.data {
            self.call.evaluator.pay(text.len())?;
        }
        Ok(args.iter().fold(value, |value, argument| value.with(&argument.origins)))
    }
}
