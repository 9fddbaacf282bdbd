//! An outgoing file, with chunks in flight and messages that arrive during a read job.

use std::path::Path;

use raft::{EntryId, GroupId, Index, Term};
use snapshot::transfer::{CHUNKS_UNDER_WAY_MAX, Message, Offer, Sender, Step, TransferId};
use snapshot::{BuildSpec, Builder, Folder, Limits, Manifest, Room, Use};
use testkit::disk::{SimDisk, block_on};

use super::outgoing_file::{CHUNK_BYTES, OutgoingFile};

type File = <SimDisk as runtime::Disk>::File;

const TRANSFER: TransferId = TransferId(5);

/// A sender of a file of some megabytes that was just opened.
async fn sender() -> Sender<File> {
    let (disk, dir) = (SimDisk::new(), Path::new("/snapshots"));
    let (group, id) = (GroupId(1), EntryId::new(Term(1), Index(7)));
    let (folder, _) = Folder::open(disk.clone(), dir, &[], Limits::default()).await.unwrap();
    let spec =
        BuildSpec { store: [1; 16], shard: 0, membership: Vec::new(), encoding: snapshot::Encoding::Raw };
    let mut builder = Builder::create(folder.begin_build(group, id).unwrap(), spec).await.unwrap();
    for number in 0..64u8 {
        if builder.push(&[number], &vec![number; 100_000]).unwrap() == Room::Flush {
            builder.flush().await.unwrap();
        }
    }
    let reference = builder.finish().await.unwrap().reference;
    folder.publish(&Manifest {
        group,
        id,
        membership: Vec::new(),
        runs: vec![vec![reference]],
        dead_bytes: 0,
    });
    let guard = folder.hold(reference.name, Use::Sending).unwrap();
    let offer = Offer { transfer: TRANSFER, chunk_bytes: CHUNK_BYTES, meta: Vec::new() };
    Sender::open((&disk, &snapshot::Pager::Simulated), &folder.path(reference.name), guard, &reference, offer)
        .await
        .unwrap()
}

fn resume(chunk: u64) -> Message {
    Message::Resume { transfer: TRANSFER, offset: chunk * u64::from(CHUNK_BYTES) }
}

/// A file that was offered, and that the receiver requests from this chunk on.
fn begun(chunk: u64) -> OutgoingFile<File> {
    let mut file = OutgoingFile::new(TRANSFER);
    assert!(file.return_sender(block_on(sender()), None));
    begin(&mut file, chunk);
    file
}

fn begin(file: &mut OutgoingFile<File>, chunk: u64) {
    assert!(matches!(file.step(), Step::Send(Message::Begin(_))));
    assert_eq!(file.bytes_to_read(), 0, "nobody has asked for it");
    assert!(file.handle_message(resume(chunk)));
}

/// Reads the next chunk. `meanwhile` runs during the read.
fn read(file: &mut OutgoingFile<File>, meanwhile: impl FnOnce(&mut OutgoingFile<File>)) {
    assert_eq!(file.bytes_to_read(), u64::from(CHUNK_BYTES));
    let mut sender = file.lend_sender().unwrap();
    assert_eq!(file.bytes_to_read(), 0, "one at a time");
    meanwhile(file);
    let chunk = block_on(sender.next_chunk()).unwrap();
    assert!(file.return_sender(sender, chunk));
}

/// Sends the chunk that was read, and returns its number.
fn sent(file: &mut OutgoingFile<File>) -> Option<u64> {
    let (message, _) = file.send_chunk()?;
    let Message::Chunk(header) = message else { panic!("{message:?}") };
    Some(header.offset / u64::from(CHUNK_BYTES))
}

/// Fills the window, and returns the numbers of the chunks.
fn send_all(file: &mut OutgoingFile<File>) -> Vec<u64> {
    let mut numbers = Vec::new();
    while file.bytes_to_read() > 0 {
        read(file, |_| {});
        numbers.extend(sent(file));
    }
    numbers
}

#[test]
fn chunks_are_sent_before_earlier_ones_are_acknowledged() {
    let mut file = begun(0);
    assert_eq!(send_all(&mut file), [0, 1, 2, 3]);
    assert!(file.handle_message(resume(1)) && file.handle_message(resume(2)));
    assert_eq!(send_all(&mut file), [4, 5], "as many as were answered");
}

#[test]
fn one_chunk_is_read_ahead_and_no_more() {
    let mut file = begun(0);
    read(&mut file, |_| {});
    assert_eq!(file.bytes_to_read(), 0, "the one before it is not sent yet");
    assert_eq!(sent(&mut file), Some(0));
    assert_eq!(sent(&mut file), None);
}

#[test]
fn a_rewind_drops_the_chunk_that_was_read_ahead() {
    let mut file = begun(0);
    read(&mut file, |_| {});
    assert_eq!(sent(&mut file), Some(0));
    read(&mut file, |_| {});
    assert!(file.handle_message(resume(0)), "the first was refused");
    assert_eq!(sent(&mut file), None);
    assert_eq!(send_all(&mut file), [0, 1, 2, 3]);

    // The same during a read, with other chunks in flight. Their answers cause no second rewind.
    assert!(file.handle_message(resume(1)));
    read(&mut file, |file| assert!(file.handle_message(resume(1))));
    assert_eq!(sent(&mut file), None);
    assert_eq!(send_all(&mut file), [1, 2], "two of four are not answered");
    assert!(file.handle_message(resume(1)) && file.handle_message(resume(1)));
    assert_eq!(send_all(&mut file), [3, 4]);
    assert!(file.handle_message(resume(2)) && file.handle_message(resume(3)));
    assert_eq!(send_all(&mut file), [5, 6]);
}

#[test]
fn a_lost_connection_takes_its_chunks_with_it() {
    let mut file = begun(0);
    assert_eq!(send_all(&mut file).len(), CHUNKS_UNDER_WAY_MAX);
    file.disconnected();
    begin(&mut file, 2);
    assert_eq!(send_all(&mut file), [2, 3, 4, 5]);

    // The same during a read, just after another answer.
    assert!(file.handle_message(resume(3)));
    read(&mut file, |file| {
        assert!(file.handle_message(resume(3)));
        file.disconnected();
    });
    assert_eq!(sent(&mut file), None);
    begin(&mut file, 3);
    assert_eq!(send_all(&mut file), [3, 4, 5, 6]);
}

#[test]
fn a_transfer_can_end_with_chunks_in_flight() {
    let done = Message::Done { transfer: TRANSFER, ok: true, reason: String::new() };
    let abort = Message::Abort { transfer: TRANSFER, reason: "another one took its place".to_owned() };
    let outcomes = [(done, Ok(())), (abort, Err("another one took its place".to_owned()))];
    for (end, outcome) in outcomes {
        let mut file = begun(0);
        read(&mut file, |_| {});
        assert_eq!(sent(&mut file), Some(0));
        read(&mut file, |file| assert!(file.handle_message(end.clone())));
        assert_eq!(sent(&mut file), None, "nobody wants what was read meanwhile");
        assert_eq!(file.bytes_to_read(), 0);
        assert_eq!(file.step(), Step::Over(outcome));
    }
}

#[test]
fn messages_about_the_previous_file_are_ignored() {
    let mut file = begun(0);
    read(&mut file, |_| {});
    let before = TransferId(4);
    assert!(file.handle_message(Message::Abort { transfer: before, reason: String::new() }));
    assert!(file.handle_message(Message::Resume { transfer: before, offset: 0 }));
    assert_eq!(sent(&mut file), Some(0));
    assert_eq!(send_all(&mut file), [1, 2, 3]);
}

#[test]
fn a_receiver_that_violates_the_protocol_is_detected() {
    let mut file = begun(0);
    assert!(!file.handle_message(Message::Resume { transfer: TRANSFER, offset: 1 }));
    read(&mut file, |file| {
        let results: Vec<bool> = (0..=CHUNKS_UNDER_WAY_MAX).map(|_| file.handle_message(resume(0))).collect();
        assert_eq!(results, [true, true, true, true, false], "more than it has to say");
    });
}
