//! Reads the strength of a network fault, as in `delay h2 50ms` or `loss h3 20%`.

use std::ops::RangeInclusive;

use crate::paths::Exit;

/// The quantity that a network fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    /// Percentage of lost packets.
    Loss,
    /// Delay of packets in milliseconds.
    Delay,
    /// Sending rate in kbit/s.
    Rate,
}

impl Measure {
    /// Returns this quantity's command-line flag, its permitted range, and an example command.
    fn form(self) -> (&'static str, RangeInclusive<u32>, &'static str) {
        match self {
            Measure::Loss => ("--pct", 1..=100, "loss h3 20%"),
            Measure::Delay => ("--ms", 1..=10_000, "delay h2 50ms"),
            Measure::Rate => ("--kbit", 8..=20_000, "rate h1 500kbit"),
        }
    }

    /// The unit suffixes that a user may write, such as `s` in `2s`. Each comes with the factor
    /// that converts the value to percent, milliseconds or kbit/s.
    fn units(self) -> &'static [(&'static str, u32)] {
        match self {
            Measure::Loss => &[("%", 1), ("", 1)],
            Measure::Delay => &[("ms", 1), ("s", 1000), ("", 1)],
            Measure::Rate => &[("kbit", 1), ("mbit", 1000), ("", 1)],
        }
    }

    /// Parses a number with its unit, such as `50ms`. Returns `None` if the text is invalid or the
    /// value is out of range.
    fn read(self, word: &str) -> Option<u32> {
        let digits = word.trim_start_matches(|c: char| c.is_ascii_digit());
        let (number, unit) = word.split_at(word.len() - digits.len());
        let (_, much) = self.units().iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
        let value = number.parse::<u32>().ok()?.checked_mul(*much)?;
        self.form().1.contains(&value).then_some(value)
    }

    /// Splits the arguments into node names and the fault's strength, such as `50ms`. The split is
    /// unambiguous, because node names never start with a digit. If the user gave the strength with
    /// an option such as `--ms` instead, `flag` holds the option's value.
    ///
    /// # Errors
    /// No node is named, or the strength is missing, repeated or outside the permitted range.
    pub(crate) fn take(
        self,
        words: &[String],
        flag: Option<u32>,
    ) -> anyhow::Result<(Vec<String>, u32)> {
        let (flag_name, range, example) = self.form();
        let refuse = |what: String| {
            let text = format!("{what}; for example: cargo xtask cluster {example}");
            Err(Exit::error(Exit::USAGE, text))
        };
        let is_number = |word: &&String| word.starts_with(|c: char| c.is_ascii_digit());
        let (numbers, nodes): (Vec<&String>, Vec<&String>) = words.iter().partition(is_number);
        if nodes.is_empty() {
            return refuse("name a node".to_owned());
        }
        let value = match (numbers.as_slice(), flag) {
            ([], Some(value)) => value,
            ([word], None) => match self.read(word) {
                Some(value) => value,
                None => {
                    let (first, last) = (range.start(), range.end());
                    let units = self.units()[0].0;
                    return refuse(format!(
                        "`{word}` must be in the range {first} to {last} {units}"
                    ));
                }
            },
            ([], None) => {
                return refuse(format!("give the amount with {flag_name} or after the node name"));
            }
            _ => return refuse("give the amount only once".to_owned()),
        };
        Ok((nodes.into_iter().cloned().collect(), value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(measure: Measure, words: &str, flag: Option<u32>) -> Result<(String, u32), String> {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let taken = measure.take(&words, flag).map_err(|why| why.to_string())?;
        Ok((taken.0.join(" "), taken.1))
    }

    #[test]
    fn fault_strength_is_read_from_word_or_flag() {
        for (measure, words, flag, nodes, value) in [
            (Measure::Delay, "h2 50ms", None, "h2", 50),
            (Measure::Delay, "h1 h2,h3 2s", None, "h1 h2,h3", 2000),
            (Measure::Delay, "h2", Some(50), "h2", 50),
            (Measure::Loss, "h3 20%", None, "h3", 20),
            (Measure::Loss, "h3 20", None, "h3", 20),
            (Measure::Rate, "h1 1Mbit", None, "h1", 1000),
        ] {
            assert_eq!(take(measure, words, flag), Ok((nodes.to_owned(), value)), "{words}");
        }
    }

    #[test]
    fn invalid_fault_strength_is_rejected_with_an_example() {
        for (measure, words, flag, wanted) in [
            (Measure::Loss, "h3 200%", None, "`200%` must be in the range 1 to 100 %"),
            (Measure::Loss, "h3 20ms", None, "`20ms` must be in the range 1 to 100 %"),
            (Measure::Delay, "h2", None, "give the amount with --ms or after the node name"),
            (Measure::Delay, "h2 50ms 60ms", None, "give the amount only once"),
            (Measure::Delay, "h2 50ms", Some(60), "give the amount only once"),
            (Measure::Rate, "500kbit", None, "name a node"),
        ] {
            let why = take(measure, words, flag).expect_err(words);
            assert!(
                why.starts_with(&format!("{wanted}; for example: cargo xtask cluster ")),
                "{why}"
            );
        }
    }
}
