//! `netshim TABLE CHAIN MS JITTER SECONDS` delays all packets that pass through an nftables chain.
//! The delay is `MS` milliseconds, plus or minus `JITTER`. The program ends after `SECONDS`, or
//! never if `SECONDS` is 0. If the kernel has no `netem`, `cargo xtask cluster delay` runs this
//! program in the network namespace of a node.
//!
//! The packets stay in a kernel queue of limited size, and this program handles only their IDs.
//! When the program ends for any reason, packets pass without delay. The program prints `ready`
//! once it is active.

mod delay_queue;
mod netlink;

use std::hash::{BuildHasher, Hasher};
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

use delay_queue::DelayQueue;
use netlink::KernelMessage;

/// The size of the receive buffer, enough for ten thousand packets that arrive together.
const UNREAD: usize = 16 << 20;
/// `RTMGRP_LINK`: events about network devices.
const DEVICES: u32 = 1;

/// The command line.
struct Options {
    table: String,
    chain: String,
    delay: Duration,
    jitter: Duration,
    lasting: Option<Duration>,
}

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let Some(asked) = parse_arguments(&words) else {
        eprintln!("netshim: expected TABLE CHAIN MS JITTER SECONDS, got `{}`", words.join(" "));
        return ExitCode::from(2);
    };
    match run(&asked) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("netshim: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn parse_arguments(words: &[String]) -> Option<Options> {
    let [table, chain, numbers @ ..] = words else { return None };
    let numbers: Option<Vec<u64>> = numbers.iter().map(|word| word.parse().ok()).collect();
    let [delay, jitter, lasting] = numbers?[..] else { return None };
    Some(Options {
        table: table.clone(),
        chain: chain.clone(),
        delay: Duration::from_millis(delay),
        jitter: Duration::from_millis(jitter),
        lasting: (lasting > 0).then(|| Duration::from_secs(lasting)),
    })
}

fn run(asked: &Options) -> Result<(), String> {
    let end = asked.lasting.map(|lasting| Instant::now() + lasting);
    let devices = socket(None, DEVICES).map_err(failed("network devices"))?;
    let queue = socket(Some(net::netlink::NETFILTER), 0).map_err(failed("the packet queue"))?;
    // Ignore errors, because the program also works with a smaller buffer. The drawback is that a
    // large burst can overflow that buffer, so some packets are not delayed.
    let _wide = net::sockopt::set_socket_recv_buffer_size_force(&queue, UNREAD);
    ask(&queue, &netlink::bind()).map_err(failed("the packet queue"))?;
    let tables = socket(Some(net::netlink::NETFILTER), 0).map_err(failed("the packet filter"))?;
    let rule = netlink::rule(&asked.table, &asked.chain);
    ask(&tables, &rule).map_err(failed("the rule that fills the packet queue"))?;
    println!("ready");
    let chance = std::hash::RandomState::new().build_hasher().finish();
    let mut late = DelayQueue::new(asked.delay, asked.jitter, chance);
    let served = serve(&queue, &devices, end, &mut late);
    // Release the remaining packets. Otherwise, the kernel drops them when this program exits.
    let rest = late.release_all().into_iter().try_for_each(|packet| accept(&queue, packet));
    served.and(rest).map_err(failed("the packet queue"))
}

fn failed(what: &str) -> impl Fn(Errno) -> String {
    move |failure| format!("{what}: {}", std::io::Error::from(failure))
}

/// Delays packets until `end`, or until the node stops and its network device disappears.
fn serve(
    queue: &OwnedFd,
    devices: &OwnedFd,
    end: Option<Instant>,
    late: &mut DelayQueue,
) -> Result<(), Errno> {
    loop {
        let now = Instant::now();
        while let Some(packet) = late.release(now) {
            accept(queue, packet)?;
        }
        if end.is_some_and(|end| end <= now) {
            return Ok(());
        }
        let next = [late.next(), end].into_iter().flatten().min();
        let wait = next.map(|next| next.saturating_duration_since(Instant::now()));
        let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
        let mut waiting = [queue, devices].map(|socket| PollFd::new(socket, PollFlags::IN));
        match poll(&mut waiting, wait.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(failure) => return Err(failure),
        }
        let came = Instant::now();
        for message in [receive(devices)?, receive(queue)?].concat() {
            match message {
                KernelMessage::Packet(packet) => late.hold(packet, came),
                KernelMessage::DeviceGone => return Ok(()),
                // Ignore an error message from the kernel. Such an error concerns a packet whose
                // network device was removed.
                KernelMessage::Answer(_) => {}
            }
        }
    }
}

fn accept(queue: &OwnedFd, packet: u32) -> Result<(), Errno> {
    net::send(queue, &netlink::accept(packet), SendFlags::empty()).map(|_| ())
}

/// Opens a netlink socket. If `protocol` is `None`, the socket uses `NETLINK_ROUTE`. That protocol
/// sends notifications about network devices and routes.
fn socket(protocol: Option<Protocol>, groups: u32) -> Result<OwnedFd, Errno> {
    let family = AddressFamily::NETLINK;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(family, SocketType::RAW, flags, protocol)?;
    net::bind(&socket, &net::netlink::SocketAddrNetlink::new(0, groups))?;
    Ok(socket)
}

/// Sends a request and reads the answer. The kernel answers immediately.
fn ask(socket: &OwnedFd, request: &[u8]) -> Result<(), Errno> {
    net::send(socket, request, SendFlags::empty())?;
    match receive(socket)?.first() {
        Some(KernelMessage::Answer(0)) => Ok(()),
        Some(KernelMessage::Answer(code)) => Err(Errno::from_raw_os_error(*code)),
        _ => Err(Errno::PROTO),
    }
}

/// Reads the messages that have arrived, if any.
fn receive(socket: &OwnedFd) -> Result<Vec<KernelMessage>, Errno> {
    let mut bytes = [0; 8192];
    match net::recv(socket, &mut bytes[..], RecvFlags::empty()) {
        Ok((length, _)) => Ok(netlink::read(&bytes[..length])),
        // `NOBUFS` means that the receive buffer overflowed. The kernel could not report some
        // packets to this program. Those packets passed without a delay.
        Err(Errno::AGAIN | Errno::INTR | Errno::NOBUFS) => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}
