# Counts visits with Redis.pm, and follows a failover. See docs/operations/failover-clients.md.

use Redis;
use Time::HiRes 'sleep';
$| = 1;

my @members = map { "127.0.0.1:$_" } 7001, 7002, 7003;
my $primary;

while (1) {
    eval {
        $primary //= Redis->new(
            sentinels => [@members],
            service   => 'mymaster',
            cnx_timeout => 1, read_timeout => 1,    # frozen host
        );
        print join(' ', 'ok', $primary->get('visits'), $primary->incr('visits')), "\n";
    } or do {
        print "failed $@";
        undef $primary;
        push @members, shift @members;
    };
    sleep 0.25;
}
