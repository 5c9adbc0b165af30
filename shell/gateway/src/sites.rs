//! Requests that a web browser sends on behalf of another site.
//!
//! Any web page can make a browser send requests to a node on the same machine or network. Browsers name the page's
//! site in `Sec-Fetch-Site` or `Origin`; such requests are rejected. A page whose own host name later resolves to
//! the node (DNS rebinding) looks like the node's own site, and only the host name reveals it. A node that
//! needs no login therefore accepts only the names that it knows. Programs send none of these headers, and are not affected.

use std::{net::IpAddr, sync::Arc};

use axum::http::{
    HeaderMap, HeaderName, Uri,
    header::{HOST, ORIGIN},
    uri::Authority,
};
use types::{ErrorCode, Problem};

/// Header that current browsers send to encrypted and to local addresses. Pages cannot change it.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// Header with the use of the response. It is `document` only for the page of a whole window, and not for a frame.
const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
/// Host name that always means this machine.
const LOCALHOST: &str = "localhost";

/// Host names at which a node accepts requests. Clones share them.
#[derive(Clone, Debug)]
pub struct Sites(Option<Arc<[String]>>);

impl Sites {
    /// Accepts only these names, `localhost` and IP addresses; any name if `None`.
    pub fn new(allowed_hosts: Option<&[String]>) -> Sites {
        Sites(allowed_hosts.map(Arc::from))
    }

    /// These sites, or else only the hosts of these addresses.
    pub(crate) fn or_hosts_of<'a>(&self, addresses: impl Iterator<Item = &'a String>) -> Sites {
        let hosts =
            addresses.filter_map(|address| Some(address.parse::<Authority>().ok()?.host().to_owned()));
        Sites(self.0.clone().or_else(|| Some(hosts.collect())))
    }

    /// Checks that the request was sent by a program, or by a page of this node's own site.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the header at fault.
    pub fn check(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
        if self.0.is_some()
            && let Some(host) = host_of(uri, headers)
            && !self.answers_as(host.host())
        {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("this node does not accept the host name {:?}", host.host()),
                "use the node's IP address, or list the name in `allowed_hosts` (`--allow-host` of `quorate dev`)",
            ));
        }
        let foreign = match headers.get(SEC_FETCH_SITE) {
            Some(site) if site == "same-origin" || site == "none" => None,
            Some(site) => Some((SEC_FETCH_SITE, site)),
            None => headers.get(ORIGIN).map(|origin| (ORIGIN, origin)),
        };
        let Some((name, value)) = foreign else { return Ok(()) };
        if name == ORIGIN
            && value.to_str().is_ok_and(|origin| self.is_own(origin, host_of(uri, headers).as_ref()))
        {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!(
                "a web page of another site sent this request ({name}: {})",
                value.as_bytes().escape_ascii()
            ),
            "call the API from a program; a web application needs a server between its pages and the node",
        ))
    }

    /// Like [`Sites::check`], but a link on another site may open the page. The other site cannot read the page. Use
    /// this only for static files, whose requests change nothing.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, naming the header at fault.
    pub fn check_page(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
        let mut headers = headers.clone();
        if headers.get(SEC_FETCH_DEST).is_some_and(|destination| destination == "document") {
            headers.remove(SEC_FETCH_SITE);
        }
        self.check(uri, &headers)
    }

    fn answers_as(&self, host: &str) -> bool {
        let host = host.strip_suffix('.').unwrap_or(host);
        let is_address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok();
        is_address || host.eq_ignore_ascii_case(LOCALHOST) || self.lists(host)
    }

    fn lists(&self, host: &str) -> bool {
        self.0.iter().flat_map(|names| names.iter()).any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Whether an `Origin` is this node's site. A proxy may have replaced the requested host; then the origin's
    /// name must be listed.
    fn is_own(&self, origin: &str, host: Option<&Authority>) -> bool {
        let origin = origin.split_once("://").and_then(|(_, authority)| authority.parse::<Authority>().ok());
        origin.is_some_and(|origin| Some(&origin) == host || self.lists(origin.host()))
    }
}

/// The host in the request; `None` if there is none, as from some programs.
fn host_of(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    let named = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    uri.authority().cloned().or(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(allowed: Option<&[&str]>, headers: &[(&str, &str)]) -> bool {
        let allowed: Option<Vec<String>> =
            allowed.map(|names| names.iter().map(ToString::to_string).collect());
        let headers: HeaderMap = headers
            .iter()
            .map(|(name, value)| (HeaderName::try_from(*name).unwrap(), value.parse().unwrap()))
            .collect();
        Sites::new(allowed.as_deref()).check(&Uri::from_static("/v1/status"), &headers).is_ok()
    }

    #[test]
    fn programs_are_served_under_any_name_unless_names_are_listed() {
        for host in
            ["127.0.0.1:7400", "[::1]:7400", "localhost:7400", "LOCALHOST", "db.example", "DB.example.:80"]
        {
            assert!(check(None, &[("host", host)]), "{host}");
            assert!(check(Some(&["db.example"]), &[("host", host)]), "{host}");
        }
        assert!(check(None, &[("host", "rebound.example")]));
        assert!(!check(Some(&["db.example"]), &[("host", "rebound.example")]));
        assert!(!check(Some(&[]), &[("host", "db.example.evil.example")]));
        assert!(check(Some(&[]), &[]), "a program may name no host");
    }

    #[test]
    fn pages_of_other_sites_are_rejected() {
        let own = ("host", "127.0.0.1:7400");
        for (name, value) in [
            ("origin", "http://page.example"),
            ("origin", "null"),
            ("origin", "http://127.0.0.1:3000"),
            ("origin", ""),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "anything new"),
        ] {
            assert!(!check(None, &[own, (name, value)]), "{name}: {value}");
        }
    }

    #[test]
    fn pages_of_the_node_are_served_also_behind_a_proxy() {
        let own = ("host", "127.0.0.1:7400");
        assert!(check(None, &[own, ("origin", "http://127.0.0.1:7400")]));
        assert!(check(None, &[own, ("sec-fetch-site", "none")]));
        let behind_a_proxy = [("host", "backend:7400"), ("origin", "https://db.example")];
        assert!(!check(None, &behind_a_proxy));
        assert!(check(Some(&["db.example", "backend"]), &behind_a_proxy));
        let newer =
            [("host", "backend:7400"), ("origin", "https://db.example"), ("sec-fetch-site", "same-origin")];
        assert!(check(None, &newer));
    }
}
