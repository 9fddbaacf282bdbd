//! Stands between one client and one node, for one connection.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    request_bytes: Arc<AtomicUsize>,
    drops_answers: Arc<AtomicBool>,
}

/// Copies the bytes that `passes` lets through, until either side ends.
fn copy(mut from: &TcpStream, mut to: &TcpStream, passes: impl Fn(usize) -> bool) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer)
        && (!passes(count) || to.write_all(&buffer[..count]).is_ok())
    {}
    let _closed_already = to.shutdown(Shutdown::Both);
}

impl Relay {
    pub(super) fn to(node: SocketAddr) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let relay = Relay { address, request_bytes: Arc::default(), drops_answers: Arc::default() };
        let (request_bytes, drops_answers) =
            (Arc::clone(&relay.request_bytes), Arc::clone(&relay.drops_answers));
        std::thread::spawn(move || {
            let ((client, _), node) = (listener.accept().unwrap(), TcpStream::connect(node).unwrap());
            drop(listener);
            std::thread::scope(|scope| {
                scope.spawn(|| copy(&node, &client, |_| !drops_answers.load(SeqCst)));
                copy(&client, &node, |count| {
                    request_bytes.fetch_add(count, SeqCst);
                    true
                });
            });
        });
        relay
    }

    /// The bytes that the client has sent.
    pub(super) fn request_bytes(&self) -> usize {
        self.request_bytes.load(SeqCst)
    }

    /// Lets nothing more reach the client.
    pub(super) fn drop_answers(&self) {
        self.drops_answers.store(true, SeqCst);
    }
}
