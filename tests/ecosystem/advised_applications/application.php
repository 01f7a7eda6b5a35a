<?php
// Caches pages with Laravel's cache, with or without tags. See compare.py for the protocol.
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';

$redis = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => $argv[2]]]);
$cache = new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis));
$recomputed = 0;
while ($line = fgets(STDIN)) {
    foreach (explode(' ', trim($line)) as $page) {
        $store = $argv[1] === 'laravel-tags' ? $cache->tags('shop:' . $page % 50) : $cache;
        $store->remember("page:$page", 3600, function () use ($page, &$recomputed) {
            $recomputed++;
            return random_bytes(400 + $page * 7919 % 1200);
        });
    }
    echo "$recomputed\n";
}
