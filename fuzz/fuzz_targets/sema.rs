//! Fuzzes the parser for the semaphores in the meta parameter `sema`. A semaphore is written as
//! `NAME` or `NAME:COUNT`, with a count of at least 1. The parser must reject any other text. The
//! parsed name must include the count: for `db:2`, the name is `db:2`, not `db`.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_base::spec::Semaphore;

fuzz_target!(|text: &str| {
    let (name, count) = match text.rsplit_once(':') {
        Some((name, count)) => (name, count),
        None => (text, "1"),
    };
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let counted = digits(count) && count.parse::<u32>().is_ok_and(|count| count > 0);
    let good = !name.is_empty() && !digits(name) && counted;
    match Semaphore::parse(text) {
        Ok(lock) => {
            assert!(good, "{text:?} was taken");
            assert_eq!(lock.name(), Some(text));
            assert_eq!(lock.count().to_string(), count.trim_start_matches('0'));
        }
        Err(why) => assert!(!good, "{text:?} was refused: {why}"),
    }
});
