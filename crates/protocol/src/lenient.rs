//! Reads words that a newer version of quorate may have added.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A word from the closed set `T`, as another version of quorate may have sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Lenient<T> {
    /// A word that this version knows.
    Known(T),
    /// Any other word. It is empty if the sender left the word out.
    Unknown(String),
}

impl<T: Copy> Lenient<T> {
    /// Returns the word if this version knows it.
    pub fn known(&self) -> Option<T> {
        match self {
            Lenient::Known(word) => Some(*word),
            Lenient::Unknown(_) => None,
        }
    }
}

impl<T> Default for Lenient<T> {
    fn default() -> Self {
        Lenient::Unknown(String::new())
    }
}

impl<T> From<T> for Lenient<T> {
    fn from(word: T) -> Self {
        Lenient::Known(word)
    }
}

impl<T: PartialEq> PartialEq<T> for Lenient<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, Lenient::Known(word) if word == other)
    }
}

impl<T: fmt::Display> fmt::Display for Lenient<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lenient::Known(word) => word.fmt(f),
            Lenient::Unknown(word) => f.pad(word),
        }
    }
}
