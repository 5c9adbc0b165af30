// The choice of a node: the leader of a call's shard if it is known, and never a node that has failed while others work.

import { type Bytes, toBinary } from './encoding.js';
import { isExposed } from './endpoints.js';

const SLOTS = 16_384;
/** Keyspaces whose leaders are kept. A further keyspace displaces the oldest. */
const KEYSPACES_MAX = 256;
const PROBE_EVERY_MS = 5000;
const EXPLORE_EVERY_MS = 30_000;

export class Node {
  /** The node's number in its last `Quorate-Leaders`. */
  id: string | undefined;
  /** The node's last `Quorate-Zone`. It is empty if the node has responded without that header. */
  zone: string | undefined;
  /** The last failure, or 0 after a success. Time alone heals nothing, since a program may call rarely. */
  failedAt = 0;
  isSilent = false;
  probeAt = 0;
  exploreAt = 0;
  /** An endpoint that the cluster has never listed may be a load balancer, and stays in use. */
  wasListed = false;

  constructor(readonly endpoint: string) {}

  recover(): void {
    this.failedAt = 0;
    this.isSilent = false;
  }
}

/** The failures of one call at each node. */
export type Failures = Map<Node, number>;

export class Nodes {
  /** The node in use comes first. */
  #all: Node[];
  readonly #routes = new Map<string, { header: string; leaders: string[]; level: string | undefined }>();
  readonly #scheme: string;
  readonly #named: readonly string[];
  /** The client's zone, with one character for each byte as in a header. */
  readonly #zone: string;

  /** `probe` checks a failed node in the background. */
  constructor(
    endpoints: readonly string[],
    private readonly probe: (node: Node) => void,
    zone?: string,
    private readonly hasTls = false,
  ) {
    this.#zone = toBinary(zone ?? '');
    this.#named = endpoints;
    const first = Math.floor(Math.random() * endpoints.length);
    this.#all = [...endpoints.slice(first), ...endpoints.slice(0, first)].map((endpoint) => new Node(endpoint));
    this.#scheme = endpoints.some((endpoint) => endpoint.startsWith('https:')) ? 'https' : 'http';
  }

  get count(): number {
    return this.#all.length;
  }

  /** The endpoints, with the failed nodes last. */
  get endpoints(): string[] {
    return this.#all.toSorted((a, b) => a.failedAt - b.failedAt).map(({ endpoint }) => endpoint);
  }

  /** Prefers a node that the call has not tried, then a node that responds, and then the oldest failure. */
  pick(failures: Failures): Node {
    const order = (a: Node, b: Node) =>
      (failures.get(a) ?? 0) - (failures.get(b) ?? 0) || +a.isSilent - +b.isSilent || a.failedAt - b.failedAt;
    return this.#all.reduce((best, node) => (order(node, best) < 0 ? node : best));
  }

  /**
   * Returns a working node for a read: one of the client's zone, or else one that has not responded yet, or else one
   * that names no zone. It probes such nodes that have failed.
   */
  near(failures: Failures): Node | undefined {
    if (!this.#zone) return undefined;
    const order = [this.#zone, undefined, ''];
    let best: Node | undefined;
    for (const node of this.#all) {
      if (!order.includes(node.zone) || failures.has(node)) continue;
      if (node.failedAt) this.#probeIfDue(node);
      else if (!best || order.indexOf(node.zone) < order.indexOf(best.zone)) best = node;
    }
    return best;
  }

  #probeIfDue(node: Node): void {
    const now = performance.now();
    if (node.probeAt > now) return;
    node.probeAt = now + PROBE_EVERY_MS;
    this.probe(node);
  }

  avoid(node: Node, isSilent: boolean, failures?: Failures): void {
    node.failedAt = performance.now();
    node.probeAt = node.failedAt + PROBE_EVERY_MS;
    node.isSilent = isSilent;
    failures?.set(node, (failures.get(node) ?? 0) + 1);
    this.#all.sort((a, b) => +(a === node) - +(b === node));
  }

  /** Takes a header `Quorate-Leaders`, such as `1;0,2,,1;strong`. Only keyspaces with `hash = slots` send it. */
  learn(keyspace: string, node: Node, header: string): void {
    const [id, leaders = '', level] = header.split(';');
    node.id = id;
    if (this.#routes.get(keyspace)?.header === header) return;
    this.#routes.set(keyspace, { header, leaders: leaders.split(','), level });
    if (this.#routes.size > KEYSPACES_MAX) this.#routes.delete(this.#routes.keys().next().value ?? '');
  }

  /** Returns the working leader of a key's shard. With `explores`, a node whose number is unknown can stand in. */
  leader(keyspace: string, key: Bytes, level: unknown, explores: boolean): Node | undefined {
    const route = this.#routes.get(keyspace);
    if (!route || (level ?? route.level) !== 'strong') return undefined;
    const id = route.leaders[Math.floor((slotOf(key) * route.leaders.length) / SLOTS)];
    if (!id) return undefined;
    const known = this.#all.find((node) => node.id === id && !node.failedAt);
    if (known) return known;
    const now = performance.now();
    for (const node of this.#all) {
      if (node.failedAt) {
        this.#probeIfDue(node);
      } else if (explores && node.id === undefined && node.exploreAt <= now) {
        node.exploreAt = now + EXPLORE_EVERY_MS;
        return node;
      }
    }
    return undefined;
  }

  /** Takes the cluster's list of nodes. A standby node counts only if it is named, or in the client's zone. */
  follow({ nodes, data_nodes = [], standby_nodes = [], demoted_nodes = [] }: WireNodes): void {
    const listed = new Set<string>();
    for (const { node, membership = 'voter', changing, http, zone } of nodes) {
      // A voter that a switch demotes counts as a standby node, since a promotion may need it next.
      const isDemoted = demoted_nodes.includes(node);
      const hasData = membership === 'learner' && data_nodes.includes(node) && !changing;
      const serves = membership === 'voter' || hasData || isDemoted;
      const url = `${this.hasTls && isExposed(`http://${http}`) ? 'https' : this.#scheme}://${http}`;
      // A node that listens on all addresses may not know its host.
      if (!serves || !http || /^(0\.0\.0\.0|\[::\]):/.test(http) || !URL.canParse(url)) continue;
      const { origin } = new URL(url);
      const isNear = !!zone && toBinary(zone) === this.#zone;
      const standsBy = isDemoted || standby_nodes.includes(node);
      if (!standsBy || isNear || this.#named.includes(origin)) listed.add(origin);
    }
    if (listed.size === 0) return;
    this.#all = this.#all.filter((node) => !node.wasListed || listed.has(node.endpoint));
    for (const endpoint of listed) {
      if (!this.#all.some((node) => node.endpoint === endpoint)) this.#all.push(new Node(endpoint));
    }
    for (const node of this.#all) node.wasListed = listed.has(node.endpoint);
  }
}

export interface WireNodes {
  nodes: { node: number; membership?: string; changing?: boolean; http: string | null; zone?: string | null }[];
  data_nodes?: number[];
  standby_nodes?: number[];
  demoted_nodes?: number[];
}

/** Returns a key's slot in Redis Cluster: CRC-16/XMODEM of the key, or of its `{tag}`. */
export function slotOf(key: Bytes): number {
  const whole = toBinary(key);
  const hashed = /^[^{]*\{([^}]+)\}/.exec(whole)?.[1] ?? whole;
  let crc = 0;
  for (let at = 0; at < hashed.length; at++) {
    crc ^= hashed.charCodeAt(at) << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % SLOTS;
}
