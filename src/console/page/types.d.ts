// The JSON of the console's requests, for the type checker. Browsers do not load this file.

interface Overview {
  visit: Visit;
  /** Null before the first poll, and for a visitor without the rights. */
  cluster: Cluster | null;
  slow: SlowCommand[];
  events: ClusterEvent[];
}

interface Visit {
  name: string;
  node: number;
  user: string | null;
  /** Those of `coracle ctl` for TLS and the user. */
  flags: string[];
  now_ms: number;
  denials: { cluster: string | null; slow: string | null };
}

interface Cluster {
  time_ms: number;
  status: Status;
  nodes: Record<string, NodeDetails>;
  load: Point[];
}

/** As `coracle ctl status --json` prints it. */
interface Status {
  config: number;
  replicas: number;
  may_fail: number;
  zones: Record<string, number[]>;
  /** Null in a cluster without zones. */
  zones_may_fail: number | null;
  fatal_zones: string[];
  nodes_without_zone: number[];
  /** The words after `coracle ctl`. */
  zone_repair: string | null;
  full_disks: number[];
  nearly_full_disks: number[];
  full_memory: number[];
  unguarded_founders: number[];
  policy_decision: string | null;
  /** A node that is down, and a spare for its place. */
  replacements: [number, number][];
  spares_kept: number;
  feature_level: number;
  upgrade: { available: number; held_by: number[]; blockers: string[] } | null;
  remaining_bytes: number;
  remaining_seconds: number | null;
  loading: object | null;
  last_backup_ms: number | null;
  nodes: Record<string, NodeStatus>;
  broken_links: [number, number][];
  shards: Shard[];
  controller: Shard;
}

interface NodeStatus {
  address: string;
  up: boolean;
  error: string | null;
  health: string | null;
  state: string;
  version: string | null;
  keys: number | null;
  bytes: number | null;
  replicas: number;
  leads: number[];
  disk_free_bytes: number | null;
}

interface NodeDetails {
  host: string;
  zone: string | null;
  admin_port: number | null;
  has_tls: boolean;
  uptime_seconds: number | null;
  clients: number | null;
  memory_bytes: number | null;
  maxmemory_bytes: number | null;
  disk_bytes: number | null;
  certificate_expiry: number | null;
  cores: { replicas: number; leads: number; busy_percent: number | null }[];
}

interface Shard {
  shard: number;
  phase: string | null;
  leader: number | null;
  voters: number[];
  target: number[];
  copied_bytes: number;
  total_bytes: number;
  remaining_seconds: number | null;
  problems: string[];
}

interface Point {
  time_ms: number;
  kinds: Record<string, Figures | undefined>;
  nodes: Record<string, Usage | undefined>;
  /** Per second. */
  errors: number;
  elections: number;
  lost: number[];
  started: number[];
  flushed: number[];
}

interface Usage {
  cpu: number;
  busiest_core: number;
  memory: number;
  disk: number;
  keys: number | null;
}

interface Figures {
  rate: number;
  p50_usec: number;
  p99_usec: number;
}

interface SlowCommand {
  node: number;
  unix_seconds: number;
  usec: number;
  command: string;
  client: string;
}

interface ClusterEvent {
  time_ms: number;
  level: string;
  text: string;
}

interface KeyList {
  keys: { id: string | null; name: string; type?: string; length?: number }[];
  next: string | null;
}

interface KeyPage {
  name: string;
  type: string;
  length: number;
  ttl_ms: number | null;
  bytes: number | null;
  rows: string[][];
  next: string | null;
  groups: string[][];
}

interface Workload {
  hot_keys: {
    key: string;
    database: number;
    shard: number;
    reads_per_second: number;
    writes_per_second: number;
  }[];
  queues: {
    name: string;
    database: number;
    length: number | null;
    waiting: number;
    idle_seconds: number;
  }[];
  queue_count: number;
}

interface ClientList {
  /** With the fields of `CLIENT LIST`. */
  clients: Record<string, string>[];
  client_count: number;
  clients_error: string | null;
  users: {
    name: string;
    is_on: boolean;
    passwords: number | null;
    rules: string;
    clients: number | null;
  }[];
  users_error: string | null;
}

/** What the charts show. Times are in milliseconds. */
interface Period {
  points: Point[];
  marks: Mark[];
  /** The point under the pointer. */
  chosen: Point | null;
  end: number;
  span: number;
  step: number;
}

interface Mark {
  kind: 'lost' | 'started' | 'flushes' | 'elections';
  /** 0 for elections. */
  node: number;
  count: number;
  from: number;
  to: number;
}

interface Axis {
  ticks: number[];
  /** From 0 at the bottom to 1 at the top. */
  share: (value: number) => number;
  label: (value: number) => string;
}

interface Line {
  name: string;
  classes: string;
  value: (point: Point) => number | undefined;
}

/** A string is always text, never markup. */
type Child = Node | string | null | false | Child[];
