//! Splits a text into lines.

/// The lines of `text`, each with its line break. The result is that of `split_inclusive('\n')`,
/// which needs about three times as many instructions.
pub(super) fn lines(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', text.as_bytes()).map_or(text.len(), |at| at + 1);
        let (line, rest) = text.split_at(end);
        text = rest;
        (!line.is_empty()).then_some(line)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lines_equal_those_of_the_standard_library(text in "([aé\r]{0,40}\n?){0,6}") {
            prop_assert!(lines(&text).eq(text.split_inclusive('\n')));
        }
    }
}
