# Counts visits with redis-rb, and follows a failover. See docs/operations/failover-clients.md.

require "connection_pool"
require "redis"

members = [7001, 7002, 7003].map { |port| { host: "127.0.0.1", port: port } }
pool = ConnectionPool.new(size: 3) { Redis.new(name: "mymaster", sentinels: members) }
$stdout.sync = true

threads = Array.new(3) do |worker|
  Thread.new do
    loop do
      begin
        pool.with { |primary| print "#{worker} ok #{primary.get("visits")} #{primary.incr("visits")}\n" }
      rescue Redis::BaseError => error
        print "#{worker} failed #{error.message}\n"
      end
      sleep 0.25
    end
  end
end
threads.each(&:join)
