// Logs in with the Node driver. Started by logins.py.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import cassandra from "cassandra-driver";

/** @param {string} password */
function newClient(password) {
  const ca = process.env.APP_CA;
  return new cassandra.Client({
    contactPoints: [String(process.env.ACCORDD_HOST)],
    protocolOptions: { port: Number(process.env.ACCORDD_PORT) },
    localDataCenter: "datacenter1",
    credentials: { username: "app", password },
    sslOptions: ca ? { ca: readFileSync(ca), rejectUnauthorized: true } : undefined,
  });
}

test("every node applies the permissions of the role", async (context) => {
  const client = newClient(String(process.env.APP_PASSWORD));
  context.after(() => client.shutdown());
  await client.connect();
  assert.equal(client.hosts.length, 3);
  for (const host of client.hosts.values()) {
    const options = { prepare: true, host };
    const write = client.execute("DELETE FROM shop.stock WHERE id = ?", [1], options);
    await assert.rejects(write, { code: cassandra.types.responseErrorCodes.unauthorized });
    const read = await client.execute("SELECT units FROM shop.stock WHERE id = ?", [1], options);
    assert.equal(read.first().units, 1000);
  }
});

test("a wrong password is refused", async (context) => {
  const client = newClient("wrong");
  context.after(() => client.shutdown());
  await assert.rejects(client.connect(), /AuthenticationError/);
});
