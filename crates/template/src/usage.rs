//! The uses of a value whose result may surprise the author. The lint and the evaluation warn
//! about them in the same words.

use super::value::Value;
use super::vars::Val;

/// A use of a value whose result may not be meant.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Switch,
    /// The left side of `or`, for which "0" is a usual text.
    Fallback,
    Printed,
    /// Compared with a fact that is a string.
    EqualsStringFact,
    /// Compared with a fact that is a number.
    EqualsNumberFact,
}

impl Use {
    pub fn is_surprising(self, value: &Value) -> bool {
        match (self, value) {
            (Use::EqualsStringFact, Value::Int(_) | Value::Float(_)) => true,
            (Use::EqualsNumberFact, Value::Str(text)) => text.parse::<i64>().is_ok(),
            (Use::EqualsStringFact | Use::EqualsNumberFact, _) => false,
            _ => self.surprises(&value.into()),
        }
    }

    pub(super) fn surprises(self, value: &Val<'_>) -> bool {
        match (self, value.as_str()) {
            (Use::Printed, _) => matches!(value, Val::Word(_)),
            (_, None | Some("")) | (Use::Fallback, Some("0")) => false,
            (_, Some(text)) => switch(text) == Some(false),
        }
    }

    pub fn warning(self) -> &'static str {
        match self {
            Use::Printed => {
                "an unquoted yes, no, on or off prints as True or False; quote the value"
            }
            Use::EqualsStringFact => {
                "this fact is a string, so it never equals a number; put the number in quotes"
            }
            Use::EqualsNumberFact => {
                "this fact is a number, so it never equals a string; remove the quotes"
            }
            _ => "a string such as \"false\", \"no\" or \"0\" counts as true; add `| bool`",
        }
    }
}

/// Reads a text as a switch, with the words that Ansible's `bool` accepts.
pub(crate) fn switch(text: &str) -> Option<bool> {
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let is_true = is_among(&["true", "yes", "on", "1"]);
    (is_true || is_among(&["false", "no", "off", "0", ""])).then_some(is_true)
}
