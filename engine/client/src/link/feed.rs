//! The bounded queue between a node that applies changes and one watcher.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use super::lock;
use crate::error::WatchError;

/// A feed with this many bytes takes no more. Its watcher later catches up from the group's history.
const BYTES_MAX: usize = 1 << 20;
/// What a note takes beside its changes.
const NOTE_BYTES: usize = 64;

/// What a watcher is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The encoded changes of a revision.
    Changes(u64, Arc<[u8]>),
    /// The earlier notes cover all changes up to this revision. The watcher must ask the group for those up to now.
    Gap(u64),
    /// No more notes come.
    End(WatchError),
}

/// The sending end.
#[derive(Clone, Default)]
pub struct Feed(Arc<Mutex<Notes>>);

#[derive(Default)]
struct Notes {
    queue: VecDeque<Note>,
    bytes: usize,
    waker: Option<Waker>,
}

impl Feed {
    /// Adds a note, and wakes the watcher.
    pub fn push(&self, note: Note) {
        let mut notes = lock(&self.0);
        let note = match note {
            Note::End(_) => {
                notes.queue.retain(|earlier| matches!(earlier, Note::Changes(..)));
                note
            }
            // The question that follows a waiting gap covers this note too.
            _ if matches!(notes.queue.back(), Some(Note::Gap(_) | Note::End(_))) => return,
            Note::Changes(revision, _) if notes.bytes >= BYTES_MAX => Note::Gap(revision.saturating_sub(1)),
            note => note,
        };
        notes.bytes += bytes_of(&note);
        notes.queue.push_back(note);
        let waker = notes.waker.take();
        drop(notes);
        waker.into_iter().for_each(Waker::wake);
    }
}

fn bytes_of(note: &Note) -> usize {
    if let Note::Changes(_, changes) = note { NOTE_BYTES + changes.len() } else { 0 }
}

/// The receiving end. Dropping it unsubscribes.
pub struct Subscription {
    feed: Feed,
    end: Box<dyn Fn() + Send + Sync>,
}

impl Subscription {
    pub(crate) fn new(feed: Feed, end: impl Fn() + Send + Sync + 'static) -> Subscription {
        Subscription { feed, end: Box::new(end) }
    }

    /// Takes the next note.
    pub fn poll(&self, context: &mut Context<'_>) -> Poll<Note> {
        let mut notes = lock(&self.feed.0);
        let Some(note) = notes.queue.pop_front() else {
            notes.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        notes.bytes -= bytes_of(&note);
        Poll::Ready(note)
    }

    pub(crate) async fn next(&self) -> Note {
        std::future::poll_fn(|context| self.poll(context)).await
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        (self.end)();
    }
}
