<?php
// Predis: a read, which goes to a replica if the Sentinels list one, then a write, then a script with two writes.

require __DIR__ . '/common.php';
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

function connect(): Predis\Client
{
    $nodes = array_map(fn ($address) => "tcp://$address", ADDRESSES);
    return match (WAY) {
        'sentinel' => new Predis\Client($nodes, ['replication' => 'sentinel', 'service' => 'mymaster']),
        'cluster' => new Predis\Client($nodes, ['cluster' => 'redis']),
        default => new Predis\Client($nodes[0], ['parameters' => ['database' => DATABASE]]),
    };
}

produce(connect(...), function (Predis\Client $client, int $number) {
    $client->llen(list_key('plain'));
    $client->rpush(list_key('plain'), $number);
    // Predis has no transactions over Sentinels or a cluster.
    $client->eval("redis.call('rpush', KEYS[2], ARGV[1]) " . PUSH, 2, list_key('first'), list_key('second'), $number);
});
