//! The cluster's nodes as etcd's members, and etcd's peer URLs as addresses.

use etcd::{
    error::{self, Code, Refused},
    pb::etcdserverpb as pb,
};
use gateway::{Gateway, member::Member};
use types::{
    NodeId, Topology,
    topology::{NodeAddresses, NodeState},
};

use crate::member_id::member_id;

/// The members, sorted. Nodes that leave are omitted, so that clients stop using them. A node that starts has no
/// topology yet, and lists the members that the gateway knows.
pub(super) fn listed(gateway: &Gateway, topology: Option<&Topology>) -> Vec<pb::Member> {
    let scheme = if gateway.etcd_tls() { "https" } else { "http" };
    let known = gateway.members();
    let started = |node: NodeId, recorded: &NodeAddresses, is_learner: bool| {
        let known = known.iter().find(|member| member.node == node.0);
        let peer = recorded.peer.as_deref().or_else(|| known?.peer.as_deref());
        let client = recorded.etcd.as_deref().or_else(|| known?.etcd.as_deref());
        pb::Member {
            id: member_id(node),
            name: format!("node-{node}"),
            peer_ur_ls: peer.into_iter().map(|peer| peer_url(recorded, peer)).collect(),
            client_ur_ls: client.into_iter().map(|address| format!("{scheme}://{address}")).collect(),
            is_learner,
        }
    };
    let Some(topology) = topology else {
        let voter = |member: &Member| started(NodeId(member.node), &NodeAddresses::default(), false);
        return known.iter().map(voter).collect();
    };
    let staying = topology.nodes.iter().filter(|(_, record)| {
        record.is_demoted()
            || matches!(record.state, NodeState::Learner | NodeState::Active | NodeState::Data)
    });
    // Clients that synchronize their endpoints skip learners, and so stay on the primary side.
    let bound = staying.map(|(node, record)| {
        let stands_by = topology.is_standby(*node) || record.is_demoted();
        started(*node, &record.addresses, record.state == NodeState::Learner || stands_by)
    });
    // A member that has not started has neither a name nor client URLs.
    let invited = topology.invitations.iter().map(|(node, invitation)| pb::Member {
        id: member_id(*node),
        peer_ur_ls: invitation
            .addresses
            .peer
            .iter()
            .map(|peer| peer_url(&invitation.addresses, peer))
            .collect(),
        is_learner: invitation.promotion.is_manual,
        ..pb::Member::default()
    });
    let mut members: Vec<pb::Member> = bound.chain(invited).collect();
    members.sort_by_key(|member| member.id);
    members
}

/// The URL of a peer address. Tools find their member by the URL that they have given.
fn peer_url(recorded: &NodeAddresses, address: &str) -> String {
    format!("{}://{address}", recorded.peer_scheme.as_deref().unwrap_or("https"))
}

/// The scheme and the `HOST:PORT` of a member's only peer URL.
pub(super) fn peer_address(urls: &[String]) -> Result<(&str, &str), Refused> {
    let url = match urls {
        [] => return Err(error::MEMBER_BAD_URLS),
        [url] => url.trim(),
        _ => {
            return Err(Refused::new(
                Code::InvalidArgument,
                "quorate: a member has one peer URL; name only one",
            ));
        }
    };
    let is_in_host = |letter: char| letter.is_ascii_alphanumeric() || ".-_:[]".contains(letter);
    let is_address = |address: &&str| {
        let has_parts = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
        address.chars().all(is_in_host) && address.rsplit_once(':').is_some_and(has_parts)
    };
    url.split_once("://")
        .filter(|(scheme, address)| ["http", "https"].contains(scheme) && is_address(address))
        .ok_or(error::MEMBER_BAD_URLS)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_peer_url_has_a_scheme_a_host_and_a_port() {
        assert_eq!(peer_address(&["http://[::1]:2380".to_owned()]), Ok(("http", "[::1]:2380")));
        for url in [
            "",
            "a:1",
            "unix://a:1",
            "https://a",
            "https://:1",
            "https://a:65536",
            "https://a:1/b",
            "http://u@a:1",
        ] {
            assert_eq!(peer_address(&[url.to_owned()]), Err(error::MEMBER_BAD_URLS), "{url}");
        }
    }

    proptest! {
        #[test]
        fn an_accepted_url_is_listed_as_given(url in "(https?://)?[a-c.:/@é]{0,6}(:[0-9]{0,6})?") {
            let urls = [url];
            if let Ok((scheme, address)) = peer_address(&urls) {
                let recorded = NodeAddresses { peer_scheme: Some(scheme.to_owned()), ..NodeAddresses::default() };
                prop_assert!(urls[0].ends_with(address) && !address.contains(['/', '@']));
                prop_assert_eq!(&peer_url(&recorded, address), &urls[0]);
            }
        }
    }
}
