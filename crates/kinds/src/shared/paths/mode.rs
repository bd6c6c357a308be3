//! Reads modes in octal, and symbolic modes such as `u=rwX,go-w`, as chmod does.

use quorate_machine::permissions::{Attributes, Ids, MODE_MASK, SET_ID_BITS};

/// A clause that names no class grants what the usual umask allows.
const USUAL_MASK: u32 = 0o022;
const EXECUTE_BITS: u32 = 0o111;
/// Each valid symbolic mode has come to rest after this many rounds.
const ROUNDS_MAX: usize = 4;
/// The longest symbolic mode, in bytes.
const SYMBOLIC_BYTES_MAX: usize = 100;

/// The value of a field such as `mode`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Octal(u32),
    Symbolic(Vec<Operation>),
}

/// One sign of a symbolic mode, with its classes and its letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    /// The bits of the classes, or 0 if the clause names none.
    classes: u32,
    sign: char,
    letters: String,
}

impl Operation {
    fn copies_class(&self) -> bool {
        matches!(&*self.letters, "u" | "g" | "o")
    }

    fn apply(&self, mode: u32, is_directory: bool) -> u32 {
        let mut bits = 0;
        for letter in self.letters.chars() {
            bits |= match letter {
                'r' => 0o444,
                'w' => 0o222,
                'x' => EXECUTE_BITS,
                'X' if is_directory || mode & EXECUTE_BITS != 0 => EXECUTE_BITS,
                's' => SET_ID_BITS,
                't' => 0o1000,
                'u' => (mode >> 6 & 7) * 0o111,
                'g' => (mode >> 3 & 7) * 0o111,
                'o' => (mode & 7) * 0o111,
                _ => 0,
            };
        }

        let mut affected = self.classes;
        if affected == 0 {
            affected = MODE_MASK;
            bits &= !USUAL_MASK;
        }
        bits &= affected;
        // A directory keeps these bits unless the mode names them.
        let kept = if is_directory { SET_ID_BITS } else { 0 };
        match self.sign {
            '+' => mode | bits,
            '-' => mode & !bits,
            _ => (mode & (!affected | kept)) | bits,
        }
    }
}

impl Mode {
    pub(crate) fn parse(text: &str) -> Option<Mode> {
        let octal = text.trim_prefix("0o");
        if octal.bytes().all(|byte| byte.is_ascii_digit()) {
            let bits = u32::from_str_radix(octal, 8).ok()?;
            return (bits <= MODE_MASK).then_some(Mode::Octal(bits));
        }
        if text.len() > SYMBOLIC_BYTES_MAX {
            return None;
        }

        let mut operations = Vec::new();
        for clause in text.split(',') {
            operations.extend(parse_clause(clause.trim())?);
        }

        // A second round would copy the new bits, and so differ from chmod.
        let rests = |old| {
            [false, true].into_iter().all(|is_directory| {
                let new = after_rounds(&operations, 1, old, is_directory);
                after_rounds(&operations, 1, new, is_directory) == new
            })
        };
        let has_copies = operations.iter().any(Operation::copies_class);
        (!has_copies || (0..=0o777).all(rests)).then_some(Mode::Symbolic(operations))
    }

    /// The mode for a file or a directory that has the mode `old`.
    pub(crate) fn apply(&self, old: u32, is_directory: bool) -> u32 {
        match self {
            Mode::Octal(bits) => *bits,
            Mode::Symbolic(operations) => {
                after_rounds(operations, ROUNDS_MAX, old & MODE_MASK, is_directory)
            }
        }
    }

    /// Like [`Mode::apply`], for an entry that also gets these IDs. A file's set-ID bits do not
    /// pass to a new owner.
    pub(crate) fn apply_to(&self, found: Attributes, ids: Ids, is_directory: bool) -> u32 {
        let has_new_ids = ids.uid.is_some_and(|uid| uid != found.uid)
            || ids.gid.is_some_and(|gid| gid != found.gid);
        let lost = if has_new_ids && !is_directory { SET_ID_BITS } else { 0 };
        self.apply(found.mode & !lost, is_directory)
    }

    /// The mode for the directories of a tree whose files have this one. Whoever may read them may
    /// also enter them.
    pub(crate) fn for_directories(&self) -> Mode {
        match self {
            Mode::Octal(bits) => Mode::Octal(bits | ((bits & 0o444) >> 2)),
            Mode::Symbolic(operations) => {
                let mut operations = operations.clone();
                for operation in operations.iter_mut().filter(|it| it.sign == '=') {
                    operation.letters = operation.letters.replace('r', "rx");
                }
                Mode::Symbolic(operations)
            }
        }
    }
}

/// One round is not always enough: `u+X,g+x` gives the owner its bit only in the second.
fn after_rounds(operations: &[Operation], rounds: usize, old: u32, is_directory: bool) -> u32 {
    let repeated = operations.iter().cycle().take(rounds * operations.len());
    repeated.fold(old, |mode, operation| operation.apply(mode, is_directory))
}

fn parse_clause(clause: &str) -> Option<Vec<Operation>> {
    let mut classes = 0;
    let mut operations: Vec<Operation> = Vec::new();
    for letter in clause.chars() {
        match (letter, operations.last_mut()) {
            ('+' | '-' | '=', _) => {
                operations.push(Operation { classes, sign: letter, letters: String::new() })
            }
            (_, Some(operation)) => operation.letters.push(letter),
            ('u', None) => classes |= 0o4700,
            ('g', None) => classes |= 0o2070,
            ('o', None) => classes |= 0o1007,
            ('a', None) => classes |= MODE_MASK,
            (_, None) => return None,
        }
    }

    let is_valid = |it: &Operation| {
        it.copies_class() || it.letters.chars().all(|letter| "rwxXst".contains(letter))
    };
    (!operations.is_empty() && operations.iter().all(is_valid)).then_some(operations)
}

/// Whether a value of the field `mode` lets all users read.
pub fn lets_all_read(mode: &str) -> bool {
    Mode::parse(mode).is_some_and(|mode| mode.apply(0o644, false) & 0o004 != 0)
}

#[cfg(test)]
mod tests {
    use dice::Dice;

    use super::*;

    #[test]
    fn symbolic_mode_changes_files_and_directories() {
        for (text, old, file, directory) in [
            ("u=rwX,g=rX,o=", 0o666, 0o640, 0o750),
            ("u=rwX, go=rX", 0o2700, 0o755, 0o2755),
            ("go-w+r", 0o622, 0o644, 0o644),
            ("+wx", 0o444, 0o755, 0o755),
            ("g=u,g+s,+t", 0o600, 0o3660, 0o3660),
            ("u+X,g+x", 0o600, 0o710, 0o710),
        ] {
            let mode = Mode::parse(text).unwrap();
            assert_eq!(
                [mode.apply(old, false), mode.apply(old, true)],
                [file, directory],
                "{text}"
            );
        }
        for text in
            ["", "u", "rw-r--r--", "u+q", "u+r,", "+644", "g=uo", "o=u,u=g,g=o", "g=u,u-w", "10000"]
        {
            assert_eq!(Mode::parse(text), None, "{text}");
        }
    }

    #[test]
    fn new_owner_does_not_inherit_the_set_id_bit() {
        let found = Attributes { uid: 7, gid: 7, mode: 0o4777 };
        let mode = Mode::parse("o-w").unwrap();
        assert_eq!(mode.apply_to(found, Ids { uid: Some(0), gid: None }, false), 0o775);
    }

    #[test]
    fn random_modes_come_to_rest() {
        let pieces = ["u=", ",g+", ",a-", ",o=", "-", "+", "X", "x", "r", "s", "u", "é"];
        let mut dice = Dice::new(1);
        for _ in 0..2000 {
            let text = String::from_iter((0..6).map(|_| *dice.pick(&pieces).unwrap()));
            let Some(mode) = Mode::parse(&text) else { continue };
            let new = mode.apply(dice.roll() as u32, false);
            assert_eq!(mode.apply(new, false), new, "{text}");
        }
    }
}
