//! Reads the sentences that lead to a block.

use std::sync::LazyLock;

use regex::Regex;

pub(super) fn regex(text: &str) -> Regex {
    Regex::new(text).expect("a constant")
}

/// The last paragraph of a text, in one line.
pub(super) fn last_paragraph(text: &str) -> String {
    text.trim_end().rsplit("\n\n").next().unwrap_or_default().trim().replace('\n', " ")
}

/// The sentences of a text, each in one line and without the signs for emphasis.
pub(super) fn sentences(text: &str) -> Vec<String> {
    static END: LazyLock<Regex> = LazyLock::new(|| regex(r"[.!?:]\**(?:\s+|$)|\n\n"));
    let plain = |sentence: &str| sentence.replace('\n', " ").replace('*', "").trim().to_owned();
    END.split(text).map(plain).filter(|sentence| !sentence.is_empty()).collect()
}

/// Whether a text has one of the words in a list with spaces, in any case.
pub(super) fn has_word(text: &str, list: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_alphanumeric());
    words.any(|word| list.split(' ').any(|known| known.eq_ignore_ascii_case(word)))
}

/// A text without its inline code and its paths, whose words say nothing.
pub(super) fn without_code(text: &str) -> String {
    static CODE: LazyLock<Regex> = LazyLock::new(|| regex(r"`[^`]*`|\S*/\S+"));
    CODE.replace_all(text, " ").into_owned()
}

/// Whether a text presents the next block as the output of the one before it.
pub(super) fn announces_output(text: &str) -> bool {
    static OUTPUT: LazyLock<Regex> = LazyLock::new(|| {
        let subject =
            r"(?:it|this|that|which|the command|this command|the above)(?: will| should)?";
        let verb = "prints?|returns?|shows?|lists?|produces?|displays?|outputs?|gives?";
        let noun = "(?:the |an? )?(?:(?:example|expected|sample|typical) )?(?:output|result)s?";
        let seen = "you(?: should| will|.ll)(?: then| now)? (?:see|get)";
        regex(&format!(r"(?i)^(?:(?:{subject}) (?:{verb})|{noun}|{seen})\b"))
    });
    let sentences = sentences(text);
    let [sentence] = &sentences[..] else { return false };
    OUTPUT.is_match(sentence) && !has_word(sentence, "if when file log logs run")
}
