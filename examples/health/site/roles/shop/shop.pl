#!/usr/bin/perl
use IO::Socket::INET;
sleep 3;
my $server = IO::Socket::INET->new(LocalPort => 8080, Listen => 64, ReuseAddr => 1) or die $@;
while (my $client = $server->accept) {
    while (<$client>) { last if /^\r?$/ }
    if (-e "/run/no-database") {
        print $client "HTTP/1.0 503 Unavailable\r\n\r\nno database\n";
    } else {
        print $client "HTTP/1.0 200 OK\r\n\r\n{{ me.host }}, release {{ release }}\n";
    }
}
