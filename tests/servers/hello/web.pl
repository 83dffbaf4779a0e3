# Responds with "hello". Perl is the one interpreter with sockets that a minimal Debian has.
use strict;
use warnings;
use IO::Socket::INET;

@SIG{qw(CHLD PIPE)} = ("IGNORE") x 2;
my $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1:$ENV{PORT}", Listen => 128, ReuseAddr => 1) or die $!;
while (1) {
    my $client = $server->accept or next;
    next if fork // 1;
    while (my $line = <$client>) {
        print $client "HTTP/1.1 200 OK\r\nCache-Control: no-store\r\nContent-Length: 5\r\n\r\nhello" if $line eq "\r\n";
    }
    exit;
}
