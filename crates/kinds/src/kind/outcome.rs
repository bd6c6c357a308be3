//! The result of a successful run of a resource.

/// The result of one run of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing had to be changed.
    Unchanged,
    /// Something was changed. The text describes the change (`content written`).
    Changed(String),
    /// A change is needed but this is a dry run. The text describes the change.
    WouldChange(String),
    /// This is a dry run, and a prerequisite such as an input file is missing. That is not a
    /// failure, because another resource may create the prerequisite in a real run. The text
    /// describes the problem.
    NotYet(String),
}

impl Outcome {
    /// The outcome of a run that has taken these steps, or that would take them.
    pub(crate) fn of_steps(steps: &[String], apply: bool) -> Outcome {
        match steps {
            [] => Outcome::Unchanged,
            _ if apply => Outcome::Changed(steps.join(", ")),
            _ => Outcome::WouldChange(steps.join(", ")),
        }
    }

    /// The text of the result of a run.
    pub fn text_of(result: &mut Result<Outcome, String>) -> Option<&mut String> {
        match result {
            Ok(Outcome::Unchanged) => None,
            Ok(Outcome::Changed(text) | Outcome::WouldChange(text) | Outcome::NotYet(text))
            | Err(text) => Some(text),
        }
    }

    /// Returns the text for the key `outcome` of the status.
    pub fn status_text(&self) -> Option<String> {
        match self {
            Outcome::Unchanged => None,
            Outcome::Changed(what) | Outcome::WouldChange(what) => Some(what.clone()),
            Outcome::NotYet(problem) => Some(format!("cannot be applied yet: {problem}")),
        }
    }
}
