// The pages of connected clients and of tables.

/** @import { Client, List, Reports, Table } from "./types.js" */

import {
  detailed,
  duration,
  element,
  grouped,
  itemsOf,
  listing,
  measured,
  number,
  omissions,
  size,
  sum,
} from "./dom.js";

/** @type {(client: Client) => string} */
const roleOf = ({ role, open }) => role ?? (open ? "anonymous" : "not logged in");

/** @type {(items: {node: number}[]) => string} */
const nodesOf = (items) => [...new Set(items.map((item) => item.node))].join(", ");

/** @type {(client: Client) => HTMLElement} */
const driverOf = ({ driver_name, driver_version }) =>
  element("div", "wraps", driver_name ?? "unnamed", " ", element("span", "faint", driver_version ?? ""));

/** @type {(reports: Reports<List<Client>>) => void} */
export function drawClients(reports) {
  const clients = itemsOf(reports);
  /** @type {(client: Client) => (string | null)[]} */
  const identity = (client) => [client.driver_name, client.driver_version, roleOf(client)];
  const requests = (/** @type {Client[]} */ group) => sum(group, (client) => client.requests);
  listing("drivers", {
    rows: grouped(clients, identity),
    textOf: ([first]) => identity(first),
    order: "requests",
    empty: "No client is connected.",
    columns: [
      { name: "driver", show: ([first]) => driverOf(first) },
      { name: "role", show: ([first]) => element("div", "wraps", roleOf(first)) },
      { name: "nodes", show: nodesOf },
      { name: "connections", value: (group) => group.length, show: (group) => number(group.length) },
      {
        name: "requests",
        value: requests,
        show: (group) => measured(number(requests(group)), requests(group), requests(clients)),
      },
    ],
  });
  listing("clients", {
    rows: clients,
    textOf: (client) => [...identity(client), client.address, client.keyspace],
    order: "requests",
    empty: "No client is connected.",
    columns: [
      { name: "address", show: (client) => client.address },
      { name: "node", show: (client) => String(client.node) },
      { name: "role", show: (client) => element("div", "wraps", roleOf(client)) },
      { name: "driver", show: driverOf },
      { name: "protocol", show: (client) => (client.protocol === null ? "" : `v${client.protocol}`) },
      { name: "TLS", show: (client) => (client.tls ? "yes" : "no") },
      { name: "keyspace", show: (client) => client.keyspace ?? "" },
      { name: "requests", value: (client) => client.requests, show: (client) => number(client.requests) },
    ],
    notes: omissions(reports, "connections with fewer requests"),
  });
}

/** @type {(table: {keyspace: string, table: string}) => string} */
const nameOf = ({ keyspace, table }) => `${keyspace}.${table}`;

/** @type {(reports: Reports<List<Table>>) => void} */
export function drawTables(reports) {
  const tables = itemsOf(reports);
  const bytes = (/** @type {Table[]} */ copies) => sum(copies, (copy) => copy.bytes);
  const total = bytes(tables);
  const partitions = (/** @type {Table[]} */ copies) => sum(copies, (copy) => copy.partitions ?? 0);
  /** @type {(name: string, hint: string, of: (copy: Table) => number) => import("./types.js").Column<Table[]>} */
  const sized = (name, hint, of) => ({
    name,
    hint,
    value: (copies) => sum(copies, of),
    show: (copies) => (sum(copies, of) > 0 ? size(sum(copies, of)) : element("span", "zero", "–")),
  });
  listing("tables", {
    rows: grouped(tables, (table) => [nameOf(table)]),
    textOf: ([first]) => [nameOf(first)],
    order: "size",
    empty: "There are no tables.",
    columns: [
      { name: "table", show: ([first]) => element("div", "wraps", nameOf(first)) },
      { name: "kind", show: ([first]) => first.kind },
      {
        name: "size by node",
        show: (copies) =>
          element(
            "div",
            "legend",
            ...copies.map((copy) => element("span", "", `node ${copy.node}: ${size(copy.bytes)}`)),
          ),
      },
      {
        name: "size",
        hint: "Keys and values before compression",
        value: bytes,
        show: (copies) => measured(size(bytes(copies)), bytes(copies), total),
      },
      sized("indexes", "Secondary indexes before compression", (copy) => copy.index_bytes),
      sized(
        "on disk",
        "An estimate: the share of the files that the table and its indexes make up",
        (copy) => copy.disk_bytes,
      ),
      {
        name: "partition copies",
        value: partitions,
        show: (copies) =>
          copies.some((copy) => copy.partitions === null)
            ? element("span", "faint", "being counted")
            : number(partitions(copies)),
      },
    ],
    notes: omissions(reports, "smaller tables"),
  });

  const copies = tables.flatMap(({ largest, keyspace, table, node }) =>
    largest.map((partition) => ({ ...partition, keyspace, table, node })),
  );
  copies.sort((one, other) => other.bytes - one.bytes);
  const oldest = tables.reduce((most, table) => Math.max(most, table.survey_age_us ?? 0), 0);
  listing("partitions", {
    rows: grouped(copies, (copy) => [nameOf(copy), copy.token, copy.key]),
    textOf: ([first]) => [nameOf(first), first.key],
    order: "size",
    empty: "No partition has been found in the checkpointed rows.",
    columns: [
      { name: "table", show: ([first]) => element("div", "wraps", nameOf(first)) },
      {
        name: "partition",
        show: ([{ key, token }]) =>
          key === null ? detailed("a key of over 1 KiB", `token ${token}`) : element("code", "", key),
      },
      { name: "nodes", show: (group) => nodesOf([...group].sort((one, other) => one.node - other.node)) },
      {
        name: "entries",
        hint: "Rows, including deleted ones that have not been purged",
        value: ([first]) => first.entries,
        show: ([first]) => number(first.entries),
      },
      {
        name: "size",
        value: ([first]) => first.bytes,
        show: ([first]) => measured(size(first.bytes), first.bytes, copies[0].bytes),
      },
    ],
    notes: oldest >= 10e6 ? [`The oldest of these figures is ${duration(oldest)} old.`] : [],
  });
}
