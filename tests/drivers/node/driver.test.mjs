// Tests the Node driver with its default settings. Started by run.py; the tests run in file order.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import cassandra from "cassandra-driver";

const MOVE = `
  BEGIN TRANSACTION
    LET source = (SELECT units FROM shop.stock WHERE id = ?);
    SELECT source.units;
    UPDATE shop.stock SET units -= ? WHERE id = ?;
    UPDATE shop.stock SET units += ? WHERE id = ?;
  COMMIT TRANSACTION`;

const client = new cassandra.Client({
  contactPoints: [String(process.env.ACCORDD_HOST)],
  protocolOptions: { port: Number(process.env.ACCORDD_PORT) },
  localDataCenter: "datacenter1",
});

/** @type {string[]} */
const warnings = [];
client.on("log", (level, _source, message) => {
  if (level === "warning" || level === "error") warnings.push(message);
});

/**
 * Prepares and executes a statement, and returns its first row.
 * @param {string} statement
 * @param {unknown[]} values
 * @param {cassandra.QueryOptions} options
 */
async function one(statement, values = [], options = {}) {
  return (await client.execute(statement, values, { prepare: true, ...options })).first();
}

/** @param {number[]} items */
function units(...items) {
  return Promise.all(items.map(async (id) => (await one("SELECT units FROM shop.stock WHERE id = ?", [id])).units));
}

/**
 * Moves one unit, retrying under one request id, and returns the units that the transaction read.
 * @param {number} number
 * @returns {Promise<number>}
 */
async function moveOnce(number) {
  const customPayload = { "accord.request_id": Buffer.alloc(16, number) };
  for (let attempt = 1; ; attempt++) {
    try {
      return (await one(MOVE, [3, 1, 3, 1, 4], { customPayload }))["source.units"];
    } catch (error) {
      if (attempt === 20) throw error;
    }
  }
}

describe("Node driver", () => {
  before(() => client.connect());
  after(() => client.shutdown());

  test("connects without warnings", () => {
    assert.deepEqual(warnings, []);
    assert.equal(client.getState().getConnectedHosts().length, 3);
  });

  test("schema metadata", async () => {
    const table = await client.metadata.getTable("shop", "accounts");
    const key = [...table.partitionKeys, ...table.clusteringKeys].map((column) => column.name);
    assert.deepEqual(key, ["id", "kind"]);
    const customers = await client.metadata.getTable("shop", "customers");
    assert.equal(customers.columnsByName.home.type.code, cassandra.types.dataTypes.udt);
    await client.execute("CREATE TYPE shop.phone (digits text)");
    assert.equal((await client.metadata.getUdt("shop", "phone")).fields[0].name, "digits");
  });

  test("token metadata", () => {
    const replicas = Array.from({ length: 30 }, (_, key) => client.getReplicas("shop", Buffer.from([0, 0, 0, key])));
    assert.deepEqual(new Set(replicas.map((hosts) => new Set(hosts).size)), new Set([3]));
    assert.equal(new Set(replicas.map((hosts) => hosts[0])).size, 3);
  });

  test("prepared transaction", async () => {
    assert.equal((await one(MOVE, [1, 7, 1, 7, 2]))["source.units"], 1000);
    assert.deepEqual(await units(1, 2), [993, 1007]);
  });

  test("user types", async () => {
    const values = [{ street: "Elm", number: 5 }, [{ street: "Oak", number: null }]];
    await one("INSERT INTO shop.customers (id, home, previous) VALUES (1, ?, ?)", values);
    assert.deepEqual((await one("SELECT home, previous FROM shop.customers WHERE id = 1")).values(), values);
  });

  test("schema change under a prepared statement", async () => {
    const select = "SELECT * FROM shop.notes WHERE id = 1";
    for (const host of client.hosts.values()) {
      assert.equal((await one(select, [], { host })).note, "old column");
    }
    await client.execute("ALTER TABLE shop.notes ADD added text");
    await client.execute("UPDATE shop.notes SET added = 'new column' WHERE id = 1");
    for (const host of client.hosts.values()) {
      assert.deepEqual({ ...(await one(select, [], { host })) }, { id: 1, added: "new column", note: "old column" });
    }
  });

  test("transactions apply once when a node is killed", async () => {
    /** @type {Set<number>} */
    const seen = new Set();
    let next = 0;
    const worker = async () => {
      while (next < 200) {
        if (next === 50) process.kill(Number(process.env.ACCORDD_PID), "SIGKILL");
        seen.add(await moveOnce(next++));
      }
    };
    await Promise.all(Array.from({ length: 8 }, worker));
    assert.equal(seen.size, 200);
    assert.deepEqual(await units(3, 4), [800, 1200]);
  });
});
