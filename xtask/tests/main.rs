//! The tests of the toolkit's programs. They are one program, because each further one would be
//! compiled, linted and linked by itself.

#![expect(clippy::unwrap_used, reason = "all of this is test, the helpers included")]

mod books;
mod bundled_etcd;
mod collected_files;
mod debian;
mod engine_cluster;
mod forwarded;
mod machines;
mod release;
mod stress;

// Reading this variable makes cargo rebuild the program when the checkout's path changes; see
// `.cargo/config.toml`.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

/// A number of rounds or the size of an input: `usual`, or `long` if `QUORATE_LONG` is set.
/// `--long` sets that variable for a test whose tier is `repeat with QUORATE_LONG=1`.
fn scaled<T>(usual: T, long: T) -> T {
    if std::env::var_os("QUORATE_LONG").is_some() { long } else { usual }
}
