//! A TCP relay that delays the bytes of both directions without limiting their rate. It needs no privileges.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 256 << 10;
/// The chunks that one direction holds before it pushes back.
const CHUNKS_MAX: usize = 4096;

/// A listening relay. Dropping it closes its port; a connection lasts until its ends close it.
pub(super) struct Relay(TcpListener);

impl Relay {
    /// Passes the connections to `front` on to `behind`, with `delay` in each direction.
    pub(super) fn start(front: SocketAddr, behind: SocketAddr, delay: Duration) -> io::Result<Relay> {
        let listener = TcpListener::bind(front)?;
        let relay = Relay(listener.try_clone()?);
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                // A failure closes the connection, and its node dials again.
                let _ = TcpStream::connect(behind).and_then(|far| {
                    forward(near.try_clone()?, far.try_clone()?, delay)?;
                    forward(far, near, delay)
                });
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&self.0, rustix::net::Shutdown::Both);
    }
}

/// Starts the two threads of one direction. The reader never waits for the delay, so delays do not add up.
fn forward(mut from: TcpStream, to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || deliver(chunks, to));
    Ok(())
}

/// Writes each chunk when it is due.
fn deliver(chunks: Receiver<(Instant, Vec<u8>)>, mut to: TcpStream) -> io::Result<()> {
    for (due, chunk) in chunks {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&chunk)?;
    }
    to.shutdown(Shutdown::Write)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The two ends of a relayed connection.
    fn ends(delay: Duration) -> (TcpStream, TcpStream) {
        let any = "127.0.0.1:0".parse().unwrap();
        let server = TcpListener::bind(any).unwrap();
        let relay = Relay::start(any, server.local_addr().unwrap(), delay).unwrap();
        (TcpStream::connect(relay.0.local_addr().unwrap()).unwrap(), server.accept().unwrap().0)
    }

    #[test]
    fn bytes_pass_both_ways_in_order_once_they_are_due() {
        let (mut early, mut waiting) = ends(Duration::from_secs(3600));
        early.write_all(b"held").unwrap();
        let (near, far) = ends(Duration::from_millis(2));
        let sent: Vec<u8> = (0..200_000_u32).flat_map(u32::to_le_bytes).collect();
        for (mut from, mut to) in [(&near, &far), (&far, &near)] {
            from.write_all(&sent).unwrap();
            from.shutdown(Shutdown::Write).unwrap();
            let mut received = Vec::new();
            to.read_to_end(&mut received).unwrap();
            assert!(received == sent);
        }
        waiting.set_nonblocking(true).unwrap();
        assert_eq!(waiting.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
