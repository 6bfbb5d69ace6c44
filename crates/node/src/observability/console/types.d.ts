// The JSON that the node sends to the console. `state.rs`, `report.rs` and `gather.rs` write it.

export type Content = Node | string;

export interface Heading {
  cluster_name: string;
  node: number;
  version: string;
  not_ready: string | null;
  level: string;
  problems: { condition: string; node: number | null; detail: string }[];
}

/** The answer to a poll. Each member has either a report or an error. */
export interface Whole<Report> extends Heading {
  nodes: { id: number; report: Report | null; error: string | null }[];
  /** What a further failure would cost. */
  outlook: string[];
  /** The problems that any node reports, each once. */
  all_problems: string[];
}

/** The reports of the nodes that have answered and that the viewer has chosen. */
export type Reports<Report> = { id: number; report: Report }[];

export interface Point {
  at_ms: number;
  rates: Record<string, number>;
  /** Nodes of 0.6.0 report neither these two nor `rows_read`. */
  succeeded?: number;
  failed?: number;
  p50_us: number | null;
  p99_us: number | null;
}

export interface Member {
  id: number;
  client_addr: string;
  data_centre: string;
  rack: string;
  state: string;
  up: boolean;
  tokens: number;
  owns: number;
  streamed_shards: number;
  streaming_shards: number;
  streamed_bytes: number;
}

export interface Wait {
  txn: string;
  age_us: number;
  by: string;
  by_status: string;
  by_node: number;
}

export interface Vitals {
  sync_us: number | null;
  read_us: number | null;
  vote_us: Record<string, number>;
  cpu_us_per_second: number | null;
  memory_bytes: number | null;
  disk_free_bytes: number | null;
}

export interface State extends Heading {
  history: Point[];
  vitals: Vitals;
  hot: { table: string; partition: string; token: string; rate: number; unfinished: number }[];
  blocked: number;
  waits: Wait[];
  catch_up_remaining: number;
  backups: number;
  /** The ages of the continuous backup, as a sentence. */
  capture: string | null;
  hint_bytes: number;
  repair: { remaining: number; compared: number; fetched: number; failures: string[] };
  has_hardened_tables: boolean;
  caught: { culprit: string; what: string; at_ms: number; records: number }[];
}

export interface Overview extends Whole<State> {
  listing: { epoch: number; phase: string; nodes: Member[] };
  ring: [number, number][];
  tasks: { name: string; state: string; percent: number }[];
}

export interface List<Item> {
  items: Item[];
  omitted: number;
}

export interface Statement {
  id: string;
  text: string;
  keyspace: string | null;
  role: string;
  calls: number;
  errors: number;
  last_error: string | null;
  rows: number;
  rows_read?: number;
  total_us: number;
  max_us: number;
  queue_us: number;
  dependency_us: number;
  paths: Record<string, number>;
  /** The upper bound of each bucket in microseconds, and its calls. */
  buckets: [number, number][];
}

export interface Statements extends List<Statement> {
  enabled: boolean;
  evicted: number;
}

export interface SlowStatement {
  at_ms: number;
  text: string;
  keyspace: string | null;
  role: string;
  client: string;
  txn: string | null;
  duration_us: number;
  queue_us: number;
  dependency_us: number;
  rows: number;
  rows_read?: number;
  path: string | null;
  error: string | null;
}

export interface SlowStatements extends List<SlowStatement> {
  enabled: boolean;
  threshold_us: number;
}

export interface RunningRequest {
  id: string;
  role: string;
  client: string;
  statement: string;
  keyspace: string | null;
  state: string;
  age_us: number;
  steps: number;
  work_bytes: number;
}

export interface Client {
  address: string;
  role: string | null;
  driver_name: string | null;
  driver_version: string | null;
  protocol: number | null;
  tls: boolean;
  open: boolean;
  keyspace: string | null;
  requests: number;
}

export interface Partition {
  key: string | null;
  token: string;
  entries: number;
  bytes: number;
}

export interface Table {
  keyspace: string;
  table: string;
  kind: string;
  bytes: number;
  index_bytes: number;
  disk_bytes: number;
  partitions: number | null;
  survey_age_us: number | null;
  largest: Partition[];
}

/** A column of a listing. With `value` it holds numbers, by which the viewer can sort. */
export interface Column<Row> {
  name: string;
  hint?: string;
  show: (row: Row) => Content;
  value?: (row: Row) => number;
}
