//! The app of the runtimes' conformance suite, which links it statically so that it runs in any of them.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));
/// More than an Ethernet frame holds.
const DATAGRAM_BYTES: usize = 9_000;

fn main() -> io::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let output = match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve-tcp", address] => return serve_tcp(address),
        ["serve-udp", address] => return serve_udp(address),
        ["connect", address] => TcpStream::connect(address).map(|_| "connected".to_owned())?,
        ["tcp", address] => {
            let mut stream = TcpStream::connect(address)?;
            stream.set_read_timeout(TIMEOUT)?;
            write!(stream, "GET / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n")?;
            io::read_to_string(stream)?.lines().last().unwrap_or_default().to_owned()
        }
        ["udp", address] => {
            let (socket, mut buffer) = (UdpSocket::bind("0.0.0.0:0")?, [0; DATAGRAM_BYTES]);
            socket.set_read_timeout(TIMEOUT)?;
            socket.connect(address)?;
            socket.send(&buffer)?;
            socket.recv(&mut buffer)?;
            String::from_utf8_lossy(&buffer).trim().to_owned()
        }
        ["allocate"] => {
            let blocks = Vec::from_iter((0..400).map(|_| vec![1_u8; 1 << 20]));
            std::hint::black_box(blocks).len().to_string()
        }
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    writeln!(io::stdout(), "{output}")
}

/// Answers each HTTP request with its client's address.
fn serve_tcp(address: &str) -> io::Result<()> {
    for mut stream in TcpListener::bind(address)?.incoming().flatten() {
        std::thread::spawn(move || {
            let peer = stream.peer_addr()?.ip().to_string();
            let _end_of_head = BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{peer}",
                peer.len()
            )
        });
    }
    Ok(())
}

/// Answers each datagram with its sender's address, padded to the same size.
fn serve_udp(address: &str) -> io::Result<()> {
    let socket = UdpSocket::bind(address)?;
    loop {
        let (length, peer) = socket.recv_from(&mut [0; DATAGRAM_BYTES])?;
        socket.send_to(format!("{:length$}", peer.ip()).as_bytes(), peer)?;
    }
}
