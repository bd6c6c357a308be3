//! Reads the numbers of YAML 1.1, as Ansible does. The times such as `1:30` are left out.

use std::cmp::Ordering;

/// A number, as calculations and comparisons use it.
#[derive(Clone, Copy)]
pub(crate) enum Number {
    Whole(i64),
    Fraction(f64),
}

impl Number {
    pub(crate) fn fraction(self) -> f64 {
        match self {
            Number::Whole(number) => number as f64,
            Number::Fraction(number) => number,
        }
    }

    pub(crate) fn order(self, other: Number) -> Ordering {
        let exact = |number| match number {
            Number::Whole(number) => i128::from(number),
            Number::Fraction(number) => number as i128,
        };
        let rough = self.fraction().partial_cmp(&other.fraction()).unwrap_or(Ordering::Equal);
        rough.then(exact(self).cmp(&exact(other)))
    }
}

/// The number that a text without quotes spells.
pub(crate) fn parse(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return None;
    }
    let is_negative = text.starts_with('-');
    let digits = unsigned.replace('_', "");
    if digits.contains('.') {
        let number = fraction(&digits)?;
        return Some(Number::Fraction(if is_negative { -number } else { number }));
    }
    let number = whole(&digits)?;
    Some(Number::Whole(if is_negative { -number } else { number }))
}

fn fraction(digits: &str) -> Option<f64> {
    let exponent = digits.split_once(['e', 'E']).map(|(_, exponent)| exponent);
    if exponent.is_some_and(|exponent| !exponent.starts_with(['-', '+'])) {
        return None;
    }
    digits.parse::<f64>().ok().filter(|number| number.is_finite())
}

fn whole(digits: &str) -> Option<i64> {
    let (digits, radix) = match digits.as_bytes() {
        [b'0', b'x', ..] => (&digits[2..], 16),
        [b'0', b'b', ..] => (&digits[2..], 2),
        [b'0', ..] => (digits, 8),
        _ => (digits, 10),
    };
    if digits.starts_with(['-', '+']) {
        return None;
    }
    i64::from_str_radix(digits, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_yaml() {
        let number = |text| parse(text).map(Number::fraction);
        for (text, wanted) in [
            ("0.50", 0.5),
            ("-.5", -0.5),
            ("1.0e+3", 1000.0),
            ("0644", 420.0),
            ("0x1F", 31.0),
            ("0b11", 3.0),
            ("+1_000", 1000.0),
        ] {
            assert_eq!(number(text), Some(wanted), "{text}");
        }
        for text in
            ["", ".", "-", "089", "1e3", "1.0e3", "1.2.3", "0x", "0x-1", "_1", "10M", ".inf"]
        {
            assert_eq!(number(text), None, "{text}");
        }
    }
}
