//! The values of a site that a template can read during one evaluation.

use super::value::{Named, Value};
use super::vars::{Map, Val};

/// The values that the template of a site can read.
#[derive(Clone, Copy)]
pub struct Bound<'a> {
    pub vars: &'a Named,
    pub params: &'a Named,
    pub outputs: &'a Named,
    pub me: &'a Named,
    pub item: Option<&'a Value>,
    /// The parameters whose default loses to a variable of the same name, sorted.
    pub overruled: &'a [String],
    /// The parameters whose default has an error.
    pub failing: &'a [String],
    /// Empty outside of a role.
    pub role: &'a str,
}

impl<'a> Bound<'a> {
    /// Only an item.
    pub fn of_item(item: &'a Value) -> Self {
        static NONE: Named = Named::new();
        let item = Some(item);
        Bound {
            vars: &NONE,
            params: &NONE,
            outputs: &NONE,
            me: &NONE,
            item,
            overruled: &[],
            failing: &[],
            role: "",
        }
    }

    /// The root below which a bare name finds its value, if both have the name.
    pub fn winner(self, name: &str) -> &'static str {
        let is_overruled = self.overruled.binary_search_by(|it| it.as_str().cmp(name)).is_ok();
        if is_overruled { "vars" } else { "params" }
    }

    /// Whether a bare name means a default that has an error.
    pub(super) fn fails(self, name: &str) -> bool {
        self.failing.iter().any(|failing| failing == name) && self.winner(name) == "params"
    }

    /// The parameter or the variable that a bare name means.
    pub(super) fn declared(self, name: &str) -> Option<&'a Value> {
        self.below(self.winner(name))?.get(name).or_else(|| self.vars.get(name)).map(|it| &**it)
    }

    /// The values below a name such as `vars`.
    pub fn below(self, root: &str) -> Option<&'a Named> {
        match root {
            "vars" => Some(self.vars),
            "params" => Some(self.params),
            "outputs" => Some(self.outputs),
            "me" => Some(self.me),
            _ => None,
        }
    }

    pub(super) fn get(self, name: &str) -> Option<Val<'a>> {
        match name {
            "item" => self.item.map(Val::from),
            _ => self.below(name).map(|named| Val::Map(Map::Named(named))),
        }
    }
}
