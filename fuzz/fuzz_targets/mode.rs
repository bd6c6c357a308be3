//! The field `mode` of `file` accepts octal digits up to 7777 and symbolic modes. The error for
//! any other value must name the field.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_kinds::kind;

fuzz_target!(|text: &str| {
    let file = kind::find("file").expect("the kind is built in");
    let fields = Fields::from([
        ("content".to_owned(), Value::Str(String::new())),
        ("mode".to_owned(), Value::Str(text.to_owned())),
    ]);
    let built = file.build(&ResourceId::new("file", "/f"), &fields);
    let octal = text.trim_prefix("0o");
    let digits = !octal.is_empty() && octal.bytes().all(|byte| matches!(byte, b'0'..=b'7'));
    let significant = octal.trim_start_matches('0');
    let good = text.is_empty() || (digits && significant.len() <= 4);
    let is_symbolic = text.contains(['=', '+', '-'])
        && text.chars().all(|sign| sign.is_whitespace() || "ugoa=+-rwxXst,".contains(sign));
    match built {
        Ok(_) => assert!(good || is_symbolic, "{text:?} was taken"),
        Err(errors) => {
            assert!(!good, "{text:?} was refused: {errors:?}");
            assert!(errors.iter().all(|one| one.field == Some("mode")), "{errors:?}");
        }
    }
});
