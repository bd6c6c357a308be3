//! The functions for numbers and for addresses.

use std::net::IpAddr;

use super::{Call, Row};
use crate::mcl::fault::{Fault, Outcome, nonzero};
use crate::mcl::value::{Data, Value};

pub(super) const ROWS: &[Row] = &[
    ("golang/strconv.itoa", "(int) str", decimal),
    ("golang/strconv.format_int", "(int, int) str", in_base),
    ("convert.int_to_str", "(int) str", decimal),
    ("convert.str_to_int", "(str) int", |call, args| {
        args[0]
            .text()?
            .parse::<i64>()
            .map(Value::from)
            .map_err(|_| call.unparsed(&args[0], "a whole number"))
    }),
    ("convert.to_float", "(int) float", |_, args| Ok((args[0].int()? as f64).into())),
    ("convert.to_int", "(float) int", |_, args| {
        i64::try_from(args[0].float()? as i128).map(Value::from).map_err(|_| Fault::overflow())
    }),
    ("math.mod", "(N, N) N", |_, args| {
        nonzero(&args[1])?;
        match args[0].data {
            Data::Int(number) => Ok(number.wrapping_rem(args[1].int()?).into()),
            _ => Value::finite(args[0].float()? % args[1].float()?),
        }
    }),
    ("math.pow", "(float, float) float", |_, args| {
        Value::finite(args[0].float()?.powf(args[1].float()?))
    }),
    ("net.cidr_to_ip", "(str) str", |call, args| address(call, args, |ip, _| ip)),
    ("net.cidr_to_mask", "(str) str", |call, args| address(call, args, |_, hosts| !hosts)),
    ("net.cidr_to_first", "(str) str", |call, args| {
        address(call, args, |ip, _| ip.wrapping_add(1))
    }),
    ("net.cidr_to_last", "(str) str", |call, args| address(call, args, |ip, hosts| ip | hosts)),
    ("net.cidr_to_prefix", "(str) str", |call, args| {
        Ok(Network::of(call, &args[0])?.prefix.to_string().into())
    }),
    ("net.ip_in_cidr", "(str, str) bool", |call, args| {
        let ip: IpAddr =
            args[0].text()?.trim().parse().map_err(|_| call.unparsed(&args[0], "an IP address"))?;
        let Network { ip: own, hosts, .. } = Network::of(call, &args[1])?;
        Ok((ip.is_ipv4() == own.is_ipv4() && bits(ip) | hosts == bits(own) | hosts).into())
    }),
];

fn decimal(_: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    Ok(args[0].int()?.to_string().into())
}

fn in_base(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    let number = args[0].int()?;
    let Ok(base @ 2..=36) = u64::try_from(args[1].int()?) else {
        return Err(call.misused("the base must be from 2 to 36"));
    };
    let rests = std::iter::successors(Some(number.unsigned_abs()), |rest| {
        (*rest >= base).then(|| rest / base)
    });
    let digits = rests.filter_map(|rest| char::from_digit((rest % base) as u32, 36));
    let reversed: Vec<char> = digits.chain((number < 0).then_some('-')).collect();
    Ok(String::from_iter(reversed.iter().rev()).into())
}

struct Network {
    ip: IpAddr,
    prefix: u32,
    /// The bits that differ between its hosts.
    hosts: u128,
}

impl Network {
    fn of(call: &Call<'_, '_>, cidr: &Value) -> Outcome<Self> {
        let parsed = cidr.text()?.trim().split_once('/').and_then(|(ip, prefix)| {
            let ip: IpAddr = ip.parse().ok()?;
            let prefix = prefix.parse().ok()?;
            let free = u32::checked_sub(if ip.is_ipv4() { 32 } else { 128 }, prefix)?;
            Some(Network { ip, prefix, hosts: !u128::MAX.unbounded_shl(free) })
        });
        parsed.ok_or_else(|| call.unparsed(cidr, "a network such as 10.1.0.4/24"))
    }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

fn address(call: &Call<'_, '_>, args: &[Value], compute: fn(u128, u128) -> u128) -> Outcome {
    let Network { ip, hosts, .. } = Network::of(call, &args[0])?;
    let result = compute(bits(ip), hosts);
    let result =
        if ip.is_ipv4() { IpAddr::V4((result as u32).into()) } else { IpAddr::V6(result.into()) };
    Ok(result.to_string().into())
}
