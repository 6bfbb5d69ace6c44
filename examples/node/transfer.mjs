// Transfers money between two accounts exactly once. Usage: node transfer.mjs [HOST:PORT]
//
// After a timeout or a broken connection, the transaction may already have committed. Retrying is
// safe here because every attempt carries the same request id: accordd applies the first attempt
// and returns its result to the others.
import { setTimeout as sleep } from "node:timers/promises";
import cassandra from "cassandra-driver";

const { Client, errors, types } = cassandra;

const TRANSFER = `
  BEGIN TRANSACTION
    LET payer = (SELECT balance FROM example.accounts WHERE id = ?);
    LET payee = (SELECT balance FROM example.accounts WHERE id = ?);
    IF payer.balance >= ? AND payee.balance IS NOT NULL THEN
      UPDATE example.accounts SET balance -= ? WHERE id = ?;
      UPDATE example.accounts SET balance += ? WHERE id = ?;
    END IF
  COMMIT TRANSACTION`;
// All attempts must end within 10 minutes, after which the request id expires.
const ATTEMPTS = 5;

const client = new Client({
  contactPoints: [process.argv[2] ?? "127.0.0.1:9042"],
  localDataCenter: "datacenter1",
  socketOptions: { readTimeout: 15_000 },
});

/**
 * @param {string} statement
 * @param {unknown[]} values
 * @param {cassandra.types.Uuid} requestId
 */
async function executeOnce(statement, values, requestId) {
  const customPayload = { "accord.request_id": requestId.getBuffer() };
  for (let attempt = 1; ; attempt++) {
    try {
      return await client.execute(statement, values, { prepare: true, isIdempotent: true, customPayload });
    } catch (error) {
      // Error codes from syntaxError up mean that the statement itself is wrong.
      const permanent = error instanceof errors.ResponseError && error.code >= types.responseErrorCodes.syntaxError;
      if (permanent || attempt === ATTEMPTS) throw error;
      await sleep(attempt * 1000);
    }
  }
}

try {
  // IF NOT EXISTS makes the setup statements safe to resend.
  await client.execute(
    "CREATE KEYSPACE IF NOT EXISTS example WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
  );
  await client.execute("CREATE TABLE IF NOT EXISTS example.accounts (id uuid PRIMARY KEY, balance bigint)");
  const [payer, payee, amount] = [types.Uuid.random(), types.Uuid.random(), 10];
  for (const account of [payer, payee]) {
    await client.execute("INSERT INTO example.accounts (id, balance) VALUES (?, 100) IF NOT EXISTS", [account]);
  }

  const values = [payer, payee, amount, amount, payer, amount, payee];
  const requestId = types.Uuid.random();
  await executeOnce(TRANSFER, values, requestId);
  await executeOnce(TRANSFER, values, requestId); // A duplicate changes nothing.

  for (const account of [payer, payee]) {
    const result = await client.execute("SELECT balance FROM example.accounts WHERE id = ?", [account]);
    console.log(`balance: ${result.first().balance}`);
  }
} finally {
  await client.shutdown();
}
