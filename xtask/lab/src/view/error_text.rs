//! Prepares the error of a resource for people. An agent reports it on one line, and again after
//! each retry.

/// Restores the line breaks that the agent has escaped in the output of a command.
pub fn unfolded(error: &str) -> String {
    // The command comes first, and may contain a real backslash, as in `printf 'a\n'`.
    match error.split_once("its last output: ") {
        Some((cause, output)) if output.contains("\\n") => {
            let output = output.replace("\\r\\n", "\n").replace("\\n", "\n").replace("\\t", " ");
            format!("{cause}its last output:\n{}", output.trim_end())
        }
        _ => error.to_owned(),
    }
}

/// The part of an error that stays the same in a retry. It lacks the words with digits, such as
/// times, process IDs and temporary files, but keeps a status or an exit code.
pub fn gist(error: &str) -> String {
    let error = unfolded(error);
    let mut kept = Vec::new();
    let mut is_result = false;
    for word in error.split_whitespace() {
        if is_result || !word.contains(|letter: char| letter.is_ascii_digit()) {
            kept.push(word);
        }
        is_result = matches!(word, "status" | "code");
    }
    kept.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_output_of_a_command_is_unfolded() {
        let error = r"`printf 'a\nb'` failed; its last output: a\nb";
        assert_eq!(unfolded(error), "`printf 'a\\nb'` failed; its last output:\na\nb");
    }

    #[test]
    fn gist_ignores_a_process_id_but_not_a_status() {
        assert_eq!(gist("[ALERT] (99) : bad"), gist("[ALERT] (104) : bad"));
        assert_ne!(gist("answered with status 404"), gist("answered with status 500"));
    }
}
