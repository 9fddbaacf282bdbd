//! A client's unparsed bytes: the arrival of one turn, and the buffer that keeps the rest between turns.

use std::collections::VecDeque;

use runtime::SocketId;

use node::base::io::ClientData;

/// A piece grows to this size at most. A larger command is joined into a piece of its own.
const PIECE_BYTES: usize = 256 << 10;

/// A longer piece gets room for the longest command, because moving it again would hold up its shard.
const MOVED_BYTES_MAX: usize = 16 << 20;

/// A mostly consumed piece is shrunk once more than this is consumed.
const SPENT_BYTES_MAX: usize = 4 << 10;

/// A larger piece is not kept for reuse.
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The bytes of one client that are parsed in this turn.
pub(crate) struct Arrival {
    pub(crate) socket: SocketId,
    pub(crate) bytes: ArrivedBytes,
}

pub(crate) enum ArrivedBytes {
    /// Still in the receive buffer, uncopied: no earlier input was left.
    Fresh(ClientData),
    /// In the client's [`InputBuffer`], behind earlier input.
    Buffered,
    /// A piece taken out of that buffer, with the number of its consumed bytes.
    Taken(Vec<u8>, usize),
}

impl Arrival {
    pub(crate) fn bytes(&self) -> &[u8] {
        match &self.bytes {
            ArrivedBytes::Fresh(data) => data,
            ArrivedBytes::Buffered => &[],
            ArrivedBytes::Taken(bytes, at) => &bytes[*at..],
        }
    }
}

/// A client's buffered input. It is kept in pieces, so that the cost of a command does not grow with the
/// input behind it.
#[derive(Default)]
pub(crate) struct InputBuffer {
    pieces: VecDeque<Vec<u8>>,
    /// Consumed bytes of the first piece.
    at: usize,
    /// Unconsumed bytes of all pieces.
    bytes: usize,
    /// Bytes that the next command needs, as far as known.
    need: usize,
    /// An empty piece, kept for reuse.
    spare: Vec<u8>,
}

impl InputBuffer {
    pub(crate) fn push(&mut self, data: &[u8]) {
        // A large command is joined as it arrives, and not in one turn at its end.
        let joins = self.pieces.len() == 1 && self.bytes < self.need;
        self.bytes += data.len();
        match self.pieces.back_mut() {
            Some(last) if joins && self.need > PIECE_BYTES => join(last, data),
            Some(last) if last.len() + data.len() <= PIECE_BYTES => last.extend_from_slice(data),
            _ => {
                let mut piece = std::mem::take(&mut self.spare);
                piece.extend_from_slice(data);
                self.pieces.push_back(piece);
            }
        }
    }

    /// Takes out the next piece, with the number of its consumed bytes. The piece is at least as long as the
    /// next command needs; `None` if too little has arrived.
    pub(crate) fn take(&mut self) -> Option<(Vec<u8>, usize)> {
        if !self.is_ready() {
            return None;
        }
        let mut first = self.pieces.pop_front()?;
        while first.len() - self.at < self.need
            && let Some(next) = self.pieces.pop_front()
        {
            if self.at > 0 {
                first.drain(..self.at);
                self.at = 0;
            }
            join(&mut first, &next);
        }
        self.bytes -= first.len() - self.at;
        Some((first, std::mem::take(&mut self.at)))
    }

    /// Puts back the piece from [`InputBuffer::take`], of which `at` bytes are now consumed.
    pub(crate) fn put_back(&mut self, mut piece: Vec<u8>, at: usize) {
        let left = piece.len() - at;
        if left == 0 {
            if piece.capacity() <= SPARE_BYTES_MAX {
                piece.clear();
                self.spare = piece;
            }
            return;
        }
        self.bytes += left;
        self.at = at;
        if at > SPENT_BYTES_MAX && left < at {
            piece.drain(..at);
            piece.shrink_to(SPENT_BYTES_MAX);
            self.at = 0;
        }
        self.pieces.push_front(piece);
    }

    /// Records how many bytes the next command needs.
    pub(crate) fn set_need(&mut self, need: usize) {
        self.need = need;
    }

    pub(crate) fn need(&self) -> usize {
        self.need
    }

    /// Whether enough has arrived to parse again.
    pub(crate) fn is_ready(&self) -> bool {
        self.bytes > 0 && self.bytes >= self.need
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes
    }
}

/// Appends to the piece of a large command.
fn join(piece: &mut Vec<u8>, data: &[u8]) {
    if piece.len() > MOVED_BYTES_MAX && piece.len() + data.len() > piece.capacity() {
        // The room takes no memory until it is written. Where the system refuses it, the piece doubles.
        let _refused = piece.try_reserve_exact(redis::REQUEST_BYTES_MAX);
    }
    piece.extend_from_slice(data);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_input_comes_out_in_order() {
        let mut input = InputBuffer::default();
        let all: Vec<u8> = (0..=250).cycle().take(20 * PIECE_BYTES).collect();
        all.chunks(10_007).for_each(|data| input.push(data));
        let mut seen = 0;
        // Commands of 61 bytes, a thousand in a turn.
        while let Some((piece, mut at)) = input.take() {
            assert!(piece.len() <= 2 * PIECE_BYTES, "whatever stands behind it");
            for _ in 0..1000 {
                let end = at + 61.min(all.len() - seen);
                if end > piece.len() || end == at {
                    break;
                }
                assert_eq!(piece[at..end], all[seen..seen + end - at]);
                (seen, at) = (seen + end - at, end);
            }
            input.put_back(piece, at);
            input.set_need(61.min(all.len() - seen));
            assert_eq!(input.len(), all.len() - seen);
        }
        assert_eq!((seen, input.is_empty()), (all.len(), true));
    }

    #[test]
    fn a_large_command_is_whole_when_it_comes_out() {
        let mut input = InputBuffer::default();
        input.push(b"head");
        assert_eq!(input.take(), Some((b"head".to_vec(), 0)));
        input.put_back(b"head".to_vec(), 0);
        input.set_need(4 + (1 << 20));
        for _ in 0..16 {
            assert_eq!(input.take(), None);
            input.push(&[7; 1 << 16]);
        }
        input.push(b"next");
        let (piece, at) = input.take().unwrap();
        assert!(at == 0 && piece.starts_with(b"head\x07") && piece.len() >= 4 + (1 << 20));
        input.put_back(piece, 4 + (1 << 20));
        input.set_need(0);
        let (piece, at) = input.take().unwrap();
        assert_eq!(&piece[at..], b"next");
        input.put_back(piece, at + 4);
        assert!(input.is_empty() && !input.is_ready() && input.take().is_none());
    }
}
