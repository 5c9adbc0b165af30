//! Tests of real servers in this process. They share one binary, since each binary compiles and links a server.

mod certificates;
mod cluster;
mod degrade;
mod etcd_admin;
mod etcd_auth;
mod etcd_failover;
mod etcd_gateway;
mod etcd_kv;
mod etcd_lease;
mod etcd_lock;
mod etcd_watch;
mod http;
mod lifecycle;
mod overload;
mod peer;
mod ports;
mod redis;
mod released;
mod support;
mod three;
mod tls;
mod together;
mod txn;
mod values;
mod watch;
