//! Finds mistakes in a compiled template without evaluating it. The type of each expression follows
//! from the variables of the scope: for example, every label is a text.

use super::compiled::Compiled;
use super::eval::mismatch;
use super::tree::{Expr, Line, Op, Part, Target};
use super::{AtLine, CompileError, Dialect, Finding, Scope, Use, Value};
use quorate_base::diag;

/// A name of a site with the keys after it. `None` stands for any key or item.
pub(crate) type Path<'t> = Vec<Option<&'t str>>;

/// How many keys of a [`Path`], and how many locals, the lint of a site follows.
const FOLLOWED_MAX: usize = 256;

const ME: &[&str] = &["facts", "host", "labels"];
const EXPORT: &[&str] = &["channel", "fields", "host", "host_labels", "kind", "labels", "name"];
/// The names that an export has, for messages.
pub const EXPORT_NAMES: &str =
    "`name`, `kind`, `host`, `channel`, `fields.FIELD`, `labels.KEY` and `host_labels.KEY`";
const LOOP: &[&str] = &["first", "index", "index0", "last", "length"];

/// The most that is known about a value before the evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Type<'t> {
    /// A value of the site.
    Site(Path<'t>),
    /// The result of `items` for a map of the site, and one of its items.
    Pairs(Path<'t>),
    Pair(Path<'t>),
    Unknown,
    /// The expression never has a value.
    Undefined,
    /// A boolean. It has a known value only if it tests whether an undefined name is defined.
    Bool(Option<bool>),
    Int,
    Text,
    List(Box<Type<'t>>),
    /// A map from texts to texts.
    Labels,
    /// A map from names to lists of exports.
    Lists,
    /// A map with exactly these keys.
    Record(&'static [&'static str]),
}

impl Use {
    /// The use of a value that is compared with `side`, if that is a fact with a known type.
    fn beside_fact(side: &Type<'_>) -> Option<Use> {
        let Type::Site(path) = side else { return None };
        let name = match path[..] {
            [Some("me"), Some("facts"), Some(name)] | [Some("ansible_facts"), Some(name)] => name,
            [Some(name)] => name.strip_prefix("ansible_")?,
            _ => return None,
        };
        match name {
            "cpus" | "memory_mb" => Some(Use::EqualsNumberFact),
            "arch" | "ip" | "ip6" | "kernel" | "os" | "os_codename" | "os_version" => {
                Some(Use::EqualsStringFact)
            }
            "distribution_version" | "distribution_major_version" => Some(Use::EqualsStringFact),
            _ => None,
        }
    }

    fn finding(self, line: usize) -> Finding {
        match self {
            Use::EqualsStringFact | Use::EqualsNumberFact => Finding::mistake(line, self.warning()),
            _ => Finding::warning(line, self.warning()),
        }
    }
}

impl<'t> Type<'t> {
    fn of(value: &Value) -> Type<'t> {
        match value {
            Value::Bool(_) => Type::Bool(None),
            Value::Int(_) => Type::Int,
            Value::Str(_) => Type::Text,
            Value::List(items) => {
                let item = items.iter().map(Type::of).reduce(Type::either);
                Type::List(Box::new(item.unwrap_or(Type::Unknown)))
            }
            _ => Type::Unknown,
        }
    }

    /// The type of a variable, or of a key in a [`Type::Record`].
    fn of_name(name: &str) -> Type<'t> {
        match name {
            "me" => Type::Record(ME),
            "exports" => Type::List(Box::new(Type::Record(EXPORT))),
            "lists" => Type::Lists,
            "labels" | "host_labels" => Type::Labels,
            // Hosts have no facts.
            "facts" => Type::Record(&[]),
            "fields" => Type::Unknown,
            "first" | "last" => Type::Bool(None),
            "index" | "index0" | "length" => Type::Int,
            _ => Type::Text,
        }
    }

    fn either(self, other: Self) -> Type<'t> {
        if self == other { self } else { Type::Unknown }
    }

    /// The type of the items that a loop over this value gets.
    fn item(self) -> Type<'t> {
        match self {
            Type::List(item) => *item,
            Type::Site(path) => Type::below(path, None),
            Type::Pairs(path) => Type::Pair(path),
            Type::Labels | Type::Record(_) => Type::Text,
            _ => Type::Unknown,
        }
    }

    fn below(mut path: Path<'t>, key: Option<&'t str>) -> Self {
        path.push(key);
        match path[..] {
            [Some("me"), Some("labels")] => Type::Labels,
            _ if path.len() > FOLLOWED_MAX => Type::Unknown,
            _ => Type::Site(path),
        }
    }

    /// The name of a scalar type, for messages.
    fn scalar(&self) -> Option<&'static str> {
        match self {
            Type::Bool(_) => Some("true or false"),
            Type::Int => Some("a number"),
            Type::Text => Some("a string"),
            _ => None,
        }
    }

    fn truth(&self) -> Option<bool> {
        if let Type::Bool(truth) = self { *truth } else { None }
    }
}

/// Returns all findings, in the order of their lines.
pub(crate) fn findings(compiled: &Compiled, scope: Scope) -> Vec<Finding> {
    sorted(compiled, Lint::run(compiled, scope.names()).found)
}

/// See [`super::SiteTemplate::findings`].
pub(crate) fn of_site(
    compiled: &Compiled,
    exported: &[&'static str],
    is_printed: bool,
    is_surprising: &dyn Fn(&Path<'_>, Use) -> bool,
) -> Vec<Finding> {
    let Lint { mut found, uses, .. } = Lint::run(compiled, exported);
    let is_printed = is_printed || compiled.single().is_none();
    let uses = uses.iter().filter(|(.., usage)| is_printed || *usage != Use::Printed);
    let uses = uses.filter(|(_, path, usage)| is_surprising(path, *usage));
    found.extend(uses.map(|(line, _, usage)| usage.finding(*line)));
    sorted(compiled, found)
}

/// See [`super::SiteTemplate::alias`].
pub(crate) fn alias(compiled: &Compiled) -> Option<Path<'_>> {
    let mut lint = Lint { dialect: compiled.dialect, ..Lint::default() };
    if let Type::Site(path) = lint.expr(compiled.single()?) { Some(path) } else { None }
}

fn sorted(compiled: &Compiled, mut found: Vec<Finding>) -> Vec<Finding> {
    found.extend_from_slice(&compiled.warnings);
    found.sort();
    found.dedup();
    found
}

/// Returns the first unknown variable that no `default` or `is defined` guards.
pub(crate) fn unknown_variable(compiled: &Compiled, scope: Scope) -> Option<AtLine<CompileError>> {
    Lint::run(compiled, scope.names()).unknown
}

/// Whether the result may depend on the host.
pub(crate) fn reads_me(compiled: &Compiled) -> bool {
    Lint::run(compiled, Scope::Host.names()).reads_me
}

#[derive(Default)]
struct Lint<'t> {
    dialect: Dialect,
    /// The uses of the site's values, each with its line.
    uses: Vec<(usize, Path<'t>, Use)>,
    /// The variables. If a name appears more than once, its last entry counts.
    names: Vec<(&'t str, Type<'t>)>,
    line: usize,
    /// Whether the current expression is the operand of `default` or `is defined`.
    is_guarded: bool,
    /// Counts the tests for names that are never defined.
    guards: usize,
    /// Whether the template is one `{{ … }}`, whose result can be a list or a map.
    is_value: bool,
    reads_me: bool,
    found: Vec<Finding>,
    unknown: Option<AtLine<CompileError>>,
}

impl<'t> Lint<'t> {
    fn run(compiled: &'t Compiled, names: &[&'static str]) -> Self {
        let dialect = compiled.dialect;
        let names = names.iter().filter(|name| dialect == Dialect::Plain || **name != "me");
        let names = names.map(|name| (*name, Type::of_name(name))).collect();
        let mut lint =
            Lint { dialect, names, is_value: compiled.single().is_some(), ..Lint::default() };
        lint.parts(&compiled.parts);
        lint
    }

    /// Reports what only plain files lack. A site reports its errors for each host.
    fn report(&mut self, always_fails: bool, message: impl Into<String>) {
        if self.dialect == Dialect::Plain {
            self.found
                .push(Finding { always_fails, ..Finding::warning(self.line, &message.into()) });
        }
    }

    fn warn(&mut self, message: &str) {
        if self.dialect != Dialect::Site2 {
            self.found.push(Finding::warning(self.line, message));
        }
    }

    fn used(&mut self, value: &Type<'t>, usage: Use) {
        if let Type::Site(path) = value {
            self.uses.push((self.line, path.clone(), usage));
        }
    }

    fn assign(&mut self, target: &'t Target, value: Type<'t>) {
        match (target, value) {
            (Target::Name(name), value) => self.names.push((name, value)),
            (Target::Several(both), Type::Pair(path)) if let [key, value] = &both[..] => {
                self.assign(key, Type::Unknown);
                self.assign(value, Type::below(path, None));
            }
            (Target::Several(all), _) => all.iter().for_each(|it| self.assign(it, Type::Unknown)),
            (Target::Attribute(..) | Target::Imports(_), _) => {}
        }
    }

    fn scoped(&mut self, parts: &'t [Line]) {
        let outer = self.names.len();
        let line = self.line;
        self.parts(parts);
        self.names.truncate(outer);
        self.line = line;
    }

    /// The type that a filter of a site gives.
    fn site_pipe(&mut self, name: &str, of: Type<'t>, given: &'t [Option<Expr>]) -> Type<'t> {
        match (name, of, given) {
            ("ternary", of, _) => self.used(&of, Use::Switch),
            (
                "selectattr" | "rejectattr",
                Type::Site(path),
                [Some(Expr::Is(Value::Str(keys))), None, ..],
            ) => {
                let keys = [None].into_iter().chain(keys.split('.').map(Some));
                self.used(&Type::Site(path.into_iter().chain(keys).collect()), Use::Switch);
            }
            ("items" | "dictsort", Type::Site(path), _) => return Type::Pairs(path),
            ("first" | "last", of, _) => return of.item(),
            ("default" | "list" | "sort" | "unique" | "values", of @ Type::Site(_), _) => {
                return of;
            }
            _ => {}
        }
        Type::Unknown
    }

    fn parts(&mut self, parts: &'t [Line]) {
        for (line, part) in parts {
            self.line = *line;
            match part {
                Part::Text(_) => {}
                Part::Put(expr) => {
                    let value = self.expr(expr);
                    self.used(&value, Use::Printed);
                    if matches!(value, Type::List(_) | Type::Labels | Type::Record(_))
                        && !self.is_value
                    {
                        self.report(true, "a list or a map needs `| join` or `| tojson`");
                    }
                }
                Part::Scope(_, body) => self.scoped(body),
                Part::Set(target, expr) => {
                    let value = self.expr(expr);
                    self.assign(target, value);
                }
                Part::If(test, then, none) => {
                    let ((_, skips), outer) = (self.condition(test, Use::Switch), self.names.len());
                    let mut set = Vec::new();
                    for (branch, is_skipped) in [then, none].into_iter().zip(skips) {
                        self.branch(is_skipped, |lint| lint.parts(branch));
                        set.extend(self.names.drain(outer..).map(|(name, _)| name));
                    }
                    self.names.extend(set.into_iter().map(|name| (name, Type::Unknown)));
                }
                Part::For(all) => {
                    let (guards, outer) = (self.guards, self.names.len());
                    let item = self.expr(&all.list).item();
                    self.assign(&all.target, item);
                    if let Some(filter) = &all.filter {
                        self.condition(filter, Use::Switch);
                    }
                    self.names.push(("loop", Type::Record(LOOP)));
                    self.branch(self.guards > guards, |lint| lint.parts(&all.body));
                    self.names.truncate(outer);
                    self.parts(&all.none);
                    self.names[outer..].iter_mut().for_each(|(_, value)| *value = Type::Unknown);
                }
            }
        }
    }

    /// Checks a condition. Also returns whether it may guard its branch for true, and its branch
    /// for false.
    fn condition(&mut self, test: &'t Expr, usage: Use) -> (Type<'t>, [bool; 2]) {
        let guards = self.guards;
        let value = self.expr(test);
        self.used(&value, usage);
        let skips = value.truth().map_or([self.guards > guards; 2], |truth| [!truth, truth]);
        (value, skips)
    }

    /// Checks a branch. If a test for an undefined name keeps the evaluation out of the branch,
    /// its findings are dropped.
    fn branch<T>(&mut self, is_skipped: bool, check: impl FnOnce(&mut Self) -> T) -> T {
        let (count, was_known) = (self.found.len(), self.unknown.is_none());
        let result = check(self);
        if is_skipped {
            self.found.truncate(count);
            self.unknown.take_if(|_| was_known);
        }
        result
    }

    /// The type of an expression whose value is needed.
    fn expr(&mut self, expr: &'t Expr) -> Type<'t> {
        match self.operand(expr) {
            Type::Undefined if !self.is_guarded => Type::Unknown,
            // `if me.facts` and `'os' in me.facts` are guards too.
            Type::Record(keys @ []) => {
                self.guards += 1;
                Type::Record(keys)
            }
            other => other,
        }
    }

    fn guarded(&mut self, expr: &'t Expr) -> Type<'t> {
        let before = std::mem::replace(&mut self.is_guarded, true);
        let value = self.operand(expr);
        self.is_guarded = before;
        value
    }

    fn operand(&mut self, expr: &'t Expr) -> Type<'t> {
        match expr {
            Expr::Is(value) => Type::of(value),
            Expr::Name(name) | Expr::Local(name) => self.name(name),
            Expr::List(_)
            | Expr::Map(_)
            | Expr::Blank
            | Expr::Chain(..)
            | Expr::Change(..)
            | Expr::Macro(_)
            | Expr::Call(_)
            | Expr::Output(_)
            | Expr::Module(_) => {
                expr.operands().into_iter().for_each(|operand| drop(self.expr(operand)));
                let outer = self.names.len();
                if let Expr::Macro(definition) = expr {
                    self.names
                        .extend(definition.takes.iter().map(|(it, _)| (&**it, Type::Unknown)));
                }
                self.scoped(expr.body());
                self.names.truncate(outer);
                Type::Unknown
            }
            Expr::Item(of) => self.item(expr, of),
            Expr::Not(of) => {
                Type::Bool(self.condition(of, Use::Switch).0.truth().map(|truth| !truth))
            }
            Expr::If(of) => {
                let [test, then, none] = &**of;
                let (_, skips) = self.condition(test, Use::Switch);
                let then = self.branch(skips[0], |lint| lint.expr(then));
                then.either(self.branch(skips[1], |lint| lint.expr(none)))
            }
            Expr::Both(op @ (Op::And | Op::Or), of) => {
                let (left, skips) =
                    self.condition(&of[0], if *op == Op::Or { Use::Fallback } else { Use::Switch });
                let decides = left.truth() == Some(*op == Op::Or);
                let right = self.branch(skips[usize::from(*op == Op::Or)], |it| it.expr(&of[1]));
                match right {
                    _ if decides => left,
                    Type::Site(_) => right,
                    _ => left.either(right),
                }
            }
            Expr::Both(op, of) => self.both(*op, of),
            Expr::Defined(of) => Type::Bool((self.guarded(of) == Type::Undefined).then_some(false)),
            Expr::Default(of) => match self.with_fallback(of) {
                (Type::Undefined, _, Expr::Is(Value::Bool(truth))) => Type::Bool(Some(*truth)),
                (Type::Undefined, fallback, _) => fallback,
                // `me.labels.port | default(80)` is a text whenever the label is set.
                (value @ (Type::Text | Type::Site(_)), ..) => value,
                (value, fallback, _) => value.either(fallback),
            },
            Expr::Pipe(pipe, of, given) => {
                let of = self.expr(of);
                given.iter().flatten().for_each(|argument| drop(self.expr(argument)));
                match pipe.name {
                    name if self.dialect != Dialect::Plain => self.site_pipe(name, of, given),
                    _ if of == Type::Undefined => of,
                    "bool" => Type::Bool(None),
                    "int" if given.iter().any(Option::is_some) => Type::Unknown,
                    "int" | "length" => Type::Int,
                    "first" | "last" => of.item(),
                    "map" => Type::List(Box::new(Type::Unknown)),
                    "rejectattr" | "selectattr" | "sort" | "unique" => {
                        Type::List(Box::new(of.item()))
                    }
                    _ => Type::Text,
                }
            }
        }
    }

    /// The types of a value and of its fallback. The fallback cannot fail while the value exists.
    fn with_fallback(
        &mut self,
        [value, fallback]: &'t [Expr; 2],
    ) -> (Type<'t>, Type<'t>, &'t Expr) {
        let (value, count) = (self.guarded(value), self.found.len());
        let other = self.expr(fallback);
        for found in &mut self.found[count..] {
            found.always_fails &= value == Type::Undefined;
        }
        (value, other, fallback)
    }

    fn name(&mut self, name: &'t str) -> Type<'t> {
        self.reads_me |= name == "me";
        if self.dialect != Dialect::Plain && self.names.len() > FOLLOWED_MAX {
            return Type::Unknown;
        }
        if let Some((_, value)) = self.names.iter().rev().find(|(own, _)| *own == name) {
            return value.clone();
        }
        if self.dialect != Dialect::Plain {
            return Type::Site(vec![Some(name)]);
        }
        if !self.is_guarded && self.unknown.is_none() {
            let error = CompileError::UnknownVariable(name.to_owned());
            self.unknown = Some(AtLine { line: self.line, error });
        }
        let known: Vec<&str> = self.names.iter().map(|(name, _)| *name).collect();
        self.undefined(name, diag::nearest(name, known))
    }

    fn undefined(&mut self, path: &str, meant: Option<&str>) -> Type<'t> {
        self.guards += usize::from(self.is_guarded);
        let state = if self.is_guarded { "never defined" } else { "undefined" };
        let hint = meant.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
        self.report(!self.is_guarded, format!("{path} is {state}{hint}"));
        Type::Undefined
    }

    /// Reports a key that no export has. A site gets only a warning, because it may be deployed.
    fn missing_in_export(&mut self, whole: &Expr, key: &str) -> Type<'t> {
        let help = match diag::nearest(key, EXPORT.iter().copied()) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("an export has {EXPORT_NAMES}"),
        };
        let message = format!("{whole} is undefined; {help}");
        match self.dialect {
            Dialect::Plain => self.report(true, message),
            Dialect::Site2 | Dialect::Site3 => self.warn(&message),
        }
        Type::Undefined
    }

    fn item(&mut self, whole: &Expr, [of, key]: &'t [Expr; 2]) -> Type<'t> {
        let value = self.expr(of);
        self.expr(key);
        let is_negative = matches!(key, Expr::Both(Op::Minus, sides)
            if matches!(**sides, [Expr::Is(Value::Int(0)), Expr::Is(Value::Int(1..))]));
        if is_negative || matches!(key, Expr::Is(Value::Int(..0))) {
            self.report(false, "a negative index is undefined, unlike in Jinja; use `| last`");
            return Type::Unknown;
        }
        match (value, key) {
            (Type::Undefined, _) => Type::Undefined,
            (Type::Site(path), Expr::Is(Value::Str(key))) => Type::below(path, Some(key)),
            (Type::Site(path), _) => Type::below(path, None),
            (Type::Record(keys), Expr::Is(Value::Str(key))) if keys.contains(&key.as_str()) => {
                Type::of_name(key)
            }
            (Type::Record(EXPORT), Expr::Is(Value::Str(key))) if !self.is_guarded => {
                self.missing_in_export(whole, key)
            }
            (Type::Record(keys), Expr::Is(Value::Str(key))) => {
                self.undefined(&whole.to_string(), diag::nearest(key, keys.iter().copied()))
            }
            (Type::Bool(_) | Type::Int | Type::Text, _)
            | (Type::List(_), Expr::Is(Value::Str(_))) => self.undefined(&whole.to_string(), None),
            (Type::Labels, _) => Type::Text,
            (Type::Lists, _) => Type::of_name("exports"),
            (Type::List(item), _) => *item,
            _ => Type::Unknown,
        }
    }

    /// Reports a fact that can never equal `other`, or an item of it if `op` is `in`.
    fn compare_fact(&mut self, op: Op, fact: (&Expr, &Type<'t>), other: (&Expr, &Type<'t>)) {
        let Some(usage) = Use::beside_fact(fact.1) else { return };
        // `me.facts.os_version | default(0) == 0` tests for a missing fact.
        if let (Expr::Default(parts), Expr::Is(value)) = (fact.0, other.0)
            && matches!(&parts[1], Expr::Is(fallback) if fallback == value)
        {
            return;
        }

        let is_wrong = |expr: &Expr| matches!(expr, Expr::Is(value) if usage.is_surprising(value));
        let has_wrong_literal = match other.0 {
            Expr::Is(Value::List(items)) => items.iter().any(|item| usage.is_surprising(item)),
            Expr::List(items) => items.iter().any(is_wrong),
            single => op == Op::Equal && is_wrong(single),
        };
        if has_wrong_literal {
            self.found.push(usage.finding(self.line));
        } else if op == Op::In {
            self.used(&other.1.clone().item(), usage);
        } else {
            self.used(other.1, usage);
        }
    }

    fn both(&mut self, op: Op, sides: &'t [Expr; 2]) -> Type<'t> {
        let (left, right) = (self.expr(&sides[0]), self.expr(&sides[1]));
        if matches!(op, Op::Equal | Op::In) {
            self.compare_fact(op, (&sides[0], &left), (&sides[1], &right));
        }
        if op == Op::Equal {
            self.compare_fact(op, (&sides[1], &right), (&sides[0], &left));
        }
        let is_defaulted = sides.iter().any(|side| matches!(side, Expr::Default(_)));
        let (op, right) = match (op, right) {
            (Op::In, Type::List(item)) => (Op::Equal, *item),
            other => other,
        };
        let has = |wanted: &Type| left == *wanted || right == *wanted;
        let convert = if has(&Type::Int) { "`| int`" } else { "`| bool`" };
        let is_number =
            |side: &Expr| matches!(side, Expr::Is(Value::Str(text)) if text.parse::<i64>().is_ok());
        let is_sum = matches!(op, Op::Plus | Op::Minus | Op::Times | Op::Over | Op::Rest);
        match (op, left.scalar().zip(right.scalar())) {
            (_, None) => {}
            (Op::Equal, Some((a, b)))
                if a != b && (self.dialect == Dialect::Plain || has(&Type::Text)) =>
            {
                let help = format!("labels are strings, so convert with {convert}");
                self.warn(&format!("{a} never equals {b}; {help}"));
            }
            (Op::Less | Op::Greater, _) if left == right && sides.iter().any(is_number) => {
                let why = "strings are ordered by their characters";
                self.warn(&format!("{why}, so \"9\" is above \"10\"; use `| int`"));
            }
            (Op::Less, _) if left == right && left.scalar() != Type::Bool(None).scalar() => {}
            (_, Some((a, b))) if (is_sum || op == Op::Less) && (&left, &right) != INTS => {
                let help = match op {
                    Op::Plus if left == right => "; join strings with `~`",
                    _ if has(&Type::Text) => "; convert a string with `| int`",
                    _ => "",
                };
                // A default of another type makes the operation work while the value is missing.
                self.report(!is_defaulted, mismatch(a, b) + help);
            }
            _ => {}
        }
        match op {
            Op::Join => {
                self.used(&left, Use::Printed);
                self.used(&right, Use::Printed);
                Type::Text
            }
            _ if self.dialect != Dialect::Plain => Type::Unknown,
            _ if is_sum => Type::Int,
            _ => Type::Bool(None),
        }
    }
}

const INTS: (&Type<'_>, &Type<'_>) = (&Type::Int, &Type::Int);

#[cfg(test)]
mod tests {
    use crate::{Scope, Template};

    /// Returns each finding as `error: …` or `warning: …`.
    fn found(source: &str) -> Vec<String> {
        let template = match Template::new(source, Scope::Gather) {
            Ok(template) => template,
            Err(why) => return vec![format!("invalid: {why}")],
        };
        let findings = template.findings(Scope::Gather).into_iter();
        let level = |fails| if fails { "error" } else { "warning" };
        findings.map(|found| format!("{}: {}", level(found.always_fails), found.message)).collect()
    }

    #[test]
    fn each_mistake_has_one_finding() {
        for (source, wanted) in [
            ("{{ nosuch }}", "invalid: unknown variable nosuch"),
            ("{{ nosuch | upper }}", "invalid: unknown variable nosuch"),
            ("{% if a is not defined %}{{ a }}{% endif %}", "invalid: unknown variable a"),
            ("{{ me.lables.a }}", "error: me.lables is undefined; did you mean `labels`?"),
            ("{{ me.facts.ip }}", "error: me.facts.ip is undefined"),
            ("{{ me.host.short }}", "error: me.host.short is undefined"),
            ("{% set m = me %}{{ m.name }}", "error: m.name is undefined"),
            ("{% for e in exports %}{{ e.ip }}{% endfor %}", "error: e.ip is undefined"),
            ("{% for e in exports %}{{ loop.revindex }}{% endfor %}", "error: loop.revindex is"),
            ("{{ nosuch | default(1) }}", "warning: nosuch is never defined"),
            ("{{ me.ip.v4 | upper | default(1) }}", "warning: me.ip is never defined"),
            ("{% if a is defined %}{{ a.b }}{% endif %}", "warning: a is never defined"),
            ("{{ me.a if me.a is defined else 1 }}", "warning: me.a is never defined"),
            ("{{ a is defined and a == 1 }}", "warning: a is never defined"),
            ("{% if a | default(false) %}{{ a }}{% endif %}", "warning: a is never defined"),
            ("{{ me.labels.tls == false }}", "warning: a string never equals true or false"),
            ("{{ 80 != me.labels['port'] }}", "warning: a number never equals a string"),
            ("{{ me.labels.port in [80, 443] }}", "warning: a string never equals a number"),
            ("{{ me.labels.port | default(80) == 80 }}", "warning: a string never equals"),
            ("{{ me.labels.cores > '4' }}", "warning: strings are ordered"),
            ("{{ me.labels.cores > 4 }}", "error: this comparison or calculation"),
            ("{{ me.labels.cores | default(1) * 2 }}", "warning: this comparison or calculation"),
            ("{% if me.host and a is defined %}{{ a }}{% endif %}", "warning: a is never"),
            ("{{ me.a if me.a | default('') != '' else 1 }}", "warning: me.a is never"),
            ("{% for x in me.a | default([]) %}{{ me.a }}{% endfor %}", "warning: me.a is never"),
            ("{{ me.labels.a | default(me.a) }}", "warning: me.a is undefined"),
            ("a {{ me.labels }}", "error: a list or a map needs"),
            ("{{ exports[-1].host }}", "warning: a negative index"),
        ] {
            let found = found(source);
            assert!(found.len() == 1 && found[0].starts_with(wanted), "{source}: {found:?}");
        }
    }

    #[test]
    fn correct_templates_have_no_findings() {
        for source in [
            "{{ me.labels.a | default(8) }} {{ me.labels.b | int > 4 }} {{ me.host < 'm' }}",
            "{% for e in exports | sort(attribute='host') if e.labels.a == '1' %}{{ e.fields.b.c \
             }}{{ loop.index + 1 }}{% endfor %}",
            "{% for key in me.labels %}{{ me.labels[key] ~ 1 }}{% endfor %}",
            "{% if me.host == 'a' %}{% set n = 1 %}{% else %}{% set n = 'x' %}{% endif %}{{ n == 1 \
             }}",
            "{% if 'os' in me.facts %}{{ me.facts.os }}{% endif %}",
            "{{ me.labels }}",
            "{{ 'role' in me.labels }} {{ me.host in ['a'] }} {{ (exports | first).host }}",
        ] {
            assert_eq!(found(source), Vec::<String>::new(), "{source}");
        }
    }
}
