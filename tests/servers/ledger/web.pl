# `/write/ID` appends ID to a file in the volume, and `/hang` takes a minute. `/secret` has the secret, and any
# other path also all ids.
use strict;
use warnings;
use IO::Socket::INET;

@SIG{qw(CHLD PIPE)} = ("IGNORE") x 2;
my $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1:$ENV{PORT}", Listen => 128, ReuseAddr => 1) or die $!;
while (1) {
    my $client = $server->accept or next;
    next if fork // 1;
    my $request = <$client> // exit;
    while (my $line = <$client>) { last if $line eq "\r\n" }
    sleep 60 if $request =~ m{ /hang};
    open(my $file, "+>>", "$ENV{VOLUME_DATA}/ids") or die $!;
    my $body = "written";
    if ($request =~ m{ /write/(\S+)}) {
        syswrite($file, "$1\n") && $file->sync or die $!;
    } elsif ($request =~ m{ /secret}) {
        $body = "$ENV{PASSWORD}\n";
    } else {
        seek($file, 0, 0);
        $body = join("", "$ENV{PASSWORD}\n", <$file>);
    }
    print $client "HTTP/1.1 200 OK\r\nCache-Control: no-store\r\nConnection: close\r\nContent-Length: " . length($body) . "\r\n\r\n$body";
    exit;
}
