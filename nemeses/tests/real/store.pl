# The test store. It appends to a data file, exchanges heartbeats with the peers in @ARGV over TCP,
# and refuses to start on damaged data. It syncs only while /run/sync exists. A start that finds
# /run/doomed gives up shortly after the last fault of the links.
use IO::File;
use IO::Socket::INET;
$0 = "store";
$SIG{PIPE} = "IGNORE";
if (unlink "/run/doomed") { sleep 1 while -e "/run/deposed/links"; sleep 2; die "no peers\n" }
open my $old, "<", "beats";
$_ eq "beat\n" or die "damaged data\n" while <$old>;
close $old;
my $vrrp;
socket $vrrp, AF_INET, SOCK_RAW, 112 or die if -e "/run/vrrp";
sub beat { if (open my $file, ">>", "beats") { syswrite $file, "beat\n"; $file->sync if -e "/run/sync" } }
# A store that is ready has data.
beat();
my $listener = IO::Socket::INET->new(LocalPort => 7000, Listen => 99, ReuseAddr => 1, Blocking => 0) or die;
my (%outgoing, @incoming);
for (my $round = 0; ; $round++) {
    beat();
    while (my $peer = $listener->accept) { $peer->blocking(0); push @incoming, $peer }
    @incoming = grep { (sysread($_, my $buffer, 4096) // 1) > 0 } @incoming;
    # Reconnecting avoids long TCP backoffs after a partition.
    %outgoing = () if $round % 20 == 0;
    for (@ARGV) {
        $outgoing{$_} ||= IO::Socket::INET->new(PeerAddr => "$_:7000", Blocking => 0) or next;
        syswrite($outgoing{$_}, "x") or $!{EAGAIN} or delete $outgoing{$_};
    }
    if ($vrrp) { send $vrrp, "x", 0, sockaddr_in(0, inet_aton("10.99.0.$_")) . "" for 1, 2 }
    select undef, undef, undef, 0.05;
}
