//! One shard of a simulated node, from the opening of its disk to its end.

use std::cell::Cell;
use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use raft::Time;
use runtime::{Disk, Mailbox, pulse};
use snapshot::{Pager, Pause};

use super::{End, MAIL_MAX};
use crate::base::clock::WallReading;
use crate::base::error::StartError;
use crate::base::fatal::Fatal;
use crate::base::io::{Action, Input};
use crate::shard::Shard;
use crate::shard::front::Fronts;
use crate::shard::groups::Machines;
use crate::shard::message::ShardMessage;
use crate::shard::opening::{Opened, Places, open};
use crate::shard::settings::ShardSettings;

type Opening<D> = Pin<Box<dyn Future<Output = Result<Opened<D>, StartError>>>>;
/// When a visit began, and the count of work then.
type VisitStart = Rc<Cell<(Time, u64)>>;
type Background = Pin<Box<dyn Future<Output = ()>>>;
type Closing = Pin<Box<dyn Future<Output = Result<(), Fatal>>>>;

/// One shard of it.
pub(super) struct Slot<D: Disk> {
    pub(super) stage: Stage<D>,
    pub(super) mailbox: Mailbox<ShardMessage>,
    pub(super) messages: Vec<ShardMessage>,
    pub(super) background: Vec<Background>,
    /// What its start could not read.
    pub(super) losses: Vec<raftlog::Loss>,
    /// Somebody rang, or work was put off: it is to be visited again at once.
    pub(super) again: Rc<Cell<bool>>,
}

pub(super) enum Stage<D: Disk> {
    Opening(Box<ShardSettings>, Opening<D>),
    Running(Box<Shard<D>>),
    /// It handed over, and closes its log.
    Closing(Closing),
    Over,
}

/// Opens what a shard has on its disk. The data directory made the folders, on another disk in a simulation.
pub(super) async fn open_on<D: Disk>(
    disk: D,
    places: Places,
    machines: Machines,
) -> Result<Opened<D>, StartError> {
    let made = create_folders(&disk, &places.log_dir, &places.snapshots_dir).await;
    made.map_err(|error| StartError::DataDir(format!("{}: {error}", places.log_dir.display())))?;
    open(&disk, &places, &machines, Pager::Simulated).await
}

pub(super) async fn create_folders(
    disk: &impl Disk,
    log_dir: &Path,
    snapshots_dir: &Path,
) -> std::io::Result<()> {
    for dir in [2, 1, 0].into_iter().filter_map(|above| log_dir.ancestors().nth(above)).chain([snapshots_dir])
    {
        disk.create_dir(dir).await?;
    }
    Ok(())
}

impl<D: Disk> Slot<D> {
    pub(super) fn go_on_opening(
        &mut self,
        (machines, fronts): (&Machines, &Fronts),
        now: Time,
        unit: Duration,
        (clock, wall_us): (VisitStart, Rc<Cell<u64>>),
    ) -> Result<(), End> {
        let Stage::Opening(settings, opening) = &mut self.stage else { return Ok(()) };
        let mut context = Context::from_waker(Waker::noop());
        let Poll::Ready(opened) = opening.as_mut().poll(&mut context) else { return Ok(()) };
        let mut opened = opened.map_err(End::NotStarted)?;
        self.losses = std::mem::take(&mut opened.losses);
        let ring = Rc::clone(&self.again);
        let wake = Rc::new(move || ring.set(true));
        let again = Rc::clone(&self.again);
        let pause: Pause = Rc::new(move |_rest| Box::pin(Yield { again: Rc::clone(&again), done: false }));
        let visit = Rc::clone(&clock);
        let wall_clock = Rc::new(move || WallReading { unix_us: wall_us.get(), at: visit.get().0 });
        let clock = Rc::new(move || {
            let (began, counted) = clock.get();
            if unit.is_zero() {
                began
            } else {
                began + pulse::duration_of(pulse::counted_in_tasks() - counted, unit)
            }
        });
        // A task on a slow processor looks at the clock at each step.
        let units_per_look = if unit.is_zero() { settings.units_per_look } else { 1 };
        let settings = ShardSettings { units_per_look, ..ShardSettings::clone(settings) };
        let shard =
            Shard::new(now, settings, (machines.clone(), fronts), opened, wake, pause, (clock, wall_clock));
        self.stage = Stage::Running(Box::new(shard));
        self.again.set(true);
        Ok(())
    }

    pub(super) fn turn(
        &mut self,
        now: Time,
        inputs: &mut Vec<Input>,
        actions: &mut Vec<Action>,
        mesh: (u16, &[runtime::MailboxSender<ShardMessage>]),
    ) -> Result<(), End> {
        let mut context = Context::from_waker(Waker::noop());
        self.background.retain_mut(|work| work.as_mut().poll(&mut context).is_pending());
        if let Stage::Closing(closing) = &mut self.stage
            && let Poll::Ready(closed) = closing.as_mut().poll(&mut context)
        {
            self.stage = Stage::Over;
            return closed.map_err(End::Fatal);
        }
        let Stage::Running(shard) = &mut self.stage else { return Ok(()) };
        if shard.is_silenced() {
            return Ok(());
        }
        let messages = &mut self.messages;
        self.mailbox.drain(MAIL_MAX, |message| match message {
            // Each simulated shard has a disk of its own, so a step of a compaction goes back to its owner.
            ShardMessage::Compact(id, _) if id.owner != mesh.0 => {
                assert!(mesh.1[usize::from(id.owner)].try_send(message).is_ok())
            }
            message => messages.push(message),
        });
        if let Err(fatal) = shard.turn(now, inputs, messages) {
            return self.end(fatal);
        }
        actions.extend(shard.take_actions());
        // Background work begins in a visit of its own, as on an executor.
        let started = shard.take_background();
        if shard.has_more() || !started.is_empty() {
            self.again.set(true);
        }
        self.background.extend(started);
        Ok(())
    }

    /// The shard cannot go on. A damaged file is set aside in the next visits, as the driver does.
    fn end(&mut self, fatal: Fatal) -> Result<(), End> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Running(mut shard) if shard.is_damaged() => {
                shard.silence();
                self.stage = Stage::Closing(Box::pin(async move {
                    shard.mend_files().await;
                    Err(fatal)
                }));
                self.again.set(true);
                Ok(())
            }
            _ => Err(End::Fatal(fatal)),
        }
    }

    /// If the shard is stopped, its log is closed in the next visits, as the driver does behind its loop.
    pub(super) fn close_if_stopped(&mut self) {
        if matches!(&self.stage, Stage::Running(shard) if shard.is_stopped())
            && let Stage::Running(mut shard) = std::mem::replace(&mut self.stage, Stage::Over)
        {
            self.stage = Stage::Closing(Box::pin(async move { shard.close_log().await }));
            self.again.set(true);
        }
    }
}

/// Lets a turn go first.
struct Yield {
    again: Rc<Cell<bool>>,
    done: bool,
}

impl Future for Yield {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<()> {
        if self.done {
            return Poll::Ready(());
        }
        self.done = true;
        self.again.set(true);
        Poll::Pending
    }
}
