//! The `quorate` program: hands its arguments to the library and returns its exit code.

use std::ffi::OsString;
use std::process::ExitCode;

use quorate::cluster::shell::etcd::process;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    // Handle the hidden `etcd-child` command before anything else, since it replaces this process
    // with etcd.
    if args.get(1).is_some_and(|arg| arg == process::SUBCOMMAND) {
        let rest = args.into_iter().skip(2).skip_while(|arg| arg == "--").collect();
        let error = process::exec_child(rest);
        eprintln!("cannot start etcd: {error}");
        return ExitCode::FAILURE;
    }
    quorate::cli::main(args)
}
