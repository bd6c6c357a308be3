//! Tests `quorate cluster restore`. The book's chapter on backups is the required test.

mod long;
