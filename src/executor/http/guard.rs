//! SSRF protection: decides which hosts and addresses deliveries may connect to.
//!
//! Clients choose the URL, so without a guard they could make this node call its loopback
//! interface, its private network or the cloud metadata service. The rules are checked at
//! submission, to give the client an early error, and again for every address at connect time. Only
//! the second check is authoritative, because a name may resolve differently each time.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::address_kind::{AddressKind, classify_address, embedded_ipv4, parse_legacy_ipv4};

/// One entry of `callbacks.allow` or `callbacks.deny`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A single address or a CIDR range.
    Block { base: IpAddr, bits: u8 },
    /// One host name, in lower case.
    Host(String),
    /// `*.suffix`: every subdomain of the suffix, but not the suffix itself.
    Below(String),
}

impl Rule {
    /// Parses `10.0.0.0/8`, `::1`, `hooks.example.org` or `*.example.org`.
    pub fn parse(text: &str) -> Result<Rule, String> {
        let invalid =
            || format!("{text:?} is not a CIDR range, an address, a host name or *.suffix");
        let text = text.trim();
        let (head, bits) = match text.split_once('/') {
            Some((head, bits)) => (head, Some(bits.parse::<u8>().map_err(|_| invalid())?)),
            None => (text, None),
        };
        if let Ok(base) = head.trim_matches(['[', ']']).parse::<IpAddr>() {
            let bits = bits.unwrap_or(IpNet::from(base).prefix_len());
            IpNet::new(base, bits).map_err(|_| invalid())?;
            return Ok(Rule::Block { base, bits });
        }
        let name = |host: &str| {
            let is_valid_char = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            !host.is_empty() && host.chars().all(is_valid_char) && !host.starts_with('.')
        };
        let host = normalise_host(text);
        match host.strip_prefix("*.") {
            Some(suffix) if name(suffix) => Ok(Rule::Below(suffix.into())),
            None if bits.is_none() && name(&host) => Ok(Rule::Host(host)),
            _ => Err(invalid()),
        }
    }

    pub(super) fn matches_address(&self, ip: IpAddr) -> bool {
        let Rule::Block { base, bits } = *self else {
            return false;
        };
        match IpNet::new(base, bits) {
            Ok(range) => range.contains(&ip),
            // The CIDR prefix length is invalid, which `parse` would have rejected. Let the rule
            // match its whole address family, so that a faulty deny rule does not let traffic
            // through.
            Err(_) => base.is_ipv4() == ip.is_ipv4(),
        }
    }

    /// Returns whether this rule matches `host`, which must already be normalised.
    pub(super) fn matches_host(&self, host: &str) -> bool {
        match self {
            Rule::Block { .. } => false,
            Rule::Host(name) => name == host,
            Rule::Below(suffix) => host
                .strip_suffix(suffix.as_str())
                .is_some_and(|head| head.ends_with('.')),
        }
    }
}

/// The reason why the guard rejects a host or an address.
#[derive(Debug, thiserror::Error)]
pub(super) enum GuardError {
    #[error("{0} is denied by callbacks.deny")]
    DeniedHost(String),
    #[error("address {0} is denied by callbacks.deny")]
    DeniedAddress(IpAddr),
    #[error("{0} is a loopback name; allow its address with the setting callbacks.allow")]
    LoopbackName(String),
    #[error("address {ip} is {kind}; allow the address with the setting callbacks.allow")]
    NonPublicAddress { ip: IpAddr, kind: AddressKind },
}

/// A node's allow and deny rules for the addresses that deliveries may connect to.
///
/// `deny` always wins. Non-public addresses are denied by default, and `allow` makes exceptions. A
/// host name in `allow` may resolve to a private network, but not to other non-public addresses
/// such as loopback: whoever controls its DNS record must not be able to point it at this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    pub allow: Vec<Rule>,
    pub deny: Vec<Rule>,
    /// Allows loopback and private networks, except for explicitly denied, link-local and metadata
    /// addresses. Meant for a node that is reachable only from its own machine.
    pub open: bool,
}

impl Guard {
    /// Returns a guard that allows loopback and private networks.
    pub fn open() -> Guard {
        Guard {
            open: true,
            ..Guard::default()
        }
    }

    /// Returns a guard that allows everything. For the CLI, where the user chooses the server.
    pub fn none() -> Guard {
        let all = |base: IpAddr| Rule::Block { base, bits: 0 };
        Guard {
            allow: vec![
                all(Ipv4Addr::UNSPECIFIED.into()),
                all(Ipv6Addr::UNSPECIFIED.into()),
            ],
            ..Guard::open()
        }
    }

    /// Checks a URL as far as possible without resolving its host.
    pub fn check_url(&self, url: &http::Uri) -> Result<(), String> {
        let host = url.host().ok_or_else(|| format!("\"{url}\" has no host"))?;
        self.check_host(host).map_err(|e| e.to_string())
    }

    /// Checks a host as far as possible without resolving it.
    pub(super) fn check_host(&self, host: &str) -> Result<(), GuardError> {
        if let Some(ip) = parse_ip_literal(host) {
            return self.check_connection(host, ip);
        }
        let host = normalise_host(host);
        self.check_denied_host(&host)?;
        let local = host == "localhost" || host.ends_with(".localhost");
        if local && !self.open && !self.allows_loopback() {
            return Err(GuardError::LoopbackName(host));
        }
        Ok(())
    }

    /// Checks whether a connection to `ip` is allowed for `host`.
    pub fn check_addr(&self, host: &str, ip: IpAddr) -> Result<(), String> {
        self.check_connection(host, ip).map_err(|e| e.to_string())
    }

    fn check_connection(&self, host: &str, ip: IpAddr) -> Result<(), GuardError> {
        let host = normalise_host(host);
        self.check_denied_host(&host)?;
        let inner: Vec<IpAddr> = embedded_ipv4(ip).into_iter().map(IpAddr::V4).collect();
        let candidates = || inner.iter().copied().chain([ip]);
        if candidates()
            .any(|candidate| self.deny.iter().any(|rule| rule.matches_address(candidate)))
        {
            return Err(GuardError::DeniedAddress(ip));
        }
        let host_allowed = self.allows_host(&host);
        let opened = |kind: AddressKind| {
            (self.open && !kind.needs_explicit_allow())
                || (host_allowed && kind.is_private_network())
        };
        let allowed = |candidate: IpAddr| {
            self.allow
                .iter()
                .any(|rule| rule.matches_address(candidate) || rule.matches_address(ip))
        };
        let blocked_kind = |candidate| {
            classify_address(candidate).filter(|kind| !opened(*kind) && !allowed(candidate))
        };
        match candidates().find_map(blocked_kind) {
            None => Ok(()),
            Some(kind) => Err(GuardError::NonPublicAddress { ip, kind }),
        }
    }

    fn check_denied_host(&self, host: &str) -> Result<(), GuardError> {
        if self.deny.iter().any(|rule| rule.matches_host(host)) {
            return Err(GuardError::DeniedHost(host.into()));
        }
        Ok(())
    }

    fn allows_host(&self, host: &str) -> bool {
        self.allow.iter().any(|rule| rule.matches_host(host))
    }

    /// Returns whether a loopback address is allowed, in which case names such as `localhost` pass
    /// too.
    fn allows_loopback(&self) -> bool {
        let loopback: [IpAddr; 2] = [
            Ipv4Addr::LOCALHOST.into(),
            std::net::Ipv6Addr::LOCALHOST.into(),
        ];
        self.allow
            .iter()
            .any(|rule| loopback.iter().any(|ip| rule.matches_address(*ip)))
    }
}

/// Parses a host as an IP literal, in any notation that a resolver might accept.
pub(super) fn parse_ip_literal(host: &str) -> Option<IpAddr> {
    let bare = host.trim_matches(['[', ']']);
    bare.parse()
        .ok()
        .or_else(|| parse_legacy_ipv4(bare.trim_end_matches('.')).map(IpAddr::V4))
}

/// Normalises a host name for matching: lower case, no brackets and no trailing dot.
pub(super) fn normalise_host(host: &str) -> String {
    host.trim_matches(['[', ']'])
        .trim_end_matches('.')
        .to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(allow: &[&str], deny: &[&str]) -> Guard {
        let rules = |texts: &[&str]| texts.iter().map(|t| Rule::parse(t).unwrap()).collect();
        Guard {
            allow: rules(allow),
            deny: rules(deny),
            open: false,
        }
    }

    fn url(guard: &Guard, url: &str) -> Result<(), String> {
        guard.check_url(&url.parse().map_err(|_| format!("{url:?} is not a URL"))?)
    }

    #[test]
    fn denies_internal_addresses_in_every_notation() {
        let closed = Guard::default();
        for bad in [
            "http://127.0.0.1/",
            "http://127.1:8080/",
            "http://2130706433/",
            "http://0x7f.1/",
            "http://0177.0.0.1/",
            "http://0/",
            "http://127.0.0.1./",
            "http://[::1]/",
            "http://[::ffff:127.0.0.1]/",
            "http://[::ffff:a00:1]/",
            "http://[64:ff9b::a00:1]/",
            "http://[2002:a00:1::]/",
            "http://10.0.0.1/",
            "http://192.168.1.1/",
            "http://169.254.169.254/latest/meta-data/",
            "http://[fd00:ec2::254]/",
            "http://localhost/",
            "http://LOCALHOST./",
            "http://a.localhost/",
        ] {
            let error = url(&closed, bad).expect_err(bad);
            assert!(error.contains("callbacks.allow"), "{bad}: {error}");
        }
        for good in [
            "http://example.org/",
            "https://8.8.8.8/",
            "http://[2606:4700::1111]:8080/",
        ] {
            assert_eq!(url(&closed, good), Ok(()), "{good}");
        }
    }

    #[test]
    fn open_guard_allows_private_but_not_metadata() {
        let check = |ip: &str| Guard::open().check_addr("x", ip.parse().unwrap());
        for good in [
            "127.0.0.1",
            "::1",
            "0.0.0.0",
            "10.0.0.1",
            "::ffff:127.0.0.1",
        ] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        assert_eq!(url(&Guard::open(), "http://localhost/"), Ok(()));
        for bad in [
            "169.254.169.254",
            "169.254.0.1",
            "168.63.129.16",
            "fd00:ec2::254",
            "fe80::1",
            "::ffff:169.254.169.254",
        ] {
            assert!(check(bad).is_err(), "{bad}");
        }
        let mut allowing = guard(&["169.254.0.1"], &[]);
        allowing.open = true;
        let host_allowed = allowing.check_addr("x", "169.254.0.1".parse().unwrap());
        assert_eq!(host_allowed, Ok(()));
    }

    #[test]
    fn allowed_name_opens_only_private_ranges() {
        let guard = guard(&["hooks", "*.svc.local", "localhost"], &[]);
        let check = |host: &str, ip: &str| guard.check_addr(host, ip.parse().unwrap()).is_ok();
        for host in ["hooks", "a.svc.local"] {
            for good in [
                "10.0.0.1",
                "172.16.0.1",
                "100.64.0.1",
                "fd00::1",
                "::ffff:10.0.0.1",
            ] {
                assert!(check(host, good), "{host} {good}");
            }
            for bad in [
                "127.0.0.1",
                "::1",
                "0.0.0.0",
                "169.254.169.254",
                "100.100.100.200",
                "fd00:ec2::254",
                "fe80::1",
                "::ffff:127.0.0.1",
            ] {
                assert!(!check(host, bad), "{host} {bad}");
            }
        }
        let error = url(&guard, "http://localhost/").unwrap_err();
        assert!(error.contains("allow its address"), "{error}");
    }

    #[test]
    fn allows_by_cidr_or_host_name() {
        let guard = guard(&["10.1.0.0/16", "*.svc.local", "hooks", "127.0.0.1"], &[]);
        let check = |host: &str, ip: &str| guard.check_addr(host, ip.parse().unwrap()).is_ok();
        assert!(check("10.1.2.3", "10.1.2.3"));
        assert!(!check("10.2.0.0", "10.2.0.0"));
        assert!(check("a.svc.local", "10.9.9.9"));
        assert!(!check("svc.local", "10.9.9.9"));
        assert!(!check("evilsvc.local", "10.9.9.9"));
        assert!(check("HOOKS.", "192.168.1.1"));
        assert!(
            check("x", "::ffff:10.1.0.1"),
            "the mapped form of an allowed address"
        );
        assert!(!check("x", "::ffff:10.2.0.1"));
        assert_eq!(url(&guard, "http://localhost/"), Ok(()));
        assert!(url(&guard, "http://127.0.0.2/").is_err());
    }

    #[test]
    fn deny_overrides_allow_and_open() {
        let mut guard = guard(
            &["10.0.0.0/8", "*.example.org"],
            &["10.0.0.1", "bad.example.org"],
        );
        for open in [false, true] {
            guard.open = open;
            let check = |host: &str, ip: &str| guard.check_addr(host, ip.parse().unwrap());
            let error = check("x", "10.0.0.1").unwrap_err();
            assert_eq!(error, "address 10.0.0.1 is denied by callbacks.deny");
            assert!(check("x", "::ffff:10.0.0.1").is_err());
            assert!(check("bad.example.org", "8.8.8.8").is_err());
            assert!(url(&guard, "https://BAD.example.org/").is_err());
            assert!(check("x", "10.0.0.2").is_ok());
        }
    }

    #[test]
    fn zero_length_prefix_matches_all() {
        let all = guard(&["0.0.0.0/0", "::/0"], &[]);
        for ip in ["127.0.0.1", "::1", "255.255.255.255", "fd00:ec2::254"] {
            assert_eq!(all.check_addr("x", ip.parse().unwrap()), Ok(()), "{ip}");
        }
        let none = guard(&[], &["0.0.0.0/0"]);
        assert!(none.check_addr("x", "8.8.8.8".parse().unwrap()).is_err());
        assert!(
            none.check_addr("x", "2606:4700::1111".parse().unwrap())
                .is_ok()
        );
    }

    #[test]
    fn overlong_prefix_matches_its_address_family() {
        let rule = Rule::Block {
            base: Ipv4Addr::LOCALHOST.into(),
            bits: 33,
        };
        assert!(rule.matches_address(Ipv4Addr::BROADCAST.into()));
        assert!(!rule.matches_address(Ipv6Addr::LOCALHOST.into()));
    }

    #[test]
    fn parses_and_rejects_rules() {
        assert_eq!(Rule::parse("*.A.org"), Ok(Rule::Below("a.org".into())));
        assert_eq!(Rule::parse("A.org."), Ok(Rule::Host("a.org".into())));
        assert!(matches!(
            Rule::parse("[::1]"),
            Ok(Rule::Block { bits: 128, .. })
        ));
        for bad in [
            "",
            "*",
            "*.",
            "10.0.0.0/33",
            "::/129",
            "a/8",
            "a b",
            "http://a",
            "*.a/8",
            ".a",
            "10.0.0.0/x",
        ] {
            assert!(Rule::parse(bad).is_err(), "{bad}");
        }
    }
}
