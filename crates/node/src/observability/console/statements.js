// The pages of running requests, statement statistics and slow statements.

/** @import { List, Reports, RunningRequest, SlowStatements, Statement, Statements } from "./types.js" */

import {
  clock,
  detailed,
  duration,
  element,
  grouped,
  itemsOf,
  listing,
  measured,
  number,
  omissions,
  percent,
  size,
  sum,
} from "./dom.js";

const QUEUE_HINT = "The time in the coordinator's queue, behind transactions on the same key or on a busy node";
const DEPENDENCY_HINT = "The time from the decision until a replica has applied the dependencies and read the data";

/** Adds up the calls of one statement by one role on several nodes.
 * @type {(parts: Statement[]) => Statement} */
function merged(parts) {
  const paths = grouped(
    parts.flatMap((part) => Object.entries(part.paths)),
    ([path]) => [path],
  );
  return {
    ...parts[0],
    calls: sum(parts, (part) => part.calls),
    errors: sum(parts, (part) => part.errors),
    last_error: parts.find((part) => part.last_error)?.last_error ?? null,
    rows: sum(parts, (part) => part.rows),
    rows_read: sum(parts, (part) => part.rows_read ?? 0),
    total_us: sum(parts, (part) => part.total_us),
    max_us: Math.max(...parts.map((part) => part.max_us)),
    queue_us: sum(parts, (part) => part.queue_us),
    dependency_us: sum(parts, (part) => part.dependency_us),
    paths: Object.fromEntries(paths.map((counts) => [counts[0][0], sum(counts, ([, calls]) => calls)])),
    buckets: parts.flatMap((part) => part.buckets).sort(([one], [other]) => one - other),
  };
}

/** @type {(statement: Statement, share: number) => number} */
function quantile({ buckets, calls, max_us }, share) {
  let seen = 0;
  for (const [bound, count] of buckets) {
    seen += count;
    if (seen >= share * calls) return Math.min(bound, max_us);
  }
  return max_us;
}

/** @type {(statement: Statement) => HTMLElement} */
function pathShares({ paths, calls, errors }) {
  const shares = Object.entries(paths).sort(([, one], [, other]) => other - one);
  const line = (/** @type {[string, number]} */ [path, count]) =>
    element("div", "", shares.length > 1 ? `${path} ${percent(count, calls - errors)}` : path);
  return element("div", "paths", ...shares.map(line));
}

/** Each statement of a transaction or batch starts a line.
 * @type {(statement: {text: string, keyspace: string | null, role: string}, ...details: (string | null)[]) => HTMLElement} */
function described({ text, keyspace, role }, ...details) {
  const lines = text.split(/(?<=; |^BEGIN TRANSACTION )/i).map((line) => element("span", "", line));
  const named = role === "anonymous" ? null : `role ${role}`;
  return detailed(element("code", "statement", ...lines), named, keyspace && `in keyspace ${keyspace}`, ...details);
}

/** @type {(text: string, isZero: boolean) => HTMLElement} */
const unlessZero = (text, isZero) => (isZero ? element("span", "zero", "–") : element("span", "", text));

/** @type {(reports: Reports<{enabled: boolean}>, what: string) => string[]} */
const disabled = (reports, what) =>
  reports.filter(({ report }) => !report.enabled).map(({ id }) => `Node ${id} keeps no ${what}; see [statistics].`);

/** @type {(reports: Reports<Statements>) => void} */
export function drawStatements(reports) {
  const rows = grouped(itemsOf(reports), ({ id, role }) => [id, role]).map(merged);
  const total = sum(rows, (row) => row.total_us);
  const evicted = sum(reports, ({ report }) => report.evicted);
  const time = (/** @type {string} */ name, /** @type {(row: Statement) => number} */ value) => ({
    name,
    value,
    show: (/** @type {Statement} */ row) => duration(value(row)),
  });
  /** @type {(name: string, hint: string, of: (row: Statement) => number) => import("./types.js").Column<Statement>} */
  const share = (name, hint, of) => ({
    name,
    hint: `${hint}, in percent of the total time`,
    value: (row) => of(row) / Math.max(row.total_us, 1),
    show: (row) => unlessZero(percent(of(row), row.total_us), of(row) === 0),
  });
  listing("statements", {
    rows,
    textOf: (row) => [row.text, row.role, row.keyspace],
    order: "total time",
    empty: "No statement has run yet.",
    columns: [
      { name: "statement", show: (row) => described(row) },
      {
        name: "total time",
        value: (row) => row.total_us,
        show: (row) => measured(duration(row.total_us), row.total_us, total),
      },
      { name: "calls", value: (row) => row.calls, show: (row) => number(row.calls) },
      {
        name: "errors",
        value: (row) => row.errors,
        show: (row) =>
          row.errors > 0 ? detailed(element("span", "bad", number(row.errors)), row.last_error) : unlessZero("", true),
      },
      time("mean", (row) => row.total_us / row.calls),
      time("median", (row) => quantile(row, 0.5)),
      time("p99", (row) => quantile(row, 0.99)),
      time("max", (row) => row.max_us),
      share("queue", QUEUE_HINT, (row) => row.queue_us),
      share("dependencies", DEPENDENCY_HINT, (row) => row.dependency_us),
      {
        name: "rows",
        hint: "The rows that a call returns on average",
        value: (row) => row.rows / row.calls,
        show: (row) => unlessZero(number(row.rows / row.calls), row.rows === 0),
      },
      {
        name: "read",
        hint: "The rows that a call reads on average",
        value: (row) => (row.rows_read ?? 0) / row.calls,
        show: (row) => unlessZero(number((row.rows_read ?? 0) / row.calls), !row.rows_read),
      },
      { name: "path", show: pathShares },
    ],
    notes: [
      ...disabled(reports, "statistics"),
      ...omissions(reports, "statements with less time"),
      ...(evicted > 0 ? [`${number(evicted)} entries were evicted; see [statistics] statements_max.`] : []),
    ],
  });
}

/** @type {(reports: Reports<SlowStatements>) => void} */
export function drawSlowStatements(reports) {
  const rows = itemsOf(reports);
  const longest = rows.reduce((most, row) => Math.max(most, row.duration_us), 0);
  const thresholds = reports.filter(({ report }) => report.enabled).map(({ report }) => duration(report.threshold_us));
  const wait = (/** @type {number} */ us) => unlessZero(duration(us), us === 0);
  listing("slow", {
    rows,
    textOf: (row) => [row.text, row.role, row.keyspace, row.client, row.error],
    order: "ended",
    empty: "No statement has been slow.",
    columns: [
      {
        name: "ended",
        value: (row) => row.at_ms,
        show: (row) => detailed(clock(row.at_ms), new Date(row.at_ms).toLocaleDateString("sv")),
      },
      {
        name: "statement",
        show: (row) => described(row, `from ${row.client}`, row.txn && `transaction ${row.txn}`),
      },
      { name: "node", show: (row) => String(row.node) },
      {
        name: "duration",
        value: (row) => row.duration_us,
        show: (row) => measured(duration(row.duration_us), row.duration_us, longest),
      },
      { name: "queue", hint: QUEUE_HINT, value: (row) => row.queue_us, show: (row) => wait(row.queue_us) },
      {
        name: "dependencies",
        hint: DEPENDENCY_HINT,
        value: (row) => row.dependency_us,
        show: (row) => wait(row.dependency_us),
      },
      { name: "rows", value: (row) => row.rows, show: (row) => unlessZero(number(row.rows), row.rows === 0) },
      {
        name: "read",
        hint: "The rows that the call has read",
        value: (row) => row.rows_read ?? 0,
        show: (row) => unlessZero(number(row.rows_read ?? 0), !row.rows_read),
      },
      {
        name: "path or error",
        show: (row) => element("span", row.error ? "paths bad" : "paths", row.error ?? row.path ?? ""),
      },
    ],
    notes: [
      ...(thresholds.length > 0 ? [`The threshold is ${[...new Set(thresholds)].join(" or ")}.`] : []),
      ...disabled(reports, "slow statements"),
      ...omissions(reports, "older calls"),
    ],
  });
}

/** @type {(reports: Reports<List<RunningRequest>>) => void} */
export function drawRequests(reports) {
  const rows = itemsOf(reports);
  const oldest = rows.reduce((most, row) => Math.max(most, row.age_us), 0);
  listing("requests", {
    rows,
    textOf: (row) => [row.id, row.statement, row.role, row.keyspace, row.client, row.state],
    order: "age",
    empty: "No request is running.",
    columns: [
      { name: "id", show: (row) => row.id },
      { name: "statement", show: (row) => described({ ...row, text: row.statement }, `from ${row.client}`) },
      { name: "node", show: (row) => String(row.node) },
      { name: "state", show: (row) => row.state },
      { name: "age", value: (row) => row.age_us, show: (row) => measured(duration(row.age_us), row.age_us, oldest) },
      { name: "steps", value: (row) => row.steps, show: (row) => unlessZero(number(row.steps), row.steps === 0) },
      {
        name: "work",
        hint: "An estimate of what the replicas have read and sent so far",
        value: (row) => row.work_bytes,
        show: (row) => unlessZero(size(row.work_bytes), row.work_bytes === 0),
      },
    ],
    notes: ["To stop one, run CANCEL REQUEST 'id' on any node.", ...omissions(reports, "younger requests")],
  });
}
