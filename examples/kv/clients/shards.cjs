// node-redis and ioredis as cluster clients of a cluster with shards.
const { deepEqual } = require("node:assert/strict");
const IoRedis = require("ioredis");
const { createCluster } = require("redis");

const url = `redis://127.0.0.1:${process.argv[2]}`;
const keys = Array.from({ length: 50 }, (_, number) => `key${number}`);

async function check(client, transactionReply) {
  const each = (call) => Promise.all(keys.map(call));
  await each((key) => client.set(key, "1"));
  deepEqual(await each((key) => client.incr(key)), keys.map(() => 2));
  await client.set("{u}a", "1");
  await client.set("{u}b", "b");
  deepEqual(await client.multi().incr("{u}a").get("{u}b").exec(), transactionReply);
  await client.quit();
}

(async () => {
  for (const options of [{}, { RESP: 3, useReplicas: true }]) {
    await check(await createCluster({ rootNodes: [{ url }], ...options }).connect(), [2, "b"]);
  }
  for (const options of [{}, { scaleReads: "all", enableAutoPipelining: true }]) {
    await check(new IoRedis.Cluster([url], options), [[null, 2], [null, "b"]]);
  }
})();
