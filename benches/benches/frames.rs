//! Frames between peers: what it costs to make one and to check one, by the size of its entries.

use std::hint::black_box;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use net::frame::{FrameReader, FrameSpec, READER_BYTES, frame_header, frame_parts};
use runtime::Part;

/// The messages of a frame.
const BODY: [u8; 256] = [1; 256];

/// Receives `bytes` as a connection would, and returns the length of the tail that it finds.
fn receive(reader: &mut FrameReader, mut bytes: &[u8]) -> usize {
    loop {
        let (mut buffer, from) = reader.prepare();
        let (piece, rest) = bytes.split_at(bytes.len().min(buffer.len() - from));
        buffer[from..from + piece.len()].copy_from_slice(piece);
        reader.filled(buffer, from + piece.len());
        bytes = rest;
        if let Some(frame) = reader.next_frame() {
            return frame.expect("the frame is sound").tail.len();
        }
    }
}

fn frames(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("frames");
    for tail_bytes in [128, 16 << 10, 1 << 20] {
        let tail = || vec![Part::Bytes(vec![7; tail_bytes])];
        let parts = frame_parts(FrameSpec::default(), BODY.to_vec(), tail());
        let whole: Vec<u8> = parts.iter().flat_map(Part::bytes).copied().collect();
        group.throughput(Throughput::Bytes(whole.len() as u64));
        group.bench_with_input(BenchmarkId::new("make", tail_bytes), &tail(), |bencher, tail| {
            bencher.iter(|| frame_header(FrameSpec::default(), black_box(&BODY), tail));
        });
        group.bench_with_input(
            BenchmarkId::new("receive and check", tail_bytes),
            &whole,
            |bencher, whole| {
                let mut reader = FrameReader::new(READER_BYTES);
                bencher.iter(|| assert_eq!(receive(&mut reader, whole), tail_bytes));
            },
        );
    }
}

criterion_group!(benches, frames);
criterion_main!(benches);
