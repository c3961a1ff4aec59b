"""redis-py, valkey-py and GLIDE as cluster clients of a cluster with shards."""
import asyncio
import sys

import glide
import redis
import valkey

NODE = {"host": "127.0.0.1", "port": int(sys.argv[1])}
KEYS = [f"key{number}" for number in range(50)]

for kind in (redis.RedisCluster, valkey.ValkeyCluster):
    for options in ({"protocol": 2}, {"protocol": 3}):
        print(kind, options)
        client = kind(**NODE, **options)
        assert client.ping() and client.info() and len(client.get_primaries()) > 1
        assert all(client.set(key, 1) for key in KEYS)
        pipeline = client.pipeline()
        for key in KEYS:
            pipeline.incr(key)
        assert pipeline.execute() == [2] * len(KEYS)
        assert client.mget_nonatomic(KEYS) == [b"2"] * len(KEYS)
        assert client.mset({"{u}a": 1, "{u}b": 2}) and client.mget("{u}a", "{u}b") == [b"1", b"2"]
        if kind is redis.RedisCluster:
            assert client.pipeline(transaction=True).incr("{u}a").get("{u}b").execute() == [2, b"2"]
            assert len(client.cluster_shards()) == len(client.cluster_nodes())
        before = client.dbsize(target_nodes=kind.PRIMARIES)
        assert client.delete(*KEYS) == len(KEYS) == before - client.dbsize(target_nodes=kind.PRIMARIES)
        client.close()


async def check_asynchronous():
    configuration = glide.GlideClusterClientConfiguration([glide.NodeAddress(**NODE)], request_timeout=10_000)
    for client in (redis.asyncio.RedisCluster(**NODE), await glide.GlideClusterClient.create(configuration)):
        print(client)
        for key in KEYS:
            assert await client.set(key, "1") and await client.incr(key) == 2
        await getattr(client, "aclose", client.close)()


asyncio.run(check_asynchronous())
