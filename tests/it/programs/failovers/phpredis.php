<?php
// phpredis: a write, then a transaction with a script.

require __DIR__ . '/common.php';

// phpredis may connect again between a command and its reply, with any server, and then waits for this time. The default is 60 s.
ini_set('default_socket_timeout', '10');

// phpredis leaves it to the application to go through the Sentinels.
function find_master(): array
{
    foreach (ADDRESSES as $address) {
        [$host, $port] = explode(':', $address);
        try {
            if ($master = (new RedisSentinel($host, (int) $port, 1))->getMasterAddrByName('mymaster')) {
                return $master;
            }
        } catch (RedisException $error) {
            report('error', 'Sentinel: ' . $error->getMessage());
        }
    }
    throw new RedisException('no Sentinel names a master');
}

function connect(): Redis|RedisCluster
{
    if (WAY === 'cluster') {
        return new RedisCluster(null, ADDRESSES);
    }
    [$host, $port] = WAY === 'sentinel' ? find_master() : explode(':', ADDRESSES[0]);
    $client = new Redis();
    if (!$client->connect($host, (int) $port) || !$client->select(DATABASE)) {
        throw new RedisException('no connection');
    }
    return $client;
}

// phpredis returns false for some errors, and throws others.
function checked(Redis|RedisCluster $client, mixed $reply): mixed
{
    $has_failed = $reply === false || (is_array($reply) && in_array(false, $reply, true));
    return $has_failed ? throw new RedisException($client->getLastError() ?? 'no reply') : $reply;
}

produce(connect(...), function (Redis|RedisCluster $client, int $number) {
    checked($client, $client->rPush(list_key('plain'), $number));
    checked($client, $client->multi());
    checked($client, $client->rPush(list_key('first'), $number));
    checked($client, $client->eval(PUSH, [list_key('second'), $number], 1));
    checked($client, $client->exec());
});
