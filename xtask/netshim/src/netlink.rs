//! Encodes and decodes the few netfilter messages that this program needs.
//!
//! Numbers and layouts come from the kernel headers `nfnetlink_queue.h`, `nf_tables.h`,
//! `nf_tables_compat.h` and `xt_NFQUEUE.h`. The kernel keeps this interface stable.

/// The ID of the netfilter queue in which the delayed packets wait. Each network namespace has its
/// own queues.
const QUEUE: u16 = 50;
/// The maximum length of the queue. `cluster delay` uses the same limit with `netem`.
const MAX_QUEUE_LENGTH: u32 = 10_000;

/// `NLM_F_REQUEST`.
const REQUEST: u16 = 1;
/// `NLM_F_ACK`: asks the kernel to confirm a success. By default, it reports only errors.
const ANSWER: u16 = 4;
/// `NLM_F_CREATE` and `NLM_F_APPEND`.
const ADD: u16 = 0xc00;
/// `NLMSG_ERROR`: the message type with which the kernel reports both failure and success. The
/// error code 0 means success.
const ANSWERED: u16 = 2;
/// `RTM_DELLINK`.
const DEVICE_GONE: u16 = 17;
/// `NFNL_SUBSYS_NFTABLES`.
const TABLES: u16 = 10;
/// The message type of a queued packet: `NFNL_SUBSYS_QUEUE << 8 | NFQNL_MSG_PACKET`.
const PACKET: u16 = 3 << 8;
/// `NFPROTO_IPV4`.
const IPV4: u8 = 2;
/// `NLA_F_NESTED`.
const NESTED: u16 = 0x8000;
/// The lengths of the netlink header and of the netfilter header.
const HEADER_BYTES: (usize, usize) = (16, 4);

/// Encodes a netfilter message of the type `kind`. The parameter `number` becomes `res_id` in the
/// netfilter header. For messages about a queue, this is the queue number.
fn message(kind: u16, flags: u16, family: u8, number: u16, parts: &[Vec<u8>]) -> Vec<u8> {
    let body = parts.concat();
    let length = u32::try_from(HEADER_BYTES.0 + HEADER_BYTES.1 + body.len()).unwrap_or(u32::MAX);
    let mut bytes = length.to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend((REQUEST | flags).to_ne_bytes());
    // The sequence number and port ID can be 0, because each answer is read before the next request
    // is sent.
    bytes.extend([0; 8]);
    bytes.extend([family, 0]);
    bytes.extend(number.to_be_bytes());
    bytes.extend(body);
    bytes
}

/// Encodes an attribute, padded to a multiple of four bytes.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let mut bytes = length.to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(value);
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn text_attribute(kind: u16, value: &str) -> Vec<u8> {
    attribute(kind, &[value.as_bytes(), &[0]].concat())
}

fn nested_attribute(kind: u16, parts: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NESTED, &parts.concat())
}

/// Encodes a request that makes the sending socket the reader of the netfilter queue [`QUEUE`]. The
/// kernel then sends the ID of each queued packet to that socket, but not the packet's contents. If
/// the queue is full, packets pass without delay instead of being lost.
pub(crate) fn bind() -> Vec<u8> {
    // The flags are NFQA_CFG_F_FAIL_OPEN and NFQA_CFG_F_GSO. The second flag keeps large packets in
    // one piece.
    let flags = 5_u32.to_be_bytes();
    let parts = [
        // NFQA_CFG_CMD: bind this socket to the queue (NFQNL_CFG_CMD_BIND = 1).
        attribute(1, &[1, 0, 0, 0]),
        // NFQA_CFG_PARAMS: copy 0 bytes of each packet, in mode NFQNL_COPY_META.
        attribute(2, &[0, 0, 0, 0, 1]),
        // NFQA_CFG_QUEUE_MAXLEN.
        attribute(3, &MAX_QUEUE_LENGTH.to_be_bytes()),
        // NFQA_CFG_MASK selects the flags to change, and NFQA_CFG_FLAGS turns them on.
        attribute(4, &flags),
        attribute(5, &flags),
    ];
    message(PACKET | 2, ANSWER, 0, QUEUE, &parts)
}

/// Encodes a rule that sends all packets of a chain to the queue. If no program reads the queue,
/// the packets pass. The rule uses the older `NFQUEUE` target instead of the `queue` expression of
/// nftables, because more kernels support `NFQUEUE`.
pub(crate) fn rule(table: &str, chain: &str) -> Vec<u8> {
    // The `NFQUEUE` target takes three settings: the first queue number (`QUEUE`), the number of
    // queues (1), and the flags (1 is NFQ_FLAG_BYPASS). The final 0 pads the data to eight bytes.
    let about = [QUEUE, 1, 1, 0].map(u16::to_ne_bytes).concat();
    let target =
        [text_attribute(1, "NFQUEUE"), attribute(2, &3_u32.to_be_bytes()), attribute(3, &about)];
    let expression =
        nested_attribute(1, &[text_attribute(1, "target"), nested_attribute(2, &target)]);
    let parts =
        [text_attribute(1, table), text_attribute(2, chain), nested_attribute(4, &[expression])];
    [
        message(16, 0, 0, TABLES, &[]),
        message(TABLES << 8 | 6, ANSWER | ADD, IPV4, 0, &parts),
        message(17, 0, 0, TABLES, &[]),
    ]
    .concat()
}

/// Encodes the request that lets a queued packet continue to its destination.
pub(crate) fn accept(packet: u32) -> Vec<u8> {
    let verdict = [1_u32.to_be_bytes(), packet.to_be_bytes()].concat();
    message(PACKET | 1, 0, 0, QUEUE, &[attribute(2, &verdict)])
}

/// A message from the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KernelMessage {
    /// The result of the last request: 0 or an error code.
    Answer(i32),
    /// A packet is waiting in the queue.
    Packet(u32),
    /// A network device was removed.
    DeviceGone,
}

/// Decodes all messages in the buffer and skips the types that [`KernelMessage`] does not cover.
pub(crate) fn read(mut bytes: &[u8]) -> Vec<KernelMessage> {
    let mut messages = Vec::new();
    while let Some(length) = number(bytes, 0).filter(|length| *length >= HEADER_BYTES.0) {
        let one = &bytes[..length.min(bytes.len())];
        let kind = one.get(4..6).map(|kind| u16::from_ne_bytes([kind[0], kind[1]]));
        messages.extend(match kind {
            Some(ANSWERED) => one
                .get(HEADER_BYTES.0..HEADER_BYTES.0 + 4)
                .and_then(|code| code.try_into().ok())
                .map(|code| KernelMessage::Answer(-i32::from_ne_bytes(code))),
            Some(PACKET) => packet(one.get(HEADER_BYTES.0 + HEADER_BYTES.1..).unwrap_or(&[])),
            Some(DEVICE_GONE) => Some(KernelMessage::DeviceGone),
            _ => None,
        });
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or(&[]);
    }
    messages
}

/// Finds the attribute `NFQA_PACKET_HDR`, which starts with the ID of the packet.
fn packet(mut parts: &[u8]) -> Option<KernelMessage> {
    loop {
        let head = parts.get(..4)?;
        let length = usize::from(u16::from_ne_bytes([head[0], head[1]]));
        if u16::from_ne_bytes([head[2], head[3]]) == 1 {
            return Some(KernelMessage::Packet(u32::from_be_bytes(
                parts.get(4..8)?.try_into().ok()?,
            )));
        }
        parts = parts.get(length.max(4).next_multiple_of(4)..)?;
    }
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    let four = bytes.get(at..at + 4)?.try_into().ok()?;
    usize::try_from(u32::from_ne_bytes(four)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kernel_message(kind: u16, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(16 + body.len()).unwrap();
        let mut bytes = length.to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend([0; 10]);
        bytes.extend(body);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    #[test]
    fn one_buffer_can_contain_several_messages() {
        let waiting = |id: u32| {
            let other = attribute(9, &[1, 2, 3, 4, 5]);
            let own = attribute(1, &[&id.to_be_bytes()[..], &[8, 0, 1]].concat());
            kernel_message(PACKET, &[&[2, 0, 0, 50][..], &other, &own].concat())
        };
        let refused = kernel_message(ANSWERED, &(-2_i32).to_ne_bytes());
        let all = [
            waiting(7),
            kernel_message(3, &[]),
            refused,
            kernel_message(DEVICE_GONE, &[0; 16]),
            waiting(8),
        ];
        let wanted = [
            KernelMessage::Packet(7),
            KernelMessage::Answer(2),
            KernelMessage::DeviceGone,
            KernelMessage::Packet(8),
        ];
        assert_eq!(read(&all.concat()), wanted);
    }

    #[test]
    fn decoding_stops_at_a_damaged_message() {
        let whole = kernel_message(PACKET, &[&[2, 0, 0, 50][..], &attribute(1, &[0; 7])].concat());
        for length in 0..whole.len() {
            assert!(read(&whole[..length]).len() <= 1);
        }
        assert_eq!(read(&[0; 64]), []);
        assert_eq!(read(&kernel_message(PACKET, &[2, 0, 0, 50, 0, 0, 9, 0])), []);
    }

    #[test]
    fn encoded_messages_have_their_length_and_padding() {
        for bytes in [bind(), accept(1)] {
            assert_eq!(number(&bytes, 0), Some(bytes.len()));
        }
        assert_eq!(text_attribute(1, "late"), [&[9, 0, 1, 0][..], b"late\0\0\0\0"].concat());
        let rule = rule("quorate-late", "late");
        let lengths: Vec<usize> = [0, 20].map(|at| number(&rule, at).unwrap()).to_vec();
        assert_eq!((lengths[0], lengths[1] + 40), (20, rule.len()));
    }
}
