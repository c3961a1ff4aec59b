<?php
// phpredis, as a plain and as a cluster client.
$plain = new Redis();
$plain->connect("127.0.0.1", (int) $argv[1]);
foreach ([$plain, new RedisCluster(null, ["127.0.0.1:$argv[1]"])] as $client) {
    $found = [$client->set("n", "1"), $client->multi()->incr("n")->get("n")->exec(), $client->get("n")];
    $found === [true, [2, "2"], "2"] or throw new Exception(json_encode($found));
}
