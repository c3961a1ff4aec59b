// node-redis and ioredis, as plain and as cluster clients.
const { deepEqual } = require("node:assert/strict");
const IoRedis = require("ioredis");
const { createClient, createCluster } = require("redis");

const url = `redis://127.0.0.1:${process.argv[2]}`;

async function check(client, transactionReply) {
  const pipeline = [client.set("n", "1"), client.incr("n"), client.del("n")];
  deepEqual(await Promise.all(pipeline), ["OK", 2, 1]);
  deepEqual(await client.get("n"), null);
  deepEqual(await client.multi().incr("n").get("n").exec(), transactionReply);
  deepEqual(await client.get("n"), "1");
  await client.quit();
}

(async () => {
  for (const options of [{}, { RESP: 2 }, { RESP: 3, useReplicas: true }]) {
    await check(await createClient({ url, ...options }).connect(), [1, "1"]);
    await check(await createCluster({ rootNodes: [{ url }], ...options }).connect(), [1, "1"]);
  }
  await check(new IoRedis(url), [[null, 1], [null, "1"]]);
  await check(new IoRedis.Cluster([url], { scaleReads: "all" }), [[null, 1], [null, "1"]]);
})();
