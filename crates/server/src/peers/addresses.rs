//! The addresses of a peer: a host may have several, of which only some lead to it (`localhost` is
//! `::1` and `127.0.0.1`). They are tried one after the other, beginning with the one that worked
//! last.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::resolver::Resolved;

/// Addresses of one host that are tried.
const ADDRESSES_MAX: usize = 16;

/// Ends a refusal that may pass by itself. The refused node recognizes it.
pub(super) const OUTDATED_DNS: &str = "the likely cause is an outdated DNS answer after a change \
    of address, which passes when caches expire; if it lasts, check the name and the network";

/// The addresses of one port of a peer.
#[derive(Clone)]
pub(super) struct Addresses {
    host: String,
    port: u16,
    /// Not tried yet since the last lookup; the next one is at the end.
    left: Vec<SocketAddr>,
    /// The address that is being tried, or in use.
    current: Option<SocketAddr>,
    /// The address that worked last.
    proven: Option<SocketAddr>,
    /// Why the attempts since then have failed, by address; `None` is the lookup itself.
    failures: Vec<(Option<SocketAddr>, String)>,
}

impl Addresses {
    pub(super) const fn new(host: String, port: u16) -> Self {
        Self { host, port, left: Vec::new(), current: None, proven: None, failures: Vec::new() }
    }

    /// The next address to dial; `None` if the host has to be resolved first.
    pub(super) fn next(&mut self) -> Option<SocketAddr> {
        if self.left.is_empty()
            && let Ok(ip) = self.host.parse::<IpAddr>()
        {
            self.found(vec![SocketAddr::new(ip, self.port)]);
        }
        self.current = self.left.pop();
        self.current
    }

    /// The address that is being tried, or in use.
    pub(super) const fn current(&self) -> Option<SocketAddr> {
        self.current
    }

    /// Whether the host is a name that may lead to another address soon.
    pub(super) fn may_be_outdated(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }

    /// Host and port to resolve.
    pub(super) fn host(&self) -> (&str, u16) {
        (&self.host, self.port)
    }

    /// Stores the result of a DNS lookup. After a failure, the address that worked last is tried
    /// even if a lookup since then has left it out, but then after the others.
    pub(super) fn resolved(&mut self, resolved: &Resolved) {
        self.found(resolved.addresses.clone());
        let Some(why) = &resolved.failure else { return };
        self.failures.push((None, why.clone()));
        if let Some(proven) = self.proven.filter(|proven| !self.left.contains(proven)) {
            self.left.insert(0, proven);
        }
    }

    fn found(&mut self, mut found: Vec<SocketAddr>) {
        let mut seen = Vec::new();
        found.retain(|address| {
            let is_new = !seen.contains(address);
            seen.push(*address);
            is_new
        });
        // Stable: the others stay in the order of the system.
        found.sort_by_key(|address| Some(*address) != self.proven);
        found.truncate(ADDRESSES_MAX);
        self.failures.retain(|(address, _)| address.is_some_and(|at| found.contains(&at)));
        found.reverse();
        self.left = found;
    }

    /// Records that the peer was reached at the current address.
    pub(super) fn works(&mut self) {
        self.proven = self.current;
        self.left.clear();
        self.failures.clear();
    }

    /// Records that the current address or the lookup has failed. Returns whether there are other
    /// addresses to try at once.
    pub(super) fn failed(&mut self, why: String) -> bool {
        let current = self.current.take();
        self.failures.retain(|(address, _)| *address != current);
        self.failures.push((current, why));
        !self.left.is_empty()
    }
}

/// The addresses that were tried, with the reasons why they failed.
impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = self.host();
        if self.failures.is_empty() {
            return write!(f, "{host}:{port}: no answer yet");
        }
        for (count, (address, why)) in self.failures.iter().enumerate() {
            let separator = if count > 0 { "; " } else { "" };
            match address {
                Some(address) if address.ip().to_string() == host => {
                    write!(f, "{separator}{address}: {why}")?;
                }
                Some(address) => write!(f, "{separator}{host} at {address}: {why}")?,
                None => write!(f, "{separator}{host}: {why}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    /// All addresses of a name are tried; the one that works is the first to be tried again, also
    /// when the name service changes the order.
    #[test]
    fn every_address_is_tried_and_the_good_one_kept() {
        let (six, four) = (address("[::1]:7"), address("127.0.0.1:7"));
        let mut addresses = Addresses::new("localhost".to_owned(), 7);
        assert_eq!(addresses.next(), None, "looked up first");
        addresses.found(vec![six, six, four]);
        assert_eq!(addresses.next(), Some(six));
        assert!(addresses.failed("refused".to_owned()));
        assert_eq!(addresses.next(), Some(four));
        assert_eq!(addresses.to_string(), "localhost at [::1]:7: refused");
        addresses.works();
        for _ in 0..2 {
            assert!(!addresses.failed("the link broke".to_owned()), "looked up again");
            assert_eq!(addresses.next(), None);
            addresses.found(vec![six, four]);
            assert_eq!(addresses.next(), Some(four));
            addresses.works();
        }
        assert!(!addresses.failed("the link broke".to_owned()));
        addresses.found(vec![six, four]);
        assert_eq!(addresses.next(), Some(four));
        // It does not work any more.
        assert!(addresses.failed("no answer".to_owned()));
        assert_eq!(addresses.next(), Some(six));
        assert!(!addresses.failed("refused".to_owned()));
        let told = "localhost at 127.0.0.1:7: no answer; localhost at [::1]:7: refused";
        assert_eq!(addresses.to_string(), told);
        assert_eq!(addresses.next(), None);
        assert!(!addresses.failed("name unknown".to_owned()));
        assert!(addresses.to_string().ends_with("; localhost: name unknown"));
        addresses.found(vec![six]);
        assert_eq!(addresses.to_string(), "localhost at [::1]:7: refused", "what is tried now");
    }

    #[test]
    fn only_a_failed_lookup_brings_back_the_address_that_worked() {
        let (old, new) = (address("127.0.0.1:7"), address("127.0.0.2:7"));
        let mut addresses = Addresses::new("db".to_owned(), 7);
        addresses.found(vec![old]);
        addresses.next();
        addresses.works();
        let down = Some("down");
        for (known, failure, want) in
            [(old, down, &[old][..]), (new, None, &[new]), (new, down, &[new, old])]
        {
            let failure = failure.map(str::to_owned);
            addresses.resolved(&Resolved { addresses: vec![known], failure });
            assert_eq!(std::iter::from_fn(|| addresses.next()).collect::<Vec<_>>(), want);
        }
        assert_eq!(addresses.to_string(), "db: down");
    }

    /// An address needs no name service, and is tried again and again.
    #[test]
    fn an_address_is_its_own_name() {
        let mut addresses = Addresses::new("::1".to_owned(), 7);
        for _ in 0..3 {
            assert_eq!(addresses.next(), Some(address("[::1]:7")));
            assert!(!addresses.failed("refused".to_owned()));
            assert_eq!(addresses.to_string(), "[::1]:7: refused");
        }
    }

    /// A name with any number of addresses does not keep a link busy for ever.
    #[test]
    fn a_name_has_so_many_addresses_at_most() {
        let mut addresses = Addresses::new("many".to_owned(), 7);
        let all = (0..=255).map(|last| SocketAddr::from(([10, 0, 0, last], 7)));
        addresses.found(all.collect());
        let tried = std::iter::from_fn(|| addresses.next()).count();
        assert_eq!(tried, ADDRESSES_MAX);
    }
}
