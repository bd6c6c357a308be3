//! The program `netshim`, for the toolkit. `quorate-book` has the same library built in.

// The environment variable `QUORATE_CHECKOUT` holds the path of the checkout (see
// `.cargo/config.toml`). Reading it here makes cargo rebuild the program if the checkout moves.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

fn main() -> std::process::ExitCode {
    netshim::main()
}
