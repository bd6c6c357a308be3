//! Finds the value of a name: among the locals, in the site, in the exports, or among the names
//! that are built in.

use std::rc::Rc;

use super::{Run, STEP};
use crate::read::FACTS_NAME;
use crate::vars::{Exports, Map, Val};
use crate::{Dialect, TemplateError, built_in};

impl<'v> Run<'v> {
    pub(super) fn name(&mut self, name: &str) -> Result<Option<Val<'v>>, TemplateError> {
        let found =
            self.local(name)?.or_else(|| self.bound?.get(name)).or_else(|| self.exported(name));
        let (None, Some(bound)) = (&found, self.bound) else { return Ok(found) };
        Ok(match (name, self.dialect) {
            ("omit", Dialect::Site3) => Some(Val::Omit),
            ("omit", _) => return Err(TemplateError::Omitted),
            // Unlike an undefined value, this error passes through `default` and `is defined`.
            _ if bound.fails(name) => return Err(TemplateError::Undefined(name.to_owned())),
            (FACTS_NAME, Dialect::Site3) => {
                let facts = built_in::facts(bound);
                self.pay(facts.len() * 4 * STEP)?;
                Some(Val::Entries(Rc::new(facts)))
            }
            (_, Dialect::Site3) => {
                bound.declared(name).map(Val::from).or_else(|| built_in::value(name, bound))
            }
            _ => None,
        })
    }

    /// The value of a name in [`crate::Vars`].
    pub(super) fn exported(&self, name: &str) -> Option<Val<'v>> {
        self.vars.and_then(|vars| match (name, &vars.exports) {
            ("me", _) => Some(Val::Map(Map::Me(vars.me))),
            ("exports", Exports::All(..)) => Some(self.exports.clone()),
            ("lists", Exports::All(..)) => self.lists.clone(),
            (_, Exports::One(export)) => Map::Export(export).get(name),
            _ => None,
        })
    }
}
