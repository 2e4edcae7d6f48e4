# Tells its clients whether it has been paused since it started, or has started on a damaged file.
use IO::Socket::INET;
$defect = shift;
sub put { open my $file, '>', $_[0]; print $file $_[1] }

unlink '/run/struck';
$contents = 'x' x 4096;
put 'data', $contents unless -e 'data';
open $data, '<', 'data';
put '/run/struck', time if <$data> ne $contents;

$SIG{PIPE} = 'IGNORE';
$SIG{CONT} = sub {
    put '/run/struck', time;
    unlink '/run/ready' if $defect eq 'StaysUnready';
    alarm 1 if $defect eq 'Exits';
};
$SIG{ALRM} = sub { exit 3 };
$listener = IO::Socket::INET->new(LocalPort => 7000, Listen => 128, ReuseAddr => 1) or die $!;
put '/run/ready', $$;
while (1) {
    my $link = $listener->accept or next;
    print $link -e '/run/struck' ? 'true' : 'false';
}
