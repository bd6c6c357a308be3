//! The error that a kind reports for invalid fields. Warnings have the same form.

/// A mistake in the fields of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The field with the mistake, or `None` if the mistake concerns the whole resource.
    pub field: Option<&'static str>,
    /// A description of the problem, in lower case.
    pub message: String,
    /// Advice on how to fix the mistake.
    pub help: Option<String>,
}
