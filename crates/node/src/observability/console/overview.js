// The overview: the load, the members and the background work of the cluster.

/** @import { Content, Member, Overview, Point, Reports, State, Wait } from "./types.js" */
/** @typedef {{name: string, colour: string, of: (point: Point) => number?}} Series */

import { clock, duration, element, grouped, number, show, size, sum, table } from "./dom.js";

const CHAINS_MAX = 5;
const LINKS_MAX = 6;
const HOT_KEYS_MAX = 8;
const POINTS_MAX = 300;
/** Nodes take their points at different moments, and a report may be a second old. */
const POINT_DISTANCE_MAX_MS = 2500;
const COLOURS = ["#2f74d0", "#e08a1e", "#8e5bc9", "#1fa187", "#cf5fa0", "#7f8b2b", "#3aa9d6", "#9c6b4e"];
const FAILED_COLOUR = "#d8453b";
const SICKNESSES = new Map([
  ["node_hung", "hung"],
  ["node_slow", "slow"],
  ["link_failing", "failing link"],
]);
const PATHS = ["fast", "medium", "slow", "ephemeral", "recovery"];

/** @type {(tag: string, attributes: Record<string, string | number>, ...children: Content[]) => SVGElement} */
function shape(tag, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, String(value));
  made.append(...children);
  return made;
}

/** @type {(id: number) => string} */
const colourOf = (id) => COLOURS[(id + COLOURS.length - 1) % COLOURS.length];

/** @type {(colour: string, label: string) => HTMLElement} */
function swatch(colour, label) {
  const box = element("span", "swatch");
  box.style.background = colour;
  return element("span", "", box, label);
}

/** The least of 1, 2, 4, 10, 20 and so on, or of their tenths, that reaches `value`.
 * @type {(value: number) => number} */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4].find((step) => step * power >= value) ?? 10);
}

/** Lines over time. A line has a gap where its series has no value.
 * @type {(id: string, points: Point[], series: Series[], fixedTop?: number) => void} */
function chart(id, points, series, fixedTop) {
  const [left, right, top, bottom] = [52, 396, 8, 132];
  const last = points.at(-1);
  if (!last) return show(id, element("p", "faint", "No data yet."));
  const span = Math.max(last.at_ms - points[0].at_ms, 30_000);
  const highest = fixedTop ?? roundUp(Math.max(0.1, ...series.flatMap(({ of }) => points.map((at) => of(at) ?? 0))));
  const x = (/** @type {Point} */ point) => right - ((last.at_ms - point.at_ms) / span) * (right - left);
  const y = (/** @type {number} */ value) => bottom - (value / highest) * (bottom - top);
  const grid = [0, highest / 2, highest].flatMap((value) => [
    shape("line", { x1: left, x2: right, y1: y(value), y2: y(value) }),
    shape("text", { x: left - 6, y: y(value) + 4, "text-anchor": "end" }, number(value)),
  ]);
  const lines = series.map(({ colour, of }) => {
    const steps = points.map((point, index) => {
      const [value, isStart] = [of(point), index === 0 || of(points[index - 1]) === null];
      return value === null ? "" : `${isStart ? "M" : "L"}${x(point).toFixed(1)} ${y(value).toFixed(1)}h0`;
    });
    const pen = { stroke: colour, "stroke-width": 1.6, "stroke-linecap": "round", "stroke-linejoin": "round" };
    return shape("path", { d: steps.join(""), fill: "none", ...pen });
  });
  const times = [
    shape("text", { x: left, y: bottom + 15 }, clock(last.at_ms - span)),
    shape("text", { x: right, y: bottom + 15, "text-anchor": "end" }, clock(last.at_ms)),
  ];
  const legend = series.map(({ name, colour, of }) => {
    const value = of(last);
    return swatch(colour, `${name} ${value === null ? "–" : number(value)}`);
  });
  const frame = { viewBox: "0 0 400 152", role: "img", "aria-label": `${id} over time` };
  show(id, shape("svg", frame, ...grid, ...times, ...lines.reverse()), element("div", "legend", ...legend));
}

/** @type {(points: Point[]) => void} */
function drawCharts(points) {
  const applied = (/** @type {Point} */ point) => PATHS.reduce((sum, path) => sum + point.rates[path], 0);
  const millis = (/** @type {number?} */ micros) => (micros === null ? null : micros / 1000);
  chart("throughput", points, [
    { name: "succeeded", colour: COLOURS[0], of: (point) => point.succeeded ?? null },
    { name: "failed", colour: FAILED_COLOUR, of: (point) => point.failed ?? null },
  ]);
  chart("latency", points, [
    { name: "median", colour: COLOURS[0], of: (point) => millis(point.p50_us) },
    { name: "99th percentile", colour: COLOURS[1], of: (point) => millis(point.p99_us) },
  ]);
  /** @type {Series[]} */
  const shares = PATHS.map((name, index) => ({
    name,
    colour: COLOURS[index],
    of: (point) => (applied(point) > 0 ? (100 * point.rates[name]) / applied(point) : null),
  }));
  chart("paths", points, shares, 100);
}

/** The points of each node. They outlast it, so that the past stays when a node stops or restarts.
 * @type {Map<number, Point[]>} */
const pasts = new Map();

/** @type {(overview: Overview) => void} */
function remember({ nodes }) {
  for (const { id, report } of nodes) {
    const points = report?.history ?? [];
    const older = (pasts.get(id) ?? []).filter(({ at_ms }) => at_ms < (points[0]?.at_ms ?? Infinity));
    pasts.set(id, [...older, ...points].slice(-POINTS_MAX));
  }
}

/** The sum of the nodes' rates at each point of the longest current history, and the highest of their latencies.
 * @type {(reports: Reports<State>, ids: number[]) => Point[]} */
function combinedHistory(reports, ids) {
  const histories = ids.map((id) => pasts.get(id) ?? []);
  const current = reports.map(({ id }) => pasts.get(id) ?? []).sort((one, other) => other.length - one.length);
  return (current[0] ?? []).map(({ at_ms }) => {
    const distance = (/** @type {Point} */ point) => Math.abs(point.at_ms - at_ms);
    const points = histories.flatMap((history) => {
      const near = history.filter((point) => distance(point) <= POINT_DISTANCE_MAX_MS);
      return near.sort((one, other) => distance(one) - distance(other)).slice(0, 1);
    });
    const highest = (/** @type {"p50_us" | "p99_us"} */ field) => {
      const values = points.map((point) => point[field]).filter((value) => value !== null);
      return values.length > 0 ? Math.max(...values) : null;
    };
    const rates = Object.fromEntries(PATHS.map((path) => [path, sum(points, (point) => point.rates[path])]));
    const succeeded = sum(points, (point) => point.succeeded ?? 0);
    const failed = sum(points, (point) => point.failed ?? 0);
    return { at_ms, rates, succeeded, failed, p50_us: highest("p50_us"), p99_us: highest("p99_us") };
  });
}

/** A member stays `normal` in the metadata while it is down or refuses writes.
 * @type {(member: Member, report: State?, overview: Overview) => HTMLElement} */
function stateOf(member, report, { problems }) {
  if (member.state !== "normal") return element("span", member.state === "fenced" ? "bad" : "", member.state);
  if (!member.up) return element("span", "warn", "unreachable");
  const own = problems.filter((problem) => problem.node === member.id);
  if (own.some((problem) => problem.condition === "node_refusing")) return element("span", "warn", "takes no writes");
  if (own.some((problem) => problem.condition === "node_revoked")) return element("span", "warn", "revoked");
  if (report?.not_ready) return element("span", "warn", "not ready");
  const sickness = own.map((problem) => SICKNESSES.get(problem.condition)).find(Boolean);
  return sickness ? element("span", "warn", sickness) : element("span", "", member.state);
}

/** @type {(overview: Overview) => void} */
function drawCluster(overview) {
  const { listing, ring, node, nodes } = overview;
  const members = listing.nodes.filter((member) => member.state !== "left");
  const rows = members.map((member) => {
    const report = nodes.find(({ id }) => id === member.id)?.report ?? null;
    const last = report?.history.at(-1);
    return [
      swatch(colourOf(member.id), `${member.id}${member.id === node ? " (this node)" : ""}`),
      element("span", member.up ? "good" : "bad", member.up ? "up" : "down"),
      stateOf(member, report, overview),
      member.client_addr,
      `${member.data_centre} / ${member.rack}`,
      String(member.tokens),
      `${number(member.owns * 100)} %`,
      last?.succeeded === undefined ? "–" : number(last.succeeded),
      report?.version ?? "–",
    ];
  });
  const headings = ["node", "link", "state", "clients", "site", "tokens", "replicates", "per second", "version"];
  show("nodes", table(headings, rows, ""));

  const arcs = ring.map(([owner, end], index) => {
    const start = index > 0 ? ring[index - 1][1] : ring[ring.length - 1][1] - 1;
    const [length, isUp] = [end - start, members.some((member) => member.id === owner && member.up)];
    const dash = { pathLength: 1, "stroke-dasharray": `${length} ${1 - length}`, "stroke-dashoffset": -start };
    const pen = { fill: "none", stroke: colourOf(owner), "stroke-width": 16, opacity: isUp ? 1 : 0.25 };
    return shape("circle", { r: 58, transform: "rotate(-90)", ...dash, ...pen }, shape("title", {}, `node ${owner}`));
  });
  const labels = [`epoch ${listing.epoch}`, listing.phase].map((text, line) =>
    shape("text", { y: line * 15 - 3, "text-anchor": "middle" }, text),
  );
  show(
    "ring",
    shape("svg", { viewBox: "-70 -70 140 140", role: "img", "aria-label": "token ring" }, ...arcs, ...labels),
  );
}

/** @type {(reports: Reports<State>) => void} */
function drawVitals(reports) {
  /** @type {(value: number | null | undefined, format: (value: number) => string) => string} */
  const figure = (value, format) => (typeof value === "number" ? format(value) : "–");
  const rows = reports.map(({ id, report: { vitals } }) => {
    const votes = Object.entries(vitals.vote_us).map(([node, us]) => `${node}: ${figure(us, duration)}`);
    return [
      swatch(colourOf(id), String(id)),
      figure(vitals.cpu_us_per_second, (us) => `${number(us / 1e4)} %`),
      figure(vitals.memory_bytes, size),
      figure(vitals.disk_free_bytes, size),
      figure(vitals.sync_us, duration),
      figure(vitals.read_us, duration),
      votes.join(", ") || "–",
    ];
  });
  show("vitals", table(["node", "CPU", "memory", "free disk", "sync", "read", "votes from each node"], rows, ""));
}

/** Follows a blocked transaction to one that is not itself blocked at the same replica.
 * @type {(head: Wait, firstWait: Map<string, Wait>) => HTMLElement} */
function chainOf(head, firstWait) {
  const links = [];
  /** @type {Wait | undefined} */
  let wait = head;
  for (; wait && links.length < LINKS_MAX; wait = firstWait.get(wait.by)) {
    links.push(element("li", "", element("code", "", wait.by), ` ${wait.by_status}, begun by node ${wait.by_node}`));
  }
  if (wait) links.push(element("li", "faint", "and further ones"));
  return element("ol", "", ...links);
}

/** @type {(reports: Reports<State>) => void} */
function drawBlocked(reports) {
  const heads = reports.flatMap(({ id, report: { waits } }) => {
    const firstWait = new Map([...waits].reverse().map((wait) => [wait.txn, wait]));
    return waits.filter((wait) => firstWait.get(wait.txn) === wait).map((head) => ({ id, head, firstWait }));
  });
  heads.sort((one, other) => other.head.age_us - one.head.age_us);
  const oldest = grouped(heads, ({ head }) => [head.txn]).slice(0, CHAINS_MAX);
  const rows = oldest.map(([{ id, head, firstWait }]) => [
    element("code", "", head.txn),
    String(id),
    `${number(head.age_us / 1000)} ms`,
    chainOf(head, firstWait),
  ]);
  const blocked = Math.max(0, ...reports.map(({ report }) => report.blocked));
  const more =
    blocked > rows.length ? [element("p", "faint", `The oldest of up to ${number(blocked)} at a node.`)] : [];
  show("blocked", table(["transaction", "at node", "age", "waits for"], rows, "No transaction is blocked."), ...more);
}

/** @type {(repair: State["repair"]) => Content[]} */
function repairLines({ remaining, compared, fetched, failures }) {
  const progress = remaining > 0 ? `${number(remaining)} comparisons left` : "idle";
  const found = `${progress}; ${number(compared)} rows compared, ${number(fetched)} fetched`;
  const lines = remaining + compared + fetched > 0 ? [found] : [];
  return [...lines, ...failures.slice(0, 3).map((why) => element("span", "bad", why))];
}

/** @type {(reports: Reports<State>, overview: Overview) => void} */
function drawWork(reports, { listing, tasks }) {
  const streams = listing.nodes.filter((member) => member.streaming_shards > 0);
  const received = streams.map(
    (to) => `node ${to.id} has ${to.streamed_shards} of ${to.streaming_shards} shards, ${size(to.streamed_bytes)}`,
  );
  /** @type {(task: string, idle: string, of: (state: State) => Content[]) => Content[]} */
  const row = (task, idle, of) => {
    const lines = reports.flatMap(({ id, report }) =>
      of(report).map((line) => element("div", "", `node ${id}: `, line)),
    );
    return [task, lines.length > 0 ? element("div", "", ...lines) : idle];
  };
  const rows = [
    ...tasks.map(({ name, state, percent }) => [element("div", "wraps", name), `${state}, ${percent} %`]),
    ...(received.length > 0 ? received : ["idle"]).map((text) => ["streaming", text]),
    row("catch-up", "up to date", ({ catch_up_remaining: left }) =>
      left > 0 ? [`${number(left)} transactions left`] : [],
    ),
    row("repair", "idle", ({ repair }) => repairLines(repair)),
    row("hints", "none", ({ hint_bytes }) => (hint_bytes > 0 ? [size(hint_bytes)] : [])),
    row("backups", "none in progress", ({ backups }) => (backups > 0 ? [`${backups} in progress`] : [])),
    row("continuous backup", "none reported", ({ capture }) => (capture ? [capture] : [])),
  ];
  show("work", table(["task", "progress"], rows, ""));
}

/** Every replica counts the same transactions, so a partition has the figures of its busiest one.
 * @type {(reports: Reports<State>) => void} */
function drawHot(reports) {
  const keys = reports.flatMap(({ report }) => report.hot).sort((one, other) => other.rate - one.rate);
  const hottest = grouped(keys, (key) => [key.table, key.partition, key.token]).slice(0, HOT_KEYS_MAX);
  const rows = hottest.map(([key]) => [
    element("div", "wraps", key.table),
    element("code", "", key.partition),
    number(key.rate),
    number(key.unfinished),
  ]);
  show("hot", table(["table", "partition", "per second", "unfinished"], rows, "No recent transactions."));
}

/** @type {(reports: Reports<State>) => void} */
function drawCaught(reports) {
  const records = reports.flatMap(({ id, report }) => report.caught.map((record) => ({ ...record, id })));
  records.sort((one, other) => other.at_ms - one.at_ms);
  const rows = grouped(records, (record) => [record.culprit]).map((against) => [
    element("span", "bad", against[0].culprit),
    `${clock(against[0].at_ms)} ${against[0].what}`,
    against
      .map((record) => record.id)
      .sort((one, other) => one - other)
      .join(", "),
    number(sum(against, (record) => record.records)),
  ]);
  show("caught", table(["party", "last offence", "seen by", "records"], rows, "No node or client has been caught."));
  const applies = records.length > 0 || reports.some(({ report }) => report.has_hardened_tables);
  document.getElementById("caught")?.parentElement?.classList.toggle("unused", !applies);
}

/** @type {(reports: Reports<State>, overview: Overview, ids: number[]) => void} */
export function drawOverview(reports, overview, ids) {
  remember(overview);
  drawCharts(combinedHistory(reports, ids));
  drawCluster(overview);
  drawVitals(reports);
  drawHot(reports);
  drawWork(reports, overview);
  drawBlocked(reports);
  drawCaught(reports);
}
