//! Helps tests start etcd: finds the etcd program and reserves free ports.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::cargo::TARGET;

/// The etcd program that the tests run. Tries `QUORATE_ETCD`, then the copies that the toolkit
/// downloads into the target directory, and then PATH.
pub fn etcd() -> PathBuf {
    if let Some(given) = std::env::var_os("QUORATE_ETCD") {
        return given.into();
    }
    assert!(
        !harness::is_run_by_xtask(),
        "no etcd program: the test lacks #[ignore = \"needs etcd\"], or the download has failed"
    );

    let tools = TARGET.join("tools");
    let downloads = ["bookworm", "node"].map(|folder| tools.join(folder).join("usr/bin/etcd"));
    let on_path = || {
        let path = std::env::var_os("PATH")?;
        std::env::split_paths(&path).map(|dir| dir.join("etcd")).find(|f| f.is_file())
    };
    downloads
        .into_iter()
        .find(|path| path.is_file())
        .or_else(on_path)
        .expect("no etcd program: set QUORATE_ETCD, or run `cargo xtask test`, which fetches one")
}

/// The ports for tests. They are below the ephemeral range, so that an outgoing connection cannot
/// take a port that etcd needs later.
const PORTS: std::ops::Range<u16> = 10_000..32_700;
/// The number of ports that a test program reserves at a time.
const BLOCK: u16 = 100;

/// A block of ports that no other test program on this machine uses.
struct Block {
    next: u16,
    end: u16,
    /// The lock file that reserves this block of ports while this test program runs. Without the
    /// lock, two test programs could pick the same free port.
    _ours: File,
}

impl Block {
    fn take() -> Block {
        let blocks = (PORTS.end - PORTS.start) / BLOCK;
        // Start at a block that depends on the process ID. Consecutive test programs then tend to
        // use different blocks, and avoid ports whose old connections are still closing.
        let start = std::process::id() % u32::from(blocks);
        for n in 0..blocks {
            let block = (start as u16 + n) % blocks;
            // Do not use `TMPDIR`, because each test may have its own.
            let name = Path::new("/tmp").join(format!("quorate-test-ports-{block}"));
            // A file that another user has left can only be read, which is enough for a lock.
            let file = File::open(&name).or_else(|_| File::create(&name));
            if let Some(ours) = file.ok().filter(|f| f.try_lock().is_ok()) {
                let next = PORTS.start + block * BLOCK;
                return Block { next, end: next + BLOCK, _ours: ours };
            }
        }
        panic!("every block of ports is taken by another test program");
    }
}

/// Finds `count` consecutive free ports and returns the first.
pub fn ports(count: u16) -> u16 {
    static BLOCKS: Mutex<Vec<Block>> = Mutex::new(Vec::new());
    let mut blocks = BLOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let Some(block) = blocks.last_mut().filter(|b| b.next + count <= b.end) else {
            blocks.push(Block::take());
            continue;
        };
        let first = block.next;
        block.next += count;
        if (first..block.next).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return first;
        }
    }
}
