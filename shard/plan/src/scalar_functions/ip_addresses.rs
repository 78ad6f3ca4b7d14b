//! IPv4 and IPv6 addresses and CIDR prefixes, held as strings.

use super::define::{Function, RowFn};
use crate::cast::shown;
use crate::error::{Error, Result};
use crate::function::Registry;
use crate::row::{array, bytes, string};
use crate::scalar::Scalar::{self, Boolean, Int, Long};
use crate::types::Type;
use ipnet::{IpNet, Ipv4Net};
use segfmt::DataType;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::sync::Arc;

pub(super) fn register(registry: &mut Registry) {
    let mut add =
        |name, takes, result, f: RowFn| registry.add_scalar(Arc::new(Function::per_row(name, takes, result, f)));
    add("issubnetof", "STRING, STRING", Type::BOOLEAN, |r| {
        Ok(Boolean(prefix(r.text(0))?.contains(&address(r.text(1))?)))
    });
    add("ipprefix", "STRING, INT", Type::STRING, |r| {
        let network = IpNet::new(address(r.text(0))?, u8::try_from(r.long(1)).unwrap_or(u8::MAX));
        let invalid = |_| Error::evaluation(format!("a prefix has 0 to 32 bits, or to 128 in IPv6, not {}", r.long(1)));
        Ok(string(&network.map_err(invalid)?.trunc().to_string()))
    });
    add("ipsubnetmin", "STRING", Type::STRING, |r| Ok(text(prefix(r.text(0))?.network())));
    add("ipsubnetmax", "STRING", Type::STRING, |r| Ok(text(prefix(r.text(0))?.broadcast())));
    add("ipnetmask", "STRING", Type::STRING, |r| Ok(text(prefix(r.text(0))?.netmask())));
    add("iphostmask", "STRING", Type::STRING, |r| Ok(text(prefix(r.text(0))?.hostmask())));
    add("ipmasklen", "STRING", Type::INT, |r| Ok(Int(prefix(r.text(0))?.prefix_len().into())));
    add("ipfamily", "STRING", Type::INT, |r| {
        let address = if r.text(0).contains('/') { prefix(r.text(0))?.addr() } else { address(r.text(0))? };
        Ok(Int(if address.is_ipv4() { 4 } else { 6 }))
    });
    add("isipv4string", "STRING", Type::BOOLEAN, |r| Ok(Boolean(r.text(0).trim().parse::<Ipv4Addr>().is_ok())));
    add("isipv6string", "STRING", Type::BOOLEAN, |r| Ok(Boolean(r.text(0).trim().parse::<Ipv6Addr>().is_ok())));
    add("isprivateip", "STRING", Type::BOOLEAN, |r| {
        Ok(Boolean(match address(r.text(0))? {
            IpAddr::V4(ip) => ip.is_private() || ip.is_loopback() || ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
        }))
    });
    add("ipv4tolong", "STRING", Type::LONG, |r| Ok(Long(ipv4(r.text(0))?.to_bits().into())));
    add("longtoipv4", "LONG", Type::STRING, |r| match u32::try_from(r.long(0)) {
        Ok(bits) => Ok(text(bits.to_be_bytes().into())),
        Err(_) => Err(Error::evaluation(format!("an IPv4 address is from 0 to {}, not {}", u32::MAX, r.long(0)))),
    });
    add("ipv4toipv6", "STRING", Type::STRING, |r| Ok(text(ipv4(r.text(0))?.to_ipv6_mapped().into())));
    add("ipv6tobytes", "STRING", Type::BYTES, |r| {
        Ok(bytes(&parse::<Ipv6Addr>(r.text(0), "an IPv6 address")?.octets()))
    });
    add("bytestoipv6", "BYTES", Type::STRING, |r| match <[u8; 16]>::try_from(r.bytes(0)) {
        Ok(octets) => Ok(text(octets.into())),
        Err(_) => Err(Error::evaluation(format!("an IPv6 address has 16 bytes, not {}", r.bytes(0).len()))),
    });
    add("ipv4cidrtorange", "STRING", Type::multi(DataType::String), |r| {
        let network = IpNet::from(parse::<Ipv4Net>(r.text(0), "an IPv4 prefix such as 10.0.0.0/8")?);
        array(DataType::String, &mut [network.network(), network.broadcast()].into_iter().map(text))
    });
}

fn parse<T: FromStr>(text: &str, expected: &str) -> Result<T> {
    text.trim().parse().map_err(|_| Error::evaluation(format!("'{}' is not {expected}", shown(text))))
}

fn address(text: &str) -> Result<IpAddr> {
    parse(text, "an IP address")
}

fn ipv4(text: &str) -> Result<Ipv4Addr> {
    parse(text, "an IPv4 address")
}

fn prefix(text: &str) -> Result<IpNet> {
    parse(text, "an IP prefix such as 10.0.0.0/8")
}

fn text(address: IpAddr) -> Scalar {
    // Pinot writes a mapped address in hexadecimal, where Rust uses dots.
    if let IpAddr::V6(address) = address
        && let [0, 0, 0, 0, 0, 0xffff, high, low] = address.segments()
    {
        return string(&format!("::ffff:{high:x}:{low:x}"));
    }
    string(&address.to_string())
}
