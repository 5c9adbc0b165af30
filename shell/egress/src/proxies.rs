//! The choice of a connection's proxy, by the variables that curl reads.

use std::{fmt, net::IpAddr};

use http::{Uri, uri::Scheme};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The characters that are encoded in a proxy's user and password. `%` begins an encoding, and `:` separates the two.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'%').remove(b':');

/// A variable's name with its value.
type Variable = (&'static str, String);

/// The proxies that an environment names.
pub(crate) struct Proxies {
    http: Option<Variable>,
    https: Option<Variable>,
    exceptions: String,
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}

impl Proxies {
    pub(crate) fn of(environment: impl Fn(&str) -> Option<String>) -> Proxies {
        let first = |names: &[&'static str]| {
            names.iter().find_map(|name| Some((*name, environment(name).filter(|value| !value.is_empty())?)))
        };
        Proxies {
            http: first(&["QUORATE_PROXY", "http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"]),
            https: first(&["QUORATE_PROXY", "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"]),
            exceptions: first(&["no_proxy", "NO_PROXY"]).map(|(_, list)| list).unwrap_or_default(),
        }
    }

    /// The proxy for a target; `None` for a direct connection. The error does not quote the URL, which may be secret.
    pub(crate) fn choose(&self, target: &Uri) -> Result<Option<Intercept>, String> {
        let named = if target.scheme() == Some(&Scheme::HTTP) { &self.http } else { &self.https };
        let Some((name, url)) = named.as_ref().filter(|_| !is_local(target)) else { return Ok(None) };
        let matcher = Matcher::builder().all(encoded(url.trim())).no(self.exceptions_at(port_of(target)));
        match matcher.build_strict() {
            Ok(matcher) => Ok(matcher.intercept(target)),
            Err(_) => Err(format!("{name} is no proxy's URL; write it as http://USER:PASSWORD@HOST:PORT")),
        }
    }

    /// The hosts that are reached directly at this port, separated by commas.
    fn exceptions_at(&self, port: u16) -> String {
        let entries = self.exceptions.split(|letter: char| letter == ',' || letter.is_whitespace());
        let hosts = entries.filter_map(|entry| match entry.rsplit_once(':') {
            // The colons of an IPv6 address without brackets separate no port.
            Some((host, named)) if host.ends_with(']') || !host.contains(':') => {
                (named.parse() == Ok(port)).then_some(host)
            }
            _ => Some(entry),
        });
        Vec::from_iter(hosts.map(|host| host.trim_matches(['[', ']']))).join(",")
    }
}

pub(crate) fn port_of(target: &Uri) -> u16 {
    target.port_u16().unwrap_or(if target.scheme() == Some(&Scheme::HTTP) { 80 } else { 443 })
}

/// A proxy's URL whose user and password are percent-encoded, however they were written.
fn encoded(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    match rest.rsplit_once('@') {
        Some((login, address)) => format!("{scheme}://{}@{address}", utf8_percent_encode(login, ENCODED)),
        None => format!("{scheme}://{rest}"),
    }
}

/// Whether a proxy would reach its own machine at this URL, or its own cloud credentials.
fn is_local(target: &Uri) -> bool {
    match target.host().unwrap_or_default().trim_matches(['[', ']']) {
        "localhost" => true,
        host => match host.parse() {
            Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
            // Amazon's metadata service lies in fd00:ec2::/32.
            Ok(IpAddr::V6(address)) => address.is_loopback() || address.segments()[..2] == [0xfd00, 0xec2],
            Err(_) => false,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(variables: &[(&str, &str)], target: &str) -> Result<Option<Intercept>, String> {
        let value =
            |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| value.to_string());
        Proxies::of(value).choose(&target.parse().unwrap())
    }

    #[test]
    fn no_proxy_gets_a_machines_own_addresses() {
        let is_direct =
            |host| choose(&[("ALL_PROXY", "proxy:1")], &format!("http://{host}/")).unwrap().is_none();
        assert!(
            ["localhost", "127.0.0.2:9", "[::1]", "169.254.170.2", "[fd00:ec2::254]"]
                .into_iter()
                .all(is_direct)
        );
        assert!(!["example.com", "10.0.0.1", "[fd00::1]"].into_iter().any(is_direct));
    }

    #[test]
    fn a_login_may_have_any_character() {
        for (login, basic) in [
            ("ann:pa^ss", "YW5uOnBhXnNz"),
            ("ann:pa%5Ess", "YW5uOnBhXnNz"),
            ("CORP\\ann:a|b", "Q09SUFxhbm46YXxi"),
            ("ann:a@/#", "YW5uOmFALyM="),
        ] {
            let url = format!("http://{login}@proxy:3128");
            let proxy = choose(&[("HTTPS_PROXY", &url)], "https://issuer.example").unwrap().unwrap();
            assert_eq!(proxy.uri(), "http://proxy:3128/");
            assert_eq!(proxy.basic_auth().unwrap(), &format!("Basic {basic}"));
        }
    }

    #[test]
    fn an_unusable_url_is_refused_and_not_quoted() {
        for url in ["http://ann:secret@pro xy:1", "ftp://ann:secret@proxy:1", "http://"] {
            let refusal = choose(&[("QUORATE_PROXY", url)], "https://issuer.example").unwrap_err();
            assert!(refusal.starts_with("QUORATE_PROXY") && !refusal.contains("secret"), "{refusal}");
        }
    }

    #[test]
    fn exceptions_may_have_ports_and_spaces() {
        let variables =
            [("https_proxy", "proxy:1"), ("NO_PROXY", "a.example:8443 b.example, [fd00::1]:443 fd00::2")];
        let is_direct = |host| choose(&variables, &format!("https://{host}/")).unwrap().is_none();
        assert!(["a.example:8443", "x.b.example:9", "[fd00::1]", "[fd00::2]:9"].into_iter().all(is_direct));
        assert!(!["a.example", "c.example:8443", "[fd00::1]:9"].into_iter().any(is_direct));
    }
}
