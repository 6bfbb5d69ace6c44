// Started by run.py while the disk of one node hangs.
import assert from "node:assert/strict";
import { test } from "node:test";
import cassandra from "cassandra-driver";

const WRITE = "UPDATE shop.stock SET units = 1 WHERE id = 100";

// The driver uses the three nodes in turn, so two of six statements go to the sick one first.
test("only an idempotent statement goes to the next node", async (context) => {
  const client = new cassandra.Client({
    contactPoints: [String(process.env.ACCORDD_HOST)],
    protocolOptions: { port: Number(process.env.ACCORDD_PORT) },
    localDataCenter: "datacenter1",
  });
  context.after(() => client.shutdown());
  const sick = `${process.env.ACCORDD_SICK_HOST}:${process.env.ACCORDD_PORT}`;
  const { isBootstrapping } = cassandra.types.responseErrorCodes;
  /** @type {unknown[]} */
  const refusals = [];
  for (let count = 0; count < 6; count++) {
    await client.execute(WRITE).catch((error) => refusals.push([error.coordinator, error.code]));
  }
  assert.deepEqual(refusals, Array(2).fill([sick, isBootstrapping]));
  let retries = 0;
  for (let count = 0; count < 6; count++) {
    const { info } = await client.execute(WRITE, [], { isIdempotent: true });
    if (sick in info.triedHosts) retries++;
  }
  assert.equal(retries, 2);
});
