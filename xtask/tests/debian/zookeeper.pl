# A client of ZooKeeper that needs no JVM.
#
#   write HOST...  creates nodes until it is stopped, and prints how each write has ended
#   list HOST      prints the nodes
#   watch HOST     prints a line whenever the member's port opens or closes
use strict;
use IO::Socket::INET;

# A write fails if no member confirms it for this many seconds. That is enough for an election.
my $PATIENCE = 10;
my ($CREATE, $GET_CHILDREN, $SEQUENTIAL, $ALL_RIGHTS) = (1, 8, 2, 31);

my ($verb, @hosts) = @ARGV;
my @addresses = map { inet_ntoa(scalar gethostbyname $_) } @hosts;
$| = 1;
$SIG{PIPE} = 'IGNORE';
$SIG{ALRM} = sub { die "no answer\n" };

sub pause { select undef, undef, undef, 0.2 }
sub dial { IO::Socket::INET->new(PeerAddr => "$_[0]:2181", Timeout => 1) }

sub ask {
    my ($socket, $request) = @_;
    print $socket pack 'N/a', $request;
    read($socket, my $length, 4) == 4 or die "closed\n";
    read $socket, my $answer, unpack 'N', $length;
    return $answer;
}

sub open_session {
    my $socket = dial($_[0]) or die "refused\n";
    ask($socket, pack 'N Q> N Q> N/a', 0, 0, 30_000, 0, "\0" x 16);
    return $socket;
}

sub call {
    my ($socket, $operation, $body) = @_;
    my ($error, $result) = unpack 'x12 N a*', ask($socket, pack('N N', 1, $operation) . $body);
    die "error $error\n" if $error;
    return $result;
}

if ($verb eq 'list') {
    my $children = call(open_session(@addresses), $GET_CHILDREN, pack 'N/a C', '/', 0);
    print "/$_\n" for unpack 'N/(N/a)', $children;
    exit;
}

my $last = 'up';
while ($verb eq 'watch') {
    my $state = dial(@addresses) ? 'up' : 'down';
    print "@hosts $state\n" if $state ne $last;
    $last = $state;
    pause;
}

my $node = pack 'N/a N/a N N N/a N/a N', '/w', '', 1, $ALL_RIGHTS, 'world', 'anyone', $SEQUENTIAL;
my $session;
while (1) {
    my ($start, $path) = time;
    until ($path or time - $start >= $PATIENCE) {
        pause;
        alarm 2;
        $path = eval {
            $session ||= open_session($addresses[0]);
            unpack 'N/a', call($session, $CREATE, $node);
        };
        alarm 0;
        next if $path;
        undef $session;
        push @addresses, shift @addresses;
    }
    print $path || 'failed', ' ', time - $start, "\n";
}
