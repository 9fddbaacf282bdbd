<?php
// What the PHP programs share: their settings and their reports. tests/it/failovers/programs.rs describes both.

const PUSH = "return redis.call('rpush', KEYS[1], ARGV[1])";
define('WAY', getenv('WAY'));
define('DATABASE', (int) getenv('DATABASE'));
define('ADDRESSES', explode(',', getenv('ADDRESSES')));

function list_key(string $list): string
{
    return '{' . getenv('NAME') . "}:$list";
}

function report(string $kind, string $what): void
{
    printf("@ %d %s %s\n", microtime(true) * 1000, $kind, preg_replace('/\s+/', ' ', $what));
}

// Writes one number after the other, for ever. After an error it makes a new client, as the next request of a web server would.
function produce(callable $connect, callable $write): never
{
    for ($number = 1; ; $number++) {
        try {
            $write($client ??= $connect(), $number);
            report('done', $number);
            report('acked', $number);
        } catch (Exception $error) {
            report('error', $error::class . ': ' . $error->getMessage());
            $client = null;
        }
        usleep(1000 * (int) getenv('PAUSE_MS'));
    }
}
