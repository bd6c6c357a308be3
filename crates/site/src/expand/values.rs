//! Computes the variables of a host, and the parameters of a role. The order of the overrides is
//! the only precedence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::differences::Difference;
use super::evaluate::{Failure, Names, Outcome, Scope, Taint};
use super::form::{Form, hash};
use super::hosts::{Selector, groups_of};
use super::masks::mask_of;
use super::secret_map::{self, SecretContent};
use super::{Host, Private, Secret, Source};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::shown;
use quorate_template::{Dialect, Dict, Named, Read, Value, Work};

/// How long a chain of variables can be in which each reads the next.
const CHAIN_MAX: usize = 100;

pub(super) type Variables = BTreeMap<String, Variable>;

/// An entry of `vars` or `params`.
pub(super) struct Variable {
    pub(super) span: Span,
    pub(super) default: Definition,
    /// Whether the site does not declare this variable, which has the default of a role.
    pub(super) is_inherited: bool,
}

/// A value as a file gives it.
pub(super) struct Definition {
    pub(super) form: Form,
    /// The value, if it is the same on all hosts.
    pub(super) constant: Option<Arc<Value>>,
    /// The first error in the value. It counts only where a host reads the value.
    pub(super) mistake: Option<Diagnostic>,
    pub(super) differences: BTreeSet<Difference>,
}

pub(super) struct Override {
    pub(super) selector: Option<Selector>,
    pub(super) test: Option<Form>,
    pub(super) changes: Vec<Change>,
}

/// What an override does to one variable.
pub(super) struct Change {
    pub(super) name: String,
    pub(super) span: Span,
    pub(super) action: Action,
}

pub(super) enum Action {
    Set(Definition),
    Add(Definition),
    Secret(Secret, SecretContent),
}

/// A change that applies to a host, or whose `if` has failed there.
pub(super) struct Applied<'s> {
    pub(super) from: &'s Override,
    pub(super) change: &'s Change,
    pub(super) failure: Option<Failure>,
}

/// For each variable, the changes for one host in their order.
pub(super) type Changes<'s> = BTreeMap<&'s str, Vec<Applied<'s>>>;

impl Definition {
    pub(super) fn new(form: Form) -> Self {
        let constant = form.constant().map(Arc::new);
        Definition { constant, form, mistake: None, differences: BTreeSet::new() }
    }

    pub(super) fn spoil(&mut self, mistake: Diagnostic) {
        self.constant = None;
        self.mistake.get_or_insert(mistake);
    }

    /// The names that the value needs.
    pub(super) fn reads(&self) -> Vec<&Read> {
        if self.constant.is_some() || self.mistake.is_some() {
            Vec::new()
        } else {
            self.form.reads()
        }
    }

    /// Stores the result of this definition under `name`, and what Ansible would have instead.
    fn store(&self, name: &str, outcome: Outcome, names: &mut Names) {
        if let Ok((value, taint)) = &outcome
            && taint.is_empty()
        {
            for difference in &self.differences {
                if let Some(twin) = difference.twin(&self.form, value.as_deref()) {
                    let twins = names.differences.entry(name.to_owned()).or_default();
                    twins.push((*difference, Arc::new(twin)));
                }
            }
        }
        names.set(name, outcome);
    }

    pub(super) fn evaluate(&self, scope: Scope<'_>, work: &mut Work) -> Outcome {
        if let Some(mistake) = &self.mistake {
            return Err(Failure::Other(mistake.clone()));
        }
        if self.constant.is_some() {
            return Ok((self.constant.clone(), Taint::default()));
        }
        scope.value(&self.form, work).map(|(value, taint)| (value.map(Arc::new), taint))
    }
}

fn shape(value: &Value) -> &'static str {
    match value {
        Value::List(_) => "a list",
        Value::Map(_) => "a map",
        Value::None => "null",
        Value::Bool(_) | Value::Word(_) => "true or false",
        Value::Int(_) | Value::Float(_) | Value::Str(_) | Value::Unquoted(_) | Value::Hidden => {
            "a single value"
        }
    }
}

/// Checks that `new` has the shape of `old`. `name` is the variable with its root.
pub(super) fn same_shape(
    name: &str,
    old: &Value,
    new: &Value,
    span: Span,
) -> Result<(), Diagnostic> {
    if shape(old) == shape(new) || [old, new].contains(&&Value::None) {
        return Ok(());
    }
    let word = if let Value::Str(text) = new { text.to_lowercase() } else { String::new() };
    let (found, help) = match (old, new, word.as_str()) {
        (Value::Bool(_) | Value::Word(_), Value::Str(text), "no" | "off" | "false" | "n") => {
            (format!("`{text}`"), "write `false`, without quotes")
        }
        (Value::Bool(_) | Value::Word(_), Value::Str(text), "yes" | "on" | "true" | "y") => {
            (format!("`{text}`"), "write `true`, without quotes")
        }
        (Value::List(_), ..) => (shape(new).to_owned(), "write a list, as in `[VALUE]`"),
        (_, Value::Bool(_) | Value::Word(_), _) => {
            (shape(new).to_owned(), "put it in quotes to get a string")
        }
        _ => (shape(new).to_owned(), "give it the same shape as the default"),
    };
    let message = format!("{name} is {}, but this value is {found}", shape(old));
    Err(Diagnostic::error(span, message).with_help(help))
}

impl Variable {
    pub(super) fn new(span: Span, default: Definition) -> Self {
        Variable { span, default, is_inherited: false }
    }

    pub(super) fn is_map(&self) -> bool {
        matches!(self.default.constant.as_deref(), Some(Value::Map(_)))
    }

    /// Checks that a value keeps the shape of a literal default.
    pub(super) fn check(&self, name: &str, value: &Value, span: Span) -> Result<(), Diagnostic> {
        let default = self.default.constant.as_ref().filter(|_| !self.is_inherited);
        let Some(default) = default else { return Ok(()) };
        let checked = same_shape(name, default, value, span);
        checked.map_err(|found| found.with_related(self.span, "declared here"))
    }
}

impl Change {
    pub(super) fn definition(&self) -> Option<&Definition> {
        match &self.action {
            Action::Set(definition) | Action::Add(definition) => Some(definition),
            Action::Secret(..) => None,
        }
    }

    /// Checks the shape of a value that is the same on all hosts.
    pub(super) fn wrong_shape(&self, variable: &Variable) -> Option<Diagnostic> {
        // A secret holds a map if its variable is one.
        if self.definition().is_none() && variable.is_map() {
            return None;
        }
        let text = Value::Str(String::new());
        let value = self.definition().map_or(Some(&text), |it| it.constant.as_deref())?;
        self.check(variable, value).err()
    }

    fn check(&self, variable: &Variable, value: &Value) -> Result<(), Diagnostic> {
        let span = self.definition().map_or(self.span, |definition| definition.form.span);
        variable.check(&format!("vars.{}", self.name), value, span)?;
        if matches!(self.action, Action::Add(_)) && !matches!(value, Value::List(_) | Value::Map(_))
        {
            let found = Diagnostic::error(span, "`add` takes a list or a map");
            return Err(found.with_help("write `[VALUE]`, or replace the value with `set`"));
        }
        Ok(())
    }

    /// Computes the value after this change.
    pub(super) fn apply(
        &self,
        variable: &Variable,
        before: Outcome,
        (scope, private): (Scope<'_>, Option<&Private>),
        work: &mut Work,
    ) -> Outcome {
        let definition = match &self.action {
            Action::Secret(secret, content) => return secret_value(secret, content, private),
            Action::Set(definition) | Action::Add(definition) => definition,
        };
        let (new, mut taint) = definition.evaluate(scope, work)?;
        if let Some(value) =
            new.as_ref().filter(|_| definition.constant.is_none() && taint.is_empty())
        {
            self.check(variable, value).map_err(Failure::Other)?;
        }
        if matches!(self.action, Action::Set(_)) {
            return Ok((new, taint));
        }
        let (old, earlier) = before?;
        let (Some(old), Some(new)) = (&old, &new) else {
            return Ok(if old.is_some() { (old, earlier) } else { (new, taint) });
        };
        let Some(both) = sum(old, new, scope.dialect) else {
            let (name, old, new) = (&self.name, shape(old), shape(new));
            let message = format!("cannot add {new} to vars.{name}, which is {old}");
            return Err(Failure::Other(Diagnostic::error(self.span, message)));
        };
        if !earlier.is_empty() || !taint.is_empty() {
            let [old, new] = [(old, &earlier), (new, &taint)].map(|(value, taint)| {
                if taint.is_empty() { value.clone() } else { mask_of(taint) }
            });
            if !earlier.is_empty() {
                taint.add(&earlier);
            }
            taint.masked =
                sum(&old, &new, scope.dialect).filter(|it| *it != Value::Hidden).map(Arc::new);
        }
        Ok((Some(Arc::new(both)), taint))
    }
}

/// The result of `add`. `None` if the two shapes do not fit.
fn sum(old: &Value, new: &Value, dialect: Dialect) -> Option<Value> {
    Some(match (old, new) {
        (Value::List(old), Value::List(new)) => Value::List([&old[..], new].concat()),
        (Value::Map(old), Value::Map(new)) => {
            let both: Dict = old.clone().into_iter().chain(new.clone()).collect();
            Value::Map(if dialect == Dialect::Site3 { both } else { both.sorted() })
        }
        (Value::None, new) => new.clone(),
        _ => return None,
    })
}

fn secret_value(secret: &Secret, content: &SecretContent, private: Option<&Private>) -> Outcome {
    let secrets = BTreeSet::from([secret.variable.clone()]);
    let mut taint = Taint { secrets, ..Taint::default() };
    let text = match private.map(|private| private.secrets.get(&secret.path)) {
        None => {
            (taint.is_unknown, taint.stamp) = (true, hash(&secret.encrypted));
            taint.placeholder()
        }
        Some(Some(Ok(text))) => text.clone(),
        Some(Some(Err(why))) => {
            let message = format!("cannot read the secret {}: {why}", secret.variable);
            return Err(Failure::Other(Diagnostic::error(secret.span, message)));
        }
        Some(None) => {
            let message = format!("secret {} is not sealed for this host", secret.variable);
            let found = Diagnostic::error(secret.span, message);
            return Err(Failure::Other(found.with_help("run `quorate deploy` again")));
        }
    };

    let value = match content {
        SecretContent::Map(_) if !taint.is_unknown => secret_map::parse(&text).map_err(|why| {
            let message = format!("the secret {} {why}", secret.variable);
            Failure::Other(Diagnostic::error(secret.span, message))
        })?,
        SecretContent::Map(Some(outline)) => secret_map::with_placeholders(outline, &text),
        SecretContent::Map(None) | SecretContent::Text => Value::Str(text),
    };
    taint.has_map = matches!(value, Value::Map(_));
    Ok((Some(Arc::new(value)), taint))
}

/// The changes that decide the final value: the last one that replaces it, and all after that.
/// Also says whether the default still counts.
fn deciding<'a, 's>(changes: &'a [Applied<'s>]) -> (bool, &'a [Applied<'s>]) {
    let replaces = |applied: &Applied<'_>| !matches!(applied.change.action, Action::Add(_));
    changes.iter().rposition(replaces).map_or((true, changes), |last| (false, &changes[last..]))
}

/// Sorts variables so that each comes after those that it reads.
struct Order<'v> {
    root: &'v str,
    variables: &'v Variables,
    changes: &'v Changes<'v>,
    open: Vec<&'v str>,
    seen: BTreeSet<&'v str>,
    sorted: Vec<&'v str>,
    /// Each variable that closes a cycle or ends too long a chain, with the error.
    faults: Vec<(&'v str, Diagnostic)>,
}

impl<'v> Order<'v> {
    fn of(
        root: &'v str,
        variables: &'v Variables,
        changes: &'v Changes<'v>,
        names: impl IntoIterator<Item = &'v str>,
    ) -> Self {
        let (open, seen, sorted, faults) = Default::default();
        let mut order = Order { root, variables, changes, open, seen, sorted, faults };
        for name in names {
            order.visit(name);
        }
        order
    }

    fn names(self) -> Result<Vec<&'v str>, Diagnostic> {
        match self.faults.into_iter().next() {
            Some((_, fault)) => Err(fault),
            None => Ok(self.sorted),
        }
    }

    fn visit(&mut self, name: &'v str) {
        let (Some(variable), root) = (self.variables.get(name), self.root) else { return };
        if !self.seen.insert(name) {
            return;
        }
        let (has_default, changes) = deciding(self.changes.get(name).map_or(&[], Vec::as_slice));
        let definitions = changes.iter().filter_map(|applied| applied.change.definition());
        self.open.push(name);
        for definition in definitions.chain(has_default.then_some(&variable.default)) {
            let reads = definition.reads().into_iter().filter(|read| read.root == root);
            for next in reads.filter_map(|read| read.keys.first()) {
                match self.fault(next, definition.form.span) {
                    Some(fault) => self.faults.push((name, fault)),
                    None => self.visit(next),
                }
            }
        }
        self.sorted.extend(self.open.pop());
    }

    /// Why the current variable cannot read `next`.
    fn fault(&self, next: &str, span: Span) -> Option<Diagnostic> {
        let root = self.root;
        if let Some(first) = self.open.iter().position(|open| *open == next) {
            let others = self.open[first + 1..].iter().copied().chain([next]);
            let others: Vec<String> = others.map(|it| format!("{root}.{it}")).collect();
            let message = format!("{root}.{next} reads {}", others.join(", which reads "));
            let help = "to extend a value, use `add` in an override";
            return Some(Diagnostic::error(span, message).with_help(help));
        }
        let message = || format!("more than {CHAIN_MAX} variables read one another");
        (self.open.len() > CHAIN_MAX).then(|| Diagnostic::error(span, message()))
    }
}

/// Finds the defaults that close a cycle.
pub(super) fn cycles(root: &str, variables: &Variables) -> Vec<(String, Diagnostic)> {
    let none = Changes::new();
    let order = Order::of(root, variables, &none, variables.keys().map(String::as_str));
    order.faults.into_iter().map(|(name, fault)| (name.to_owned(), fault)).collect()
}

/// Finds a cycle that a single override closes.
pub(super) fn cycle_of(from: &Override, variables: &Variables) -> Option<Diagnostic> {
    let mut changes = Changes::new();
    for change in &from.changes {
        changes.entry(&change.name).or_default().push(Applied { from, change, failure: None });
    }
    Order::of("vars", variables, &changes, changes.keys().copied()).names().err()
}

/// The host and its variables.
pub(super) struct HostValues<'s> {
    pub(super) groups: Vec<&'s str>,
    pub(super) me: Named,
    pub(super) vars: Names,
    pub(super) changes: Changes<'s>,
    /// No names. It stands for `params` and `outputs` where there are none.
    pub(super) none: Names,
}

impl<'s> HostValues<'s> {
    pub(super) fn scope<'a>(&'a self, source: &'a Source) -> Scope<'a> {
        let (vars, none, sources) = (&self.vars, &self.none, &*source.sources);
        Scope {
            vars,
            params: none,
            outputs: none,
            me: &self.me,
            item: None,
            item_note: None,
            sources,
            dialect: source.dialect,
            role: "",
        }
    }

    /// The secrets that are part of the final value of a variable.
    pub(super) fn secrets(&self) -> Vec<&'s Secret> {
        let first = self.changes.values().filter_map(|changes| deciding(changes).1.first());
        let secret = |applied: &Applied<'s>| match &applied.change.action {
            Action::Secret(secret, _) => Some(secret),
            Action::Set(_) | Action::Add(_) => None,
        };
        first.filter_map(secret).collect()
    }
}

impl Source {
    /// All secrets that the site names.
    pub fn secrets(&self) -> impl Iterator<Item = &Secret> {
        let changes = self.overrides.iter().flat_map(|it| &it.changes);
        changes
            .filter_map(|it| if let Action::Secret(it, _) = &it.action { Some(it) } else { None })
    }

    /// The secrets that a host may read.
    pub fn secrets_of(&self, host: Host<'_>) -> Vec<&Secret> {
        self.changes_of(host, &[], &mut Work::default()).secrets()
    }

    /// Selects the overrides of a host. The variables are not computed yet.
    fn changes_of(&self, host: Host<'_>, assumed: &[String], work: &mut Work) -> HostValues<'_> {
        let text = |text: &str| Value::Str(text.to_owned());
        let groups = groups_of(&self.groups, host.me, assumed);
        let labels = host.me.labels.iter().map(|(key, value)| (text(key), text(value)));
        let me = [
            ("host", text(host.me.host.as_str())),
            ("labels", Value::Map(labels.collect())),
            ("facts", host.facts.values().into()),
            ("groups", Value::List(groups.iter().copied().map(text).collect())),
        ];
        let me = me
            .into_iter()
            .map(|(key, value)| (key.to_owned(), Arc::new(value)))
            .collect::<BTreeMap<_, _>>();
        let (vars, none, mut changes) = (Names::default(), Names::default(), Changes::new());
        let values = HostValues { groups, me, vars, changes: Changes::new(), none };
        for from in &self.overrides {
            if from
                .selector
                .as_ref()
                .is_some_and(|it| !it.selects(host.me, &values.groups, assumed))
            {
                continue;
            }
            let failure = match from.test.as_ref().map(|it| values.scope(self).holds(it, work)) {
                Some(Ok(false)) => continue,
                Some(Ok(true)) | None => None,
                Some(Err(failure)) => Some(Failure::Other(failure.into())),
            };
            for change in &from.changes {
                let applied = Applied { from, change, failure: failure.clone() };
                changes.entry(&change.name).or_default().push(applied);
            }
        }
        HostValues { changes, ..values }
    }

    /// Computes the variables of a host. Fails if the host's overrides close a cycle.
    pub(super) fn values_of(
        &self,
        host: Host<'_>,
        assumed: &[String],
        work: &mut Work,
    ) -> Result<HostValues<'_>, Diagnostic> {
        let mut values = self.changes_of(host, assumed, work);
        let changes = std::mem::take(&mut values.changes);
        let names = self.variables.keys().map(String::as_str);
        for name in Order::of("vars", &self.variables, &changes, names).names()? {
            let (variable, scope) = (&self.variables[name], values.scope(self));
            let (has_default, applied) = deciding(changes.get(name).map_or(&[], Vec::as_slice));
            let mut outcome = Ok((None, Taint::default()));
            if has_default {
                outcome = variable.default.evaluate(scope, work);
            }
            for Applied { change, failure, .. } in applied {
                outcome = match failure {
                    Some(failure) => Err(failure.clone()),
                    None => change.apply(variable, outcome, (scope, host.private), work),
                };
            }
            if variable.is_inherited {
                let vars = &mut values.vars;
                let set =
                    if applied.is_empty() { &mut vars.inherited } else { &mut vars.overridden };
                set.insert(name.to_owned());
            }
            match applied.last().map(|applied| &applied.change.action) {
                None => variable.default.store(name, outcome, &mut values.vars),
                Some(Action::Set(last)) => last.store(name, outcome, &mut values.vars),
                Some(Action::Add(_) | Action::Secret(..)) => values.vars.set(name, outcome),
            }
        }
        Ok(HostValues { changes, ..values })
    }
}

/// Adds the defaults of a role to the parameters that its use has given.
pub(super) fn with_defaults(
    declared: &Variables,
    mut params: Names,
    scope: Scope<'_>,
    work: &mut Work,
) -> Names {
    let (none, names) = (Changes::new(), declared.keys().map(String::as_str));
    if scope.dialect == Dialect::Site3 {
        let vars = scope.vars;
        // An override without a value takes the default away, as it does that of a variable.
        let is_set = |name: &str| vars.has(name) || vars.overridden.contains(name);
        let loses =
            |name: &&String| is_set(name) && !vars.inherited.contains(*name) && !params.has(name);
        let overruled: Vec<String> = declared.keys().filter(loses).cloned().collect();
        // Such an override is meant for the parameter, so `params.NAME` has its value too.
        for name in overruled.iter().filter(|name| vars.overridden.contains(*name)) {
            params.copy(name, vars);
        }
        params.overruled.retain(|name| vars.has(name));
        params.overruled.extend(overruled);
        params.overruled.sort();
    }
    // `cycles` has checked the defaults.
    for name in Order::of("params", declared, &none, names).sorted {
        if !params.has(name) {
            let default = &declared[name].default;
            let outcome = default.evaluate(Scope { params: &params, ..scope }, work);
            default.store(name, outcome, &mut params);
        }
    }
    params
}

/// A value on one line, for messages.
pub(super) fn brief(value: &Value) -> String {
    shown(&one_line(value))
}

/// A value in YAML's flow style. A text has quotes only if it would otherwise be misread.
pub(super) fn one_line(value: &Value) -> String {
    let joined = |parts: Vec<String>| parts.join(", ");
    match value {
        Value::None => "null".to_owned(),
        Value::Hidden => "<secret>".to_owned(),
        Value::Float(number) => number.to_string(),
        Value::Bool(value) | Value::Word(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Str(text) | Value::Unquoted(text) => {
            let text = super::without_stamps(text);
            let is_plain = !text.contains(|c: char| c.is_control() || ",[]{}\"#".contains(c))
                && text.trim() == text
                && matches!(super::form::typed(&text, true), Some(Value::Str(_)));
            if is_plain { text.into_owned() } else { format!("{text:?}") }
        }
        Value::List(items) => format!("[{}]", joined(items.iter().map(one_line).collect())),
        Value::Map(entries) => {
            let entry = |(key, value): (&Value, &Value)| {
                format!("{}: {}", shown(&key.clone().into_text()), one_line(value))
            };
            format!("{{{}}}", joined(entries.iter().map(entry).collect()))
        }
    }
}
