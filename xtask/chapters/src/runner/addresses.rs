//! Exchanges the addresses of a tutorial for those of its nodes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Replaces each whole address that is a key of `table`.
pub(super) fn replace(text: &str, table: &BTreeMap<String, String>) -> String {
    static NUMBERS: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[0-9]+(?:\.[0-9]+)+").expect("a constant"));
    if table.is_empty() {
        return text.to_owned();
    }
    let other = |it: &Captures<'_>| table.get(&it[0]).map_or(&it[0], String::as_str).to_owned();
    NUMBERS.replace_all(text, other).into_owned()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_whole_addresses_are_replaced() {
        let table = [("10.0.0.1".to_owned(), "A".to_owned())].into();
        let text = "10.0.0.1:80,10.0.0.1. 10.0.0.10 110.0.0.1 1.10.0.0.1";
        assert_eq!(super::replace(text, &table), "A:80,A. 10.0.0.10 110.0.0.1 1.10.0.0.1");
    }
}
