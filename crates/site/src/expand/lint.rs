//! Finds the likely mistakes in all templates of a site, without a host. It follows each name to
//! the values that the files give it.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::Source;
use super::exposure::Place;
use super::form::{Form, Shape};
use quorate_base::diag::Diagnostic;
use quorate_template::{Dialect, Use, Value};

/// How many values the search visits in all, and how deep it goes. Each host reports the rest.
const STEPS_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 64;

/// A variable, or a parameter with the index of its role.
pub(super) type Name<'s> = (Option<usize>, &'s str);

struct Search<'s> {
    definitions: BTreeMap<Name<'s>, Vec<(&'s Form, Place<'s>)>>,
    steps: Cell<usize>,
}

impl<'s> Search<'s> {
    fn has_at_path(
        &self,
        path: &[Option<&str>],
        place: Place<'s>,
        usage: Use,
        depth: usize,
    ) -> bool {
        let (role, templated) = place;
        let has = |name, keys| {
            let mut all = self.definitions.get(&name).into_iter().flatten();
            all.any(|(form, place)| self.has(form, keys, *place, usage, depth))
        };
        match path {
            _ if self.steps.get() > STEPS_MAX => false,
            [Some("vars"), Some(name), keys @ ..] => has((None, name), keys),
            [Some("params"), Some(name), keys @ ..] => has((Some(role), name), keys),
            [Some("item"), keys @ ..]
                if let Some(list) = templated.and_then(|it| it.for_each.as_ref()) =>
            {
                let mut all = [keys].into_iter().chain(keys.strip_prefix(&[Some("value")]));
                all.any(|keys| {
                    self.has(list, &[&[None], keys].concat(), (role, None), usage, depth)
                })
            }
            [Some(name), keys @ ..] => has((Some(role), name), keys) || has((None, name), keys),
            _ => false,
        }
    }

    /// Whether a form has a value below `keys` that is surprising for `usage`.
    fn has(
        &self,
        form: &'s Form,
        keys: &[Option<&str>],
        place: Place<'s>,
        usage: Use,
        depth: usize,
    ) -> bool {
        self.steps.update(|steps| steps + 1);
        let below = |form| self.has(form, &keys[1..], place, usage, depth + 1);
        match (&form.shape, keys.first()) {
            _ if depth > DEPTH_MAX => false,
            (Shape::Text(text), _) => text.template.alias().is_some_and(|path| {
                self.has_at_path(&[&path, keys].concat(), place, usage, depth + 1)
            }),
            (Shape::Value(value), None) => usage.is_surprising(value),
            (Shape::List(items), Some(None)) => items.iter().any(below),
            (Shape::Dict { entries, .. }, Some(key)) => {
                let key = key.map(Value::from);
                entries
                    .iter()
                    .any(|(own, form)| key.as_ref().is_none_or(|it| it == own) && below(form))
            }
            _ => false,
        }
    }
}

impl Source {
    /// All values that the files give to variables and parameters.
    pub(super) fn definitions(&self) -> Vec<(Name<'_>, &Form, Place<'_>)> {
        let top = (0, None);
        let defaults =
            self.variables.iter().map(|(name, it)| ((None, &**name), &it.default.form, top));
        let mut all = Vec::from_iter(defaults);
        for change in self.overrides.iter().flat_map(|from| &from.changes) {
            all.extend(change.definition().map(|it| ((None, &*change.name), &it.form, top)));
        }
        for (at, role) in self.roles.iter().enumerate() {
            let defaults = role.params.iter();
            all.extend(
                defaults.map(|(name, it)| ((Some(at), &**name), &it.default.form, (at, None))),
            );
        }
        for (at, declaration, templated) in self.templated_declarations() {
            if let Some(Shape::Map(given)) = templated.field("params").map(|params| &params.shape) {
                let role = declaration.role();
                all.extend(
                    given.iter().map(|it| ((role, &*it.key), &it.form, (at, Some(templated)))),
                );
            }
        }
        all
    }

    pub(super) fn lint(&self) -> Vec<Diagnostic> {
        let mut search = Search { definitions: BTreeMap::new(), steps: Cell::new(0) };
        for (name, form, place) in self.definitions() {
            search.definitions.entry(name).or_default().push((form, place));
        }
        let values = search.definitions.values().flatten().copied();
        let tests = self.overrides.iter().flat_map(|it| &it.test).map(|test| (test, (0, None)));
        let declared = self.templated_declarations();
        let declared = declared.flat_map(|(at, _, templated)| {
            templated.forms().map(move |it| (it, (at, Some(templated))))
        });
        let mut all = BTreeMap::new();
        for (form, place) in values.chain(tests).chain(declared) {
            form.each_text(&mut |text| {
                let exported = text.purpose.consumer.names();
                let findings =
                    text.template.findings(exported, text.is_printed(), &|path, usage| {
                        (usage != Use::Printed || self.dialect == Dialect::Site3)
                            && search.has_at_path(path, place, usage, 0)
                    });
                for found in findings {
                    let span = text.place_of_line(found.line, &self.sources);
                    let diagnostic = if found.is_mistake {
                        Diagnostic::mistake(span, &found.message)
                    } else {
                        Diagnostic::warning(span, &found.message)
                    };
                    all.insert((span.start, found.message), diagnostic);
                }
            });
        }
        all.into_values().collect()
    }
}
