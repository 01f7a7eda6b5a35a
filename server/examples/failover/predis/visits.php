<?php
// Counts visits with Predis, and follows a failover. See docs/operations/failover-clients.md.
// Each pass of the loop stands for one web request.

require 'vendor/autoload.php';

function connect(): Predis\Client {
    foreach ([7001, 7002, 7003] as $port) {
        $member = ['host' => '127.0.0.1', 'port' => $port];
        $member['read_write_timeout'] = 0.5; // frozen host
        $client = new Predis\Client([$member], [
            'replication' => 'sentinel',
            'service' => 'mymaster',
            'parameters' => ['read_write_timeout' => 1], // frozen host
        ]);
        try {
            $client->connect();
            return $client;
        } catch (Predis\PredisException $error) {
            continue;
        }
    }
    throw $error;
}

while (true) {
    try {
        $primary = connect();
        echo "ok {$primary->get('visits')} {$primary->incr('visits')}\n";
    } catch (Predis\PredisException $error) {
        echo "failed {$error->getMessage()}\n";
    }
    usleep(250000);
}
