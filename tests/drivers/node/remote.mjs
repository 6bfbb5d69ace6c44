// Sends the requests of remote.py with the Node.js driver.
import { createInterface } from "node:readline";
import cassandra from "cassandra-driver";

const [host, port, delayMs] = process.argv.slice(2);
const { ConstantSpeculativeExecutionPolicy } = cassandra.policies.speculativeExecution;
const client = new cassandra.Client({
  contactPoints: [host],
  protocolOptions: { port: Number(port) },
  localDataCenter: "datacenter1",
  keyspace: "k",
  socketOptions: { connectTimeout: 180_000, readTimeout: 180_000 },
  policies: { speculativeExecution: new ConstantSpeculativeExecutionPolicy(Number(delayMs), 2) },
});
await client.connect();
for await (const line of createInterface({ input: process.stdin })) {
  const [number, timeoutMs, idempotent, text, ...values] = line.split("\t");
  const options = { prepare: values.length > 0, isIdempotent: idempotent === "true", readTimeout: Number(timeoutMs) };
  client.execute(text, values.map(Number), options).then(
    () => console.log(`${number}\t`),
    (error) => console.log(`${number}\t${JSON.stringify(String(error))}`),
  );
}
await client.shutdown();
