"""redis-py counts while slots move, until its input ends. It expects each increment once, and no error."""
import select
import sys

import redis

KEYS = [f"python{number}" for number in range(100)]

client = redis.RedisCluster(host="127.0.0.1", port=int(sys.argv[1]))
assert all(client.set(key, 0) for key in KEYS)
count = 0
while count == 0 or not select.select([sys.stdin], [], [], 0)[0]:
    assert [client.incr(key) for key in KEYS] == [count + 1] * len(KEYS)
    pipeline = client.pipeline()
    for key in KEYS:
        pipeline.incr(key)
    count += 2
    assert pipeline.execute() == [count] * len(KEYS)
print(count * len(KEYS), "increments")
