//! What a kind declares about each of its fields.

/// The type of the value that a field holds, in a resource and in an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldType {
    /// Any scalar, as its raw text.
    Str,
    /// `true`/`false`, `yes`/`no` or `on`/`off`.
    Bool,
    /// A whole number, written as in YAML 1.1. Examples: `0x1f`, `0b101`, `0644` (octal) and
    /// `1_000`.
    Int,
    /// A list of scalars.
    StrList,
    /// A map of scalars.
    StrMap,
}

/// What a value means beyond its [`FieldType`]. It decides how a graph file may write the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    Plain,
    /// A number of seconds, also written as a duration.
    Seconds,
    /// A text that is a duration.
    Duration,
    /// A text that is one of these words.
    Choice(&'static [&'static str]),
    /// The same, or a version.
    ChoiceOrVersion(&'static [&'static str]),
    /// A text of items with this separator, also written as a list.
    Joined(&'static str),
    /// A list of names, also written as one text with commas or spaces.
    Names,
    /// A map of options, also written as in `ro,size=1G`.
    Options,
}

/// One row of a kind's field table. The parser, the help and the JSON schema all use the table.
#[derive(Clone, Copy, Debug)]
pub struct FieldDef {
    /// The name of the field, as written in the graph file.
    pub name: &'static str,
    pub ty: FieldType,
    pub notation: Notation,
    /// The help text: one sentence in lower case.
    pub doc: &'static str,
    /// The names of this field in Ansible, Puppet or Salt, with spaces between them. They only
    /// get a hint.
    pub other_names: &'static str,
    /// The values that a site takes from Ansible, each with quorate's word.
    pub ansible_values: &'static [(&'static str, &'static str)],
}

impl FieldDef {
    const fn new(name: &'static str, ty: FieldType, doc: &'static str) -> Self {
        let notation = Notation::Plain;
        FieldDef { name, ty, notation, doc, other_names: "", ansible_values: &[] }
    }

    /// A field of the type [`FieldType::Str`].
    pub const fn text(name: &'static str, doc: &'static str) -> Self {
        Self::new(name, FieldType::Str, doc)
    }

    /// A field of the type [`FieldType::Bool`].
    pub const fn flag(name: &'static str, doc: &'static str) -> Self {
        Self::new(name, FieldType::Bool, doc)
    }

    /// A field of the type [`FieldType::Int`].
    pub const fn int(name: &'static str, doc: &'static str) -> Self {
        Self::new(name, FieldType::Int, doc)
    }

    /// A field of the type [`FieldType::StrList`].
    pub const fn list(name: &'static str, doc: &'static str) -> Self {
        Self::new(name, FieldType::StrList, doc)
    }

    /// A field of the type [`FieldType::StrMap`].
    pub const fn map(name: &'static str, doc: &'static str) -> Self {
        Self::new(name, FieldType::StrMap, doc)
    }

    /// A duration that the resource gets as a number of seconds.
    pub const fn seconds(name: &'static str, doc: &'static str) -> Self {
        Self::int(name, doc).written_as(Notation::Seconds)
    }

    /// A text that is one of `words`.
    pub const fn choice(
        name: &'static str,
        words: &'static [&'static str],
        doc: &'static str,
    ) -> Self {
        Self::text(name, doc).written_as(Notation::Choice(words))
    }

    /// The usual field `state`, which is `exists` or `absent`.
    pub const fn state(doc: &'static str) -> Self {
        Self::choice("state", &["exists", "absent"], doc).also_called("ensure status action")
    }

    #[must_use]
    pub const fn written_as(self, notation: Notation) -> Self {
        FieldDef { notation, ..self }
    }

    #[must_use]
    pub const fn also_called(self, other_names: &'static str) -> Self {
        FieldDef { other_names, ..self }
    }

    #[must_use]
    pub const fn in_ansible(self, values: &'static [(&'static str, &'static str)]) -> Self {
        FieldDef { ansible_values: values, ..self }
    }

    /// The words of a choice, or none for another field.
    pub fn words(&self) -> &'static [&'static str] {
        match self.notation {
            Notation::Choice(words) | Notation::ChoiceOrVersion(words) => words,
            _ => &[],
        }
    }
}
