//! The addresses of a client's nodes, by the numbers that the policies use.

use std::{borrow::Cow, sync::Mutex};

use crate::{client::lock, wire::Endpoint};

/// Most addresses that a client learns. Beyond it, a new node takes the number of a node that has left.
const LEARNED_MAX: usize = 256;

/// The endpoints that the program named, followed by those that the cluster listed.
#[derive(Debug)]
pub(crate) struct Endpoints {
    named: Vec<Endpoint>,
    listed: Mutex<ListedEndpoints>,
}

#[derive(Debug)]
struct ListedEndpoints {
    learned: Vec<Endpoint>,
    /// Whether the cluster has ever listed each named endpoint. The others may be load balancers, and stay in use.
    was_listed: Vec<bool>,
}

impl Endpoints {
    pub fn new(named: Vec<Endpoint>) -> Endpoints {
        let listed = ListedEndpoints { learned: Vec::new(), was_listed: vec![false; named.len()] };
        Endpoints { named, listed: Mutex::new(listed) }
    }

    pub fn named(&self) -> &[Endpoint] {
        &self.named
    }

    /// The endpoint with this number. Only a learned endpoint needs a lock.
    pub fn get(&self, node: usize) -> Cow<'_, Endpoint> {
        match self.named.get(node) {
            Some(endpoint) => Cow::Borrowed(endpoint),
            None => Cow::Owned(lock(&self.listed).learned[node - self.named.len()].clone()),
        }
    }

    /// Takes the cluster's current list. Returns the numbers of the endpoints to use.
    pub fn follow(&self, current: &[Endpoint]) -> Vec<usize> {
        let current = &current[..current.len().min(LEARNED_MAX)];
        let mut listed = lock(&self.listed);
        let ListedEndpoints { learned, was_listed } = &mut *listed;
        for endpoint in current.iter().filter(|endpoint| !self.named.contains(endpoint)) {
            if learned.contains(endpoint) {
                continue;
            }
            match learned.iter().position(|known| !current.contains(known)) {
                Some(unused) if learned.len() >= LEARNED_MAX => learned[unused] = endpoint.clone(),
                _ => learned.push(endpoint.clone()),
            }
        }
        for (endpoint, was_listed) in self.named.iter().zip(was_listed.iter_mut()) {
            *was_listed |= current.contains(endpoint);
        }
        let all = self.named.iter().chain(learned.iter()).enumerate();
        let used = all
            .filter(|(node, endpoint)| current.contains(endpoint) || was_listed.get(*node) == Some(&false));
        used.map(|(node, _)| node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ports: &[usize]) -> Vec<Endpoint> {
        ports.iter().map(|port| format!("node:{port}").parse().unwrap()).collect()
    }

    #[test]
    fn a_named_endpoint_is_dropped_only_after_the_cluster_has_listed_it() {
        let endpoints = Endpoints::new(at(&[1, 80]));
        assert_eq!(endpoints.follow(&at(&[1, 2])), [0, 1, 2]);
        assert_eq!(endpoints.follow(&at(&[3])), [1, 3]);
        assert_eq!(endpoints.follow(&at(&[2, 1])), [0, 1, 2]);
    }

    #[test]
    fn the_numbers_of_departed_nodes_are_used_again() {
        let endpoints = Endpoints::new(at(&[1]));
        for port in 2..3 * LEARNED_MAX {
            let current = at(&[1, port]);
            let [0, learned] = endpoints.follow(&current)[..] else { panic!("two endpoints are in use") };
            assert!(learned <= LEARNED_MAX);
            assert_eq!(*endpoints.get(learned), current[1]);
        }
    }
}
