# Passes each request on to the test, along with the state of its node. That is null if the node does not answer.
use IO::Select; use IO::Socket::INET; use IO::Socket::UNIX; use JSON::PP;
$| = 1;
$store = IO::Socket::UNIX->new('../store.sock') or die $!;
print $store $line = <STDIN>;
print scalar <$store>;
$hello = decode_json($line);

# Only a store that waits for a paused node has to give up early.
$timeout = 'DEFECT' eq 'NeedsEveryNode' ? 1 : 30;
sub ask {
    my $link = IO::Socket::INET->new(PeerAddr => "$_[0]{addr}:7000", Timeout => $timeout) or return 'null';
    IO::Select->new($link)->can_read($timeout) && <$link> || 'null';
}

while ($request = <STDIN>) {
    chomp $request;
    $is_blocked = 'DEFECT' eq 'NeedsEveryNode' && grep { ask($_) eq 'null' } @{$hello->{nodes}};
    $state = $is_blocked ? 'null' : ask($hello->{node});
    print $store "[$request,$state]\n";
    print scalar <$store>;
}
