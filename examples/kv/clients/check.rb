# redis-rb. Since version 5, its cluster client is another package.
require "redis"

url = "redis://127.0.0.1:#{ARGV[0]}"
clients = [Redis.new(url: url)]
clients << Redis.new(cluster: [url]) if Redis::VERSION.to_i < 5
clients.product(%i[pipelined multi]) do |client, mode|
  client.set("n", 1)
  found = client.public_send(mode) { |batch| [batch.incr("n"), batch.get("n")] }
  raise found.inspect unless found == [2, "2"]
end
