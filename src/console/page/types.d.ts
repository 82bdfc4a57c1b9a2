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
  cores: { replicas: number; leads: number }[];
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

/** A string is always text, never markup. */
type Child = Node | string | null | false | Child[];
