//! Classifies non-public IP addresses, including IPv4 addresses embedded in IPv6 or written in
//! legacy notation.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The kind of a non-public address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressKind {
    Metadata,
    Unspecified,
    Loopback,
    Private,
    /// Shared address space, used by carrier-grade NAT.
    Shared,
    LinkLocal,
    SiteLocal,
    UniqueLocal,
    Multicast,
    Reserved,
    Discarded,
}

impl AddressKind {
    /// Returns whether this kind of address belongs to a private network. These are the only
    /// non-public addresses that a host name listed in the setting `callbacks.allow` may resolve
    /// to.
    pub(super) fn is_private_network(self) -> bool {
        use AddressKind::{Private, Shared, SiteLocal, UniqueLocal};
        matches!(self, Private | Shared | SiteLocal | UniqueLocal)
    }

    /// Returns whether the range can serve cloud credentials. Such an address must be allowed
    /// explicitly, even if the SSRF guard allows private networks.
    pub(super) fn needs_explicit_allow(self) -> bool {
        matches!(self, AddressKind::Metadata | AddressKind::LinkLocal)
    }
}

impl std::fmt::Display for AddressKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            AddressKind::Metadata => "metadata",
            AddressKind::Unspecified => "unspecified",
            AddressKind::Loopback => "loopback",
            AddressKind::Private => "private",
            AddressKind::Shared => "shared (carrier-grade NAT)",
            AddressKind::LinkLocal => "link-local",
            AddressKind::SiteLocal => "site-local",
            AddressKind::UniqueLocal => "unique-local",
            AddressKind::Multicast => "multicast",
            AddressKind::Reserved => "reserved",
            AddressKind::Discarded => "discarded",
        })
    }
}

/// Classifies an address. Returns `None` if it is public.
pub(super) fn classify_address(ip: IpAddr) -> Option<AddressKind> {
    match ip {
        IpAddr::V4(ip) => classify_v4(ip),
        IpAddr::V6(ip) => classify_v6(ip),
    }
}

fn classify_v4(ip: Ipv4Addr) -> Option<AddressKind> {
    match ip.octets() {
        // These are the metadata services of cloud providers. Azure's (168.63.129.16) lies in a
        // public range, so it must be listed explicitly.
        [169, 254, 169, 254] | [100, 100, 100, 200] | [168, 63, 129, 16] => {
            Some(AddressKind::Metadata)
        }
        [0, ..] => Some(AddressKind::Unspecified),
        [127, ..] => Some(AddressKind::Loopback),
        [10, ..] | [172, 16..=31, ..] | [192, 168, ..] => Some(AddressKind::Private),
        [169, 254, ..] => Some(AddressKind::LinkLocal),
        [100, 64..=127, ..] => Some(AddressKind::Shared),
        [192, 0, 0, _] | [198, 18..=19, ..] => Some(AddressKind::Reserved),
        [224..=239, ..] => Some(AddressKind::Multicast),
        [240..=255, ..] => Some(AddressKind::Reserved),
        _ => None,
    }
}

fn classify_v6(ip: Ipv6Addr) -> Option<AddressKind> {
    if ip.is_unspecified() {
        return Some(AddressKind::Unspecified);
    }
    if ip.is_loopback() {
        return Some(AddressKind::Loopback);
    }
    match ip.segments() {
        [0xfd00, 0x0ec2, 0, 0, 0, 0, 0, 0x0254] => Some(AddressKind::Metadata),
        [0xfe80..=0xfebf, ..] => Some(AddressKind::LinkLocal),
        [0xfec0..=0xfeff, ..] => Some(AddressKind::SiteLocal),
        [0xfc00..=0xfdff, ..] => Some(AddressKind::UniqueLocal),
        [0xff00..=0xffff, ..] => Some(AddressKind::Multicast),
        [0x0100, 0, 0, 0, ..] => Some(AddressKind::Discarded),
        // The local-use NAT64 prefix (64:ff9b:1::/48) translates to addresses in the operator's own
        // network, so treat it as private.
        [0x0064, 0xff9b, 1, ..] => Some(AddressKind::Private),
        _ => None,
    }
}

/// Returns the IPv4 addresses embedded in an IPv6 address by any transition mechanism. Packets may
/// end up at these addresses.
pub(super) fn embedded_ipv4(ip: IpAddr) -> Vec<Ipv4Addr> {
    let IpAddr::V6(ip) = ip else {
        return Vec::new();
    };
    let s = ip.segments();
    let v4 = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
    let last = v4(s[6], s[7]);
    match s {
        // IPv4-mapped and IPv4-translated addresses hold the IPv4 address in their last 32 bits.
        [0, 0, 0, 0, 0, 0xffff, ..] | [0, 0, 0, 0, 0xffff, 0, ..] => vec![last],
        // IPv4-compatible addresses hold the IPv4 address in their last 32 bits. `::` and `::1` do
        // not count.
        [0, 0, 0, 0, 0, 0, ..] if s[6] != 0 || s[7] > 1 => vec![last],
        // NAT64 addresses hold the IPv4 address in their last 32 bits.
        [0x0064, 0xff9b, 0, 0, 0, 0, ..] | [0x0064, 0xff9b, 1, ..] => vec![last],
        // 6to4 addresses hold the IPv4 address right after the prefix `2002`.
        [0x2002, high, low, ..] => vec![v4(high, low)],
        // Teredo addresses hold two IPv4 addresses: the server's, and the client's with its bits
        // inverted.
        [0x2001, 0, high, low, ..] => vec![v4(high, low), v4(!s[6], !s[7])],
        // ISATAP addresses can have any prefix, and hold the IPv4 address in their last 32 bits.
        [_, _, _, _, 0 | 0x0200, 0x5efe, ..] => vec![last],
        _ => Vec::new(),
    }
}

/// Parses an IPv4 address as `inet_aton` does: `127.1`, `0x7f.1`, `2130706433`, `0177.0.0.1`.
pub(super) fn parse_legacy_ipv4(host: &str) -> Option<Ipv4Addr> {
    let parts: Vec<u64> = host
        .split('.')
        .map(parse_legacy_number)
        .collect::<Option<_>>()?;
    let (last, heads) = parts.split_last()?;
    if heads.len() > 3 || heads.iter().any(|part| *part > 255) {
        return None;
    }
    let last_bits = 8 * (4 - heads.len() as u32);
    if last >> last_bits != 0 {
        return None;
    }
    let high = heads
        .iter()
        .zip([24, 16, 8])
        .map(|(part, shift)| part << shift)
        .sum::<u64>();
    u32::try_from(high | last).ok().map(Ipv4Addr::from)
}

fn parse_legacy_number(text: &str) -> Option<u64> {
    let (digits, radix) = match text.as_bytes() {
        // URL parsers that follow WHATWG, as a proxy may, read a bare `0x` as zero.
        [b'0', b'x' | b'X'] => return Some(0),
        [b'0', b'x' | b'X', ..] => (&text[2..], 16),
        [b'0', _, ..] => (&text[1..], 8),
        _ => (text, 10),
    };
    if digits.starts_with('+') {
        return None;
    }
    u64::from_str_radix(digits, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_range_boundaries() {
        for (ip, kind) in [
            ("0.0.0.0", Some("unspecified")),
            ("0.1.2.3", Some("unspecified")),
            ("127.255.255.255", Some("loopback")),
            ("10.0.0.1", Some("private")),
            ("172.15.255.255", None),
            ("172.16.0.0", Some("private")),
            ("172.31.255.255", Some("private")),
            ("172.32.0.0", None),
            ("192.167.255.255", None),
            ("192.168.0.1", Some("private")),
            ("169.254.1.1", Some("link-local")),
            ("169.254.169.254", Some("metadata")),
            ("168.63.129.16", Some("metadata")),
            ("100.63.255.255", None),
            ("100.64.0.1", Some("shared (carrier-grade NAT)")),
            ("100.128.0.0", None),
            ("198.18.0.1", Some("reserved")),
            ("224.0.0.1", Some("multicast")),
            ("255.255.255.255", Some("reserved")),
            ("203.0.113.10", None),
            ("8.8.8.8", None),
            ("::", Some("unspecified")),
            ("::1", Some("loopback")),
            ("fe80::1", Some("link-local")),
            ("fc00::1", Some("unique-local")),
            ("fdff::1", Some("unique-local")),
            ("fd00:ec2::254", Some("metadata")),
            ("fec0::1", Some("site-local")),
            ("ff02::1", Some("multicast")),
            ("2606:4700::1111", None),
        ] {
            let found = classify_address(ip.parse().unwrap()).map(|kind| kind.to_string());
            assert_eq!(found.as_deref(), kind, "{ip}");
        }
    }

    #[test]
    fn finds_embedded_ipv4() {
        for ip in [
            "::ffff:127.0.0.1",
            "::ffff:0:127.0.0.1",
            "::127.0.0.1",
            "64:ff9b::127.0.0.1",
            "64:ff9b:1::127.0.0.1",
            "2002:7f00:1::1",
            "2001:0:0808:0808::80ff:fffe",
            "2001:db8::5efe:127.0.0.1",
            "2001:db8::200:5efe:127.0.0.1",
        ] {
            let found = embedded_ipv4(ip.parse().unwrap());
            assert!(found.contains(&Ipv4Addr::LOCALHOST), "{ip} {found:?}");
        }
        for ip in ["::", "::1", "2606:4700::1111", "127.0.0.1"] {
            assert!(embedded_ipv4(ip.parse().unwrap()).is_empty(), "{ip}");
        }
    }

    #[test]
    fn parses_legacy_ipv4_like_inet_aton() {
        for host in [
            "127.0.0.1",
            "2130706433",
            "0x7f000001",
            "0x7f.1",
            "127.1",
            "127.0.1",
            "0177.0.0.1",
            "017700000001",
            "0X7F.0x0.0.1",
        ] {
            assert_eq!(parse_legacy_ipv4(host), Some(Ipv4Addr::LOCALHOST), "{host}");
        }
        assert_eq!(parse_legacy_ipv4("127.0x.0.1"), Some(Ipv4Addr::LOCALHOST));
        for host in [
            "",
            ".",
            "1.2.3.4.5",
            "256.1.1.1",
            "4294967296",
            "a",
            "0xg",
            "08.1",
            "+1",
            "1.",
            "127.0.0.+1",
        ] {
            assert_eq!(parse_legacy_ipv4(host), None, "{host}");
        }
    }
}
