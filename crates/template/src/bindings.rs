//! The values of a site that a collect rule takes along.

use std::fmt;
use std::sync::Arc;

use super::compiled::Compiled;
use super::{
    AtLine, Bound, CompileError, Dialect, Includes, Named, Origin, SiteTemplate, Texts, Value,
};
use quorate_base::diag::Span;

/// The values of a site that the templates of one collect rule read. The rule compiles and
/// evaluates its templates later, when the exports are known.
#[derive(Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Bindings {
    dialect: Dialect,
    #[serde(with = "named")]
    vars: Named,
    #[serde(with = "named")]
    params: Named,
    #[serde(with = "named")]
    outputs: Named,
    #[serde(with = "named")]
    me: Named,
    item: Option<Value>,
    overruled: Vec<String>,
    role: String,
    /// The text of each template file, by its path in the site.
    #[serde(with = "named")]
    files: Named,
    /// Whether a value comes from a secret or an output, so that no message may show a result.
    pub is_hidden: bool,
    /// Whether the content that the rule sets has a private value.
    pub is_private: bool,
}

/// Stores shared values as plain ones.
mod named {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use serde::{Deserialize as _, Deserializer, Serializer};

    use crate::{Named, Value};

    pub(super) fn serialize<S: Serializer>(all: &Named, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(all.iter().map(|(name, value)| (name, &**value)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Named, D::Error> {
        let all = BTreeMap::<String, Value>::deserialize(from)?;
        Ok(all.into_iter().map(|(name, value)| (name, Arc::new(value))).collect())
    }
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
