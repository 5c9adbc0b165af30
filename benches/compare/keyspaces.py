"""The three compared keyspaces, each with the settings that suit its kind."""

import json

CONTRACTS = {
    "raft": {"replication": "raft"},
    "paxos": {"replication": "paxos"},
    "leaderless": {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"},
}


def leader_of(servers, keyspace):
    """Returns the leader of a raft keyspace, or None."""
    said = [
        (group["term"], node)
        for node in range(servers.nodes)
        if (status := servers.ask_json(node, "/v1/status"))
        for group in status["groups"]
        if group["keyspace"] == keyspace and group["role"] == "leader"
    ]
    return max(said)[1] if said else None


def create(servers):
    """Creates the keyspaces through every node. Each node responds once it serves the keyspace."""
    for name, contract in CONTRACTS.items():
        for node in range(servers.nodes):
            status, _, said = servers.ask(node, "PUT", f"/v1/keyspaces/{name}", json.dumps(contract))
            assert status in (200, 201), said
