// ioredis counts while slots move, until its input ends. It expects each increment once, and no error.
const { deepEqual } = require("node:assert/strict");
const { Cluster } = require("ioredis");

const client = new Cluster([`redis://127.0.0.1:${process.argv[2]}`]);
const keys = Array.from({ length: 100 }, (_, number) => `node${number}`);
const each = (call) => Promise.all(keys.map(call));

(async () => {
  process.stdin.resume();
  await each((key) => client.set(key, 0));
  let count = 0;
  do {
    count += 1;
    deepEqual(await each((key) => client.incr(key)), keys.map(() => count));
  } while (!process.stdin.readableEnded);
  console.log(count * keys.length, "increments");
  client.disconnect();
})();
