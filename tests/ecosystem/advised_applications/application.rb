# Caches pages with the cache store of Rails. See compare.py for the protocol.
require "logger"
require "active_support"
require "active_support/cache"

cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: "redis://127.0.0.1:#{ARGV[1]}")
recomputed = 0
$stdout.sync = true
$stdin.each_line do |line|
  line.split.map(&:to_i).each do |page|
    cache.fetch("page:#{page}") do
      recomputed += 1
      Random.bytes(400 + page * 7919 % 1200)
    end
  end
  puts recomputed
end
