//! Decides when a command waits for the next one of a block's `answers`.
//!
//! A program that asks for a password discards all that was typed before, so an answer must come
//! after its question. Nothing tells that a process reads its terminal. But a question stays on the
//! screen, with the cursor behind it.

use std::collections::VecDeque;
use std::time::Duration;

/// A line that ends like a question is one after this much silence.
const AFTER_QUESTION: Duration = Duration::from_millis(100);
/// Any other line may also report progress, so it must stand longer.
const AFTER_OTHER_LINE: Duration = Duration::from_secs(3);

/// The answers that a shell has left.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) left: VecDeque<String>,
    /// How long the unfinished line was at its last answer. `None` if it has got none.
    answered_length: Option<usize>,
    /// Whether the last finished line is a question without an answer.
    is_question_open: bool,
}

impl Answers {
    pub(super) fn new(answers: &[String]) -> Answers {
        Answers { left: answers.iter().cloned().collect(), ..Answers::default() }
    }

    /// After how much silence the next answer is due, if the cursor stands behind this text.
    pub(super) fn due_after(&self, unfinished: &str) -> Option<Duration> {
        if self.left.is_empty() || self.answered_length == Some(unfinished.len()) {
            return None;
        }
        match unfinished.trim_end().chars().next_back() {
            Some(':' | '?' | '>' | ']' | ')' | '#' | '$') => Some(AFTER_QUESTION),
            Some(_) => Some(AFTER_OTHER_LINE),
            None => self.is_question_open.then_some(AFTER_OTHER_LINE),
        }
    }

    /// Takes the next answer, for the question in this text.
    pub(super) fn take(&mut self, unfinished: &str) -> Option<String> {
        self.answered_length = Some(unfinished.len());
        self.is_question_open = false;
        self.left.pop_front()
    }

    /// Notes that the command has finished a line.
    pub(super) fn note_line(&mut self, line: &str) {
        let is_answered = self.answered_length.take().is_some();
        self.is_question_open = !is_answered && line.trim_end().ends_with([':', '?']);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_question_gets_one_answer() {
        let mut answers = Answers::new(&["a", "b", "c"].map(str::to_owned));
        assert_eq!(answers.due_after(""), None);
        assert_eq!(answers.due_after("Making a key..."), Some(AFTER_OTHER_LINE));
        assert_eq!(answers.due_after("Password: "), Some(AFTER_QUESTION));

        // A password has no echo, and the program may be slow to go on.
        answers.take("Password: ");
        assert_eq!(answers.due_after("Password: "), None);
        answers.note_line("Password: ");
        assert_eq!(answers.due_after(""), None);

        answers.note_line("What is your name?");
        assert_eq!(answers.due_after(""), Some(AFTER_OTHER_LINE));
        answers.take("");
        answers.take("Again: ");
        assert_eq!(answers.due_after("Again: More: "), None, "no answer is left");
    }
}
