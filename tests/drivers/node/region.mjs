// Prints the data centre that serves a client of the given one. Started by test_outcomes.py.
import cassandra from "cassandra-driver";

const [host, port, localDataCenter, password] = process.argv.slice(2);
const client = new cassandra.Client({
  contactPoints: [host],
  protocolOptions: { port: Number(port) },
  localDataCenter,
  credentials: { username: "admin", password },
  socketOptions: { connectTimeout: 180_000, readTimeout: 180_000 },
});
const result = await client.execute("SELECT data_center FROM system.local");
console.log(result.first().data_center);
await client.shutdown();
