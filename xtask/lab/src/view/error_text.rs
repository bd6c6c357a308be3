//! Prepares the error of a resource for people. An agent reports it on one line, and again after
//! each retry.

/// Restores the line breaks that the agent has escaped in the output of a command.
pub fn unfolded(error: &str) -> String {
    // The first quotation is the command, which may have a real backslash, as in `printf 'a\n'`.
    let start = error.match_indices('`').nth(1).map_or(0, |(at, _)| at);
    let (quoted, rest) = error.split_at(start);
    let rest = rest.replace("\\r\\n", "\n").replace("\\n", "\n").replace("\\t", " ");
    format!("{quoted}{}", rest.trim_end())
}

/// The part of an error that stays the same in a retry. It lacks the words with digits, such as
/// times, process IDs and temporary files.
pub fn gist(error: &str) -> String {
    let error = unfolded(error);
    let is_steady = |word: &&str| !word.contains(|letter: char| letter.is_ascii_digit());
    Vec::from_iter(error.split_whitespace().filter(is_steady)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_output_of_a_command_is_unfolded() {
        let error = r"`printf 'a\nb'` failed; its last output: a\nb";
        assert_eq!(unfolded(error), "`printf 'a\\nb'` failed; its last output: a\nb");
    }

    #[test]
    fn gist_ignores_a_process_id_but_not_the_words() {
        assert_eq!(gist("[ALERT] (99) : bad"), gist("[ALERT] (104) : bad"));
        assert_ne!(gist("[ALERT] (99) : bad"), gist("[ALERT] (99) : missing"));
    }
}
