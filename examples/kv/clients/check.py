"""redis-py, valkey-py and GLIDE, as plain and as cluster clients, with RESP2 and RESP3."""
import asyncio
import sys

import glide
import redis
import valkey

NODE = {"host": "127.0.0.1", "port": int(sys.argv[1])}

for kind in (redis.Redis, redis.RedisCluster, valkey.Valkey, valkey.ValkeyCluster):
    for options in ({}, {"protocol": 2}, {"protocol": 3, "client_name": "check"}):
        print(kind, options)
        client = kind(**NODE, **options)
        assert client.ping() and client.info()
        assert client.set("n", b"\0\r\n\xff") and client.get("n") == b"\0\r\n\xff"
        assert client.delete("n") == 1 and client.get("n") is None
        assert client.pipeline().set("n", 1).incr("n").get("n").execute() == [True, 2, b"2"]
        if kind is redis.RedisCluster:
            assert len(client.cluster_nodes()) == 3 and len(client.cluster_shards()) == 1
        client.close()


async def check_asynchronous():
    nodes = [glide.NodeAddress(**NODE)]
    for client in (
        redis.asyncio.Redis(**NODE),
        redis.asyncio.RedisCluster(**NODE),
        await glide.GlideClient.create(glide.GlideClientConfiguration(nodes, request_timeout=10_000)),
        await glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(nodes, request_timeout=10_000)),
    ):
        print(client)
        assert await client.set("n", "1") and await client.incr("n") == 2 and await client.get("n") == b"2"
        await getattr(client, "aclose", client.close)()


asyncio.run(check_asynchronous())
