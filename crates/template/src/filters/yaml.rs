//! Writes YAML with a port of libyaml. Ansible uses that library too, so quotes and folds agree.

use std::sync::LazyLock;

use libyaml_safer::{Emitter, Encoding, Event, MappingStyle, ScalarStyle, SequenceStyle};
use regex::Regex;

use super::maps::ordered;
use super::{flag, present, whole};
use crate::TemplateError;
use crate::eval::{Found, Run, STEP, expected, written, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::vars::Val;

const OPTIONS: &[&str] =
    &["indent", "sort_keys", "width", "default_flow_style", "explicit_start", "explicit_end"];

pub(super) static FILTERS: &[Pipe] = &[
    pipe("to_nice_yaml", OPTIONS, 0, |run, of, given| to_yaml(run, of, given, true)),
    pipe("to_yaml", OPTIONS, 0, |run, of, given| to_yaml(run, of, given, false)),
];

/// The texts that a reader of YAML 1.1 takes for another type unless they have quotes.
static OTHER_TYPE: LazyLock<Regex> = LazyLock::new(|| {
    let forms = [
        "|~|=|<<|[nN]ull|NULL|[tT]rue|TRUE|[fF]alse|FALSE|[yY]es|YES|[nN]o|NO|[oO]n|ON|[oO]ff|OFF",
        r"[-+]?(0[0-7_]*|0b[01_]+|0x[[:xdigit:]_]+|[1-9][\d_]*(:[0-5]?\d)*)",
        r"([-+]?\d[\d_]*\.|\.\d)[\d_]*([eE][-+]\d+)?|[-+]?\d[\d_]*(:[0-5]?\d)+\.[\d_]*",
        r"[-+]?\.([iI]nf|INF)|\.(nan|NaN|NAN)|\d{4}(-\d\d){2}",
        r"\d{4}(-\d\d?){2}([tT]|[ \t]+)\d\d?(:\d\d){2}(\.\d*)?([ \t]*(Z|[-+]\d\d?(:\d\d)?))?",
    ];
    Regex::new(&format!("(?-u)^({})$", forms.join("|"))).expect("the pattern is valid")
});

/// libyaml escapes the characters above U+FFFF, but its port does not. So this text takes their
/// place: its escaped form, the second item, has the same width.
const STAND_IN: [&str; 2] = ["\u{fffe}\x01", r"\uFFFE\x01"];

fn unfit() -> TemplateError {
    wrong("YAML cannot hold this value; use `to_json`")
}

fn to_yaml<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>, is_nice: bool) -> Found<'v> {
    let small = |number: i64| i32::try_from(number).unwrap_or(i32::MAX);
    let has_start = flag(run, &given[4], false)?;
    let has_end = flag(run, &given[5], false)?;
    run.pay(32 * STEP)?;
    let mut bytes = Vec::new();
    let mut emitter = Emitter::new();
    emitter.set_output_string(&mut bytes);
    emitter.set_unicode(true);
    emitter.set_indent(small(whole(&given[0], if is_nice { 4 } else { 2 })?));
    emitter.set_width(small(whole(&given[2], 80)?));
    let flows = present(&given[3]).map(Val::is_true).or(is_nice.then_some(false));
    let mut writer =
        Writer { sorts: flag(run, &given[1], true)?, flows, replaced: Vec::new(), emitter, run };
    writer.emit(Event::stream_start(Encoding::Utf8))?;
    writer.emit(Event::document_start(None, &[], !has_start))?;
    writer.value(of, 0)?;
    writer.emit(Event::document_end(!has_end))?;
    writer.emit(Event::stream_end())?;
    let replaced = std::mem::take(&mut writer.replaced);
    drop(writer);
    let text = String::from_utf8_lossy(&bytes);
    if text.matches(STAND_IN[1]).count() != replaced.len() {
        return Err(unfit());
    }
    let mut escapes = replaced.into_iter().map(|letter| format!("\\U{:08X}", u32::from(letter)));
    let parts =
        text.split(STAND_IN[1]).map(|part| part.to_owned() + &escapes.next().unwrap_or_default());
    run.string(&parts.collect::<String>())
}

struct Writer<'w, 'v> {
    run: &'w mut Run<'v>,
    emitter: Emitter<'w>,
    sorts: bool,
    /// The characters that have got a [`STAND_IN`].
    replaced: Vec<char>,
    /// Whether lists and maps have brackets. By default, only the innermost ones have them.
    flows: Option<bool>,
}

impl<'v> Writer<'_, 'v> {
    fn emit(&mut self, event: Event) -> Result<(), TemplateError> {
        self.emitter.emit(event).map_err(|_| unfit())
    }

    fn value(&mut self, value: &Val<'v>, depth: usize) -> Result<(), TemplateError> {
        self.run.pay((4 + depth) * STEP)?;
        let parts = match value {
            _ if value.is_map() => ordered(self.run, value, self.sorts)?.into_flattened(),
            _ if value.is_list() => self.run.items(value)?.to_vec(),
            _ => return self.scalar(value, depth),
        };
        let flows = self.flows.unwrap_or(!parts.iter().any(|part| part.is_list() || part.is_map()));
        let [start, end] = if value.is_map() {
            let style = if flows { MappingStyle::Flow } else { MappingStyle::Block };
            [Event::mapping_start(None, None, true, style), Event::mapping_end()]
        } else {
            let style = if flows { SequenceStyle::Flow } else { SequenceStyle::Block };
            [Event::sequence_start(None, None, true, style), Event::sequence_end()]
        };
        self.emit(start)?;
        parts.iter().try_for_each(|part| self.value(part, depth + 1))?;
        self.emit(end)
    }

    fn scalar(&mut self, value: &Val<'v>, depth: usize) -> Result<(), TemplateError> {
        let text = match value {
            Val::None => "null".into(),
            Val::Float(_) => {
                let text = self.run.literal(value)?;
                if text.contains('.') { text } else { text.replace('e', ".0e") }.into()
            }
            _ => written(value.scalar().ok_or_else(|| expected("a value for YAML", value))?),
        };
        // Each space can start an indented line.
        self.run.pay((text.len() + text.matches(char::is_whitespace).count() * depth) * STEP)?;
        let can_be_plain = (matches!(value, Val::Unquoted(_)) && value.numeral().is_none())
            || value.as_str().is_none_or(|text| !OTHER_TYPE.is_match(text));
        let is_wide = |letter| letter > '\u{ffff}';
        self.replaced.extend(text.chars().filter(|letter| is_wide(*letter)));
        let text = text.replace(is_wide, STAND_IN[0]);
        self.emit(Event::scalar(None, None, &text, can_be_plain, true, ScalarStyle::Plain))
    }
}
