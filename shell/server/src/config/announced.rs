//! Addresses in the lists of members that clients receive. Clients of etcd replace their endpoints with these
//! addresses.

use gateway::member::{names_host, reachable};

use super::{Member, ServerConfig};

impl ServerConfig {
    /// The members with the addresses at which clients reach them. Addresses without a host, such as
    /// `0.0.0.0:2379`, are omitted.
    pub fn announced(&self) -> Vec<Member> {
        let alone = Member { node: self.node, peer: None, http: None, etcd: None, kafka: None, zone: None };
        let members = if self.members.is_empty() { std::slice::from_ref(&alone) } else { &self.members };
        members.iter().map(|member| self.announce(member)).collect()
    }

    fn announce(&self, member: &Member) -> Member {
        let is_own = member.node == self.node;
        let given = |address: &Option<String>| address.clone().filter(|address| names_host(address));
        let here = |listen: Option<&str>| reachable(listen.filter(|_| is_own)?, member.peer.as_deref());
        Member {
            http: given(&member.http),
            etcd: given(&member.etcd).or_else(|| here(self.etcd.as_deref())),
            ..member.clone()
        }
    }

    /// Members whose etcd API address is unknown here although this node serves that API.
    pub fn unannounced(&self) -> Vec<u64> {
        let announced = self.announced();
        announced
            .iter()
            .filter(|member| self.etcd.is_some() && member.etcd.is_none())
            .map(|member| member.node)
            .collect()
    }
}
