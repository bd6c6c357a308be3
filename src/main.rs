//! The `quorate` program. It passes its arguments to the library, and exits with the code that the
//! library returns.
//!
//! It keeps the system's allocator. mimalloc would save about a quarter of the time of a run with
//! nothing to do, but needs up to 35 MiB more memory.

use std::ffi::OsString;
use std::process::ExitCode;

use quorate_cluster::runtime::etcd::process;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    // The hidden `etcd-child` command replaces this process with etcd, so handle that command
    // first.
    if args.get(1).is_some_and(|arg| arg == process::SUBCOMMAND) {
        let rest = args.into_iter().skip(2).skip_while(|arg| arg == "--").collect();
        let error = process::exec_child(rest);
        eprintln!("cannot start etcd: {error}");
        return ExitCode::FAILURE;
    }
    quorate::cli::main(args)
}
