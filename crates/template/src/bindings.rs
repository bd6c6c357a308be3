//! The values of a site that a collect rule takes along, and their place inside the rule.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::compiled::Compiled;
use super::value::Float;
use super::{
    AtLine, Bound, CompileError, Dialect, Includes, Named, Origin, SiteTemplate, Texts, Value,
};
use quorate_base::collections::CollectMap as _;
use quorate_base::diag::Span;
use quorate_base::spec::{FullRule, Value as Field};

/// The values of a site that the templates of one collect rule read. The rule compiles and
/// evaluates its templates later, when the exports are known.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Bindings {
    dialect: Dialect,
    vars: Named,
    params: Named,
    outputs: Named,
    me: Named,
    item: Option<Value>,
    overruled: Vec<String>,
    role: String,
    /// The text of each template file, by its path in the site.
    files: Named,
    /// Whether a value comes from a secret or an output, so that no message may show a result.
    pub is_hidden: bool,
}

impl fmt::Debug for Bindings {
    /// Omits the values, because they may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bindings").finish_non_exhaustive()
    }
}

impl Bindings {
    pub fn new(dialect: Dialect) -> Self {
        Bindings { dialect, ..Bindings::default() }
    }

    /// Adds the values and the files that a template reads.
    pub fn add(&mut self, template: &SiteTemplate, bound: Bound<'_>) {
        for read in &template.reads {
            let kept = match read.root.as_str() {
                "vars" => &mut self.vars,
                "params" => &mut self.params,
                "outputs" => &mut self.outputs,
                "me" => &mut self.me,
                "item" => {
                    self.item = bound.item.cloned();
                    continue;
                }
                _ => continue,
            };
            let Some(all) = bound.below(&read.root) else { continue };
            match read.keys.first() {
                Some(key) => kept.extend(all.get(key).map(|value| (key.clone(), value.clone()))),
                None => kept.clone_from(all),
            }
        }
        if self.dialect == Dialect::Site3 {
            self.overruled = bound.overruled.to_vec();
            self.role = bound.role.to_owned();
            let files = template.texts.files();
            self.files.extend(files.map(|(path, text)| (path.to_owned(), Arc::new(text.into()))));
        }
    }

    pub(super) fn bound(&self) -> Bound<'_> {
        let Bindings { vars, params, outputs, me, item, overruled, role, .. } = self;
        Bound { vars, params, outputs, me, item: item.as_ref(), overruled, failing: &[], role }
    }

    /// Compiles a text of the rule as the site has compiled it.
    pub(super) fn compile(
        &self,
        source: &str,
        origin: Origin<'_>,
    ) -> Result<(Compiled, Texts), AtLine<CompileError>> {
        let wanted = Value::from(source);
        let file = self.files.iter().find(|(_, text)| ***text == wanted);
        let file = file.filter(|_| origin == Origin::Field);
        let origin = file.map_or(origin, |(path, _)| Origin::File(path));
        let mut texts = Texts::new(source, origin, Span::default());
        Ok((Compiled::of_site(&mut texts, origin, self.dialect, &mut &*self)?, texts))
    }
}

impl Includes for &Bindings {
    fn role(&self) -> &str {
        &self.role
    }

    fn text_of(&mut self, path: &str) -> Option<(String, Span)> {
        Some((Value::clone(self.files.get(path)?).into_text(), Span::default()))
    }
}

/// Writes a value as a field. A type that fields lack becomes a map with its name as the only key.
fn pack(value: &Value) -> Field {
    let tagged = |tag: &str, inner| Field::Map(BTreeMap::from([(tag.to_owned(), inner)]));
    match value {
        Value::None | Value::Hidden => Field::Map(BTreeMap::new()),
        Value::Bool(value) => Field::Bool(*value),
        Value::Word(value) => tagged("word", Field::Bool(*value)),
        Value::Int(number) => Field::Int(*number),
        Value::Float(number) => tagged("float", Field::Int(number.0.to_bits().cast_signed())),
        Value::Unquoted(text) => tagged("date", Field::Str(text.clone())),
        Value::Str(text) => Field::Str(text.clone()),
        Value::List(items) => Field::List(items.iter().map(pack).collect()),
        Value::Map(map) => {
            tagged("map", Field::List(map.iter().flat_map(<[_; 2]>::from).map(pack).collect()))
        }
    }
}

fn unpack(field: &Field) -> Value {
    match field {
        Field::List(items) => Value::List(items.iter().map(unpack).collect()),
        Field::Map(tagged) => match tagged.values().next() {
            Some(Field::Str(text)) => Value::Unquoted(text.clone()),
            Some(Field::Bool(value)) => Value::Word(*value),
            Some(Field::Int(bits)) => Value::Float(Float(f64::from_bits(bits.cast_unsigned()))),
            Some(Field::List(flat)) => {
                let pairs = flat.as_chunks().0.iter();
                Value::Map(pairs.map(|[key, value]| (unpack(key), unpack(value))).collect())
            }
            _ => Value::None,
        },
        scalar => scalar.into(),
    }
}

impl Bindings {
    /// Makes `rule` the rule of a site, whose templates read these values.
    pub fn attach_to(self, rule: &mut FullRule) {
        let map = |named: Named| {
            Field::Map(named.into_iter().map(|(name, value)| (name, pack(&value))).collect_map())
        };
        let parts = [
            ("language", Field::Int(self.dialect.language().into())),
            ("vars", map(self.vars)),
            ("params", map(self.params)),
            ("outputs", map(self.outputs)),
            ("me", map(self.me)),
            ("item", Field::List(self.item.iter().map(pack).collect())),
            ("overruled", Field::List(self.overruled.into_iter().map(Field::Str).collect())),
            ("role", Field::Str(self.role)),
            ("files", map(self.files)),
            ("is_hidden", Field::Bool(self.is_hidden)),
        ];
        let parts = parts.map(|(name, part)| (name.to_owned(), part));
        rule.set.insert(FullRule::BINDINGS.to_owned(), Field::Map(parts.into()));
    }

    /// The values that [`Bindings::attach_to`] has stored. `None` for a rule outside a site.
    pub fn of(rule: &FullRule) -> Option<Arc<Bindings>> {
        let Field::Map(parts) = rule.set.get(FullRule::BINDINGS)? else { return None };
        let list = |name: &str| match parts.get(name) {
            Some(Field::List(items)) => items.iter().map(unpack).collect(),
            _ => Vec::new(),
        };
        let map = |name: &str| match parts.get(name) {
            Some(Field::Map(map)) => {
                map.iter().map(|(name, value)| (name.clone(), unpack(value).into())).collect_map()
            }
            _ => Named::new(),
        };
        let Field::Int(language) = parts.get("language")? else { return None };
        Some(Arc::new(Bindings {
            dialect: Dialect::of_site(*language)?,
            vars: map("vars"),
            params: map("params"),
            outputs: map("outputs"),
            me: map("me"),
            item: list("item").pop(),
            overruled: list("overruled").into_iter().map(Value::into_text).collect(),
            role: unpack(parts.get("role")?).into_text(),
            files: map("files"),
            is_hidden: parts.get("is_hidden") == Some(&Field::Bool(true)),
        }))
    }
}
