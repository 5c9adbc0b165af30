//! The role that `ROLE`, `INFO` and `HELLO` report. It has no effect on any command, and its offsets are 0.

use redis::Reply;

use super::masters::Master;

/// This node's role. The default is a master without replicas.
#[derive(Debug, Default)]
pub(crate) struct Role {
    /// The node that Sentinel names instead of this node.
    pub(super) master: Option<Master>,
    /// The other nodes that respond, if this node is the master.
    pub(super) replicas: Vec<Master>,
}

impl Role {
    /// The word in `HELLO`.
    pub(crate) fn name(&self) -> &'static str {
        if self.master.is_some() { "replica" } else { "master" }
    }

    /// The reply to `ROLE`.
    pub(crate) fn reply(&self) -> Reply {
        let replica = |node: &Master| {
            Reply::Array(vec![Reply::text(&node.host), Reply::text(node.port.to_string()), Reply::text("0")])
        };
        Reply::Array(match &self.master {
            Some(Master { host, port, is_up, .. }) => vec![
                Reply::text("slave"),
                Reply::text(host),
                Reply::Int((*port).into()),
                Reply::text(if *is_up { "connected" } else { "connect" }),
                Reply::Int(0),
            ],
            None => vec![
                Reply::text("master"),
                Reply::Int(0),
                Reply::Array(self.replicas.iter().map(replica).collect()),
            ],
        })
    }

    /// The text of `INFO replication`.
    pub(crate) fn info_section(&self) -> String {
        let mut text = "# Replication\r\n".to_owned();
        match &self.master {
            Some(Master { host, port, is_up, .. }) => {
                let link = if *is_up { "up" } else { "down" };
                text += &format!(
                    "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\nmaster_link_status:{link}\r\n"
                );
                text += "master_sync_in_progress:0\r\nslave_repl_offset:0\r\nslave_read_only:0\r\n";
            }
            None => text += "role:master\r\n",
        }
        text += &format!("connected_slaves:{}\r\n", self.replicas.len());
        for (number, Master { host, port, .. }) in self.replicas.iter().enumerate() {
            text += &format!("slave{number}:ip={host},port={port},state=online,offset=0,lag=0\r\n");
        }
        text + "master_repl_offset:0\r\n\r\n"
    }
}
