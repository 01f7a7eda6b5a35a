<?php
// Counts visits with phpredis, and follows a failover. See docs/operations/failover-clients.md.
// Each pass of the loop stands for one web request.

ini_set('default_socket_timeout', 1); // frozen host

function connect(): Redis {
    foreach ([7001, 7002, 7003] as $port) {
        try {
            $address = (new RedisSentinel('127.0.0.1', $port))->getMasterAddrByName('mymaster');
        } catch (RedisException $error) {
            continue;
        }
        if ($address) {
            $client = new Redis();
            $client->pconnect($address[0], (int) $address[1]);
            return $client;
        }
    }
    throw new RedisException('No member knows a primary');
}

while (true) {
    try {
        $primary = connect();
        echo "ok {$primary->get('visits')} {$primary->incr('visits')}\n";
    } catch (RedisException $error) {
        echo "failed {$error->getMessage()}\n";
    }
    usleep(250000);
}
