// Generated from the fields of a contract: UPDATE=1 cargo test -p types the_console

/** @type {Record<string, {label: string, unit?: string, unset?: string, omitted?: string}>} */
export const CONTRACT_FIELDS = {
  replication: { label: "Replication" },
  on_partition: { label: "On partition" },
  replicas: { label: "Replicas", unset: "all nodes" },
  ack: { label: "Write ack" },
  read: { label: "Reads" },
  lease_reads: { label: "Lease reads" },
  values: { label: "Values" },
  shards: { label: "Shards" },
  quota_bytes: { label: "Quota", unit: "bytes", unset: "none" },
  requests_per_s: { label: "Requests per second", unset: "no limit" },
  idempotency_ttl_s: { label: "Idempotency keys kept", unit: "s" },
  history_ttl_s: { label: "History kept", unit: "s" },
  degrade_after_ms: { label: "Degrade after", unit: "ms", unset: "default" },
  reconcile: { label: "Reconcile", unset: "default" },
  at_least: { label: "Minimum of counters", unset: "none" },
  collections: { label: "Redis collections", omitted: "whole" },
  disk_quota_bytes: { label: "Disk quota", unit: "bytes", unset: "none" },
  hash: { label: "Hash of keys", omitted: "xxh3" },
  placement: { label: "Placement", omitted: "voters" },
  redis_database: { label: "Redis database", omitted: "false" },
};
