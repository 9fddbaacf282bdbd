# Perl's Redis: a write, then a transaction. tests/it/failovers/programs.rs describes the settings and the reports.

use v5.36;
use Redis;
use Time::HiRes qw(sleep time);

STDOUT->autoflush;
$SIG{PIPE} = 'IGNORE';

sub report ($kind, $what) {
    printf "@ %d %s %s\n", time * 1000, $kind, join ' ', split ' ', $what;
}

my @addresses = split /,/, $ENV{ADDRESSES};
my $client;
for (my $number = 1; ; $number++) {
    eval {
        $client //= Redis->new(
            $ENV{WAY} eq 'sentinel' ? (sentinels => [@addresses], service => 'mymaster') : (server => $addresses[0]),
            on_connect => sub ($connection) { $connection->select($ENV{DATABASE}) },
        );
        $client->rpush("{$ENV{NAME}}:plain", $number);
        $client->multi;
        $client->rpush("{$ENV{NAME}}:$_", $number) for qw(first second);
        $client->exec;
        report($_, $number) for qw(done acked);
        1;
    } or do {
        report('error', $@);
        undef $client;    # By default it does not connect again.
    };
    sleep $ENV{PAUSE_MS} / 1000;
}
