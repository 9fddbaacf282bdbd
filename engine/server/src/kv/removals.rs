//! The commands that a full disk still takes: those that Redis takes at `maxmemory`.

use net::steps::{Claim, Step, StepAction};
use node::app::RoomFor;
use redis::pack::Pack;
use redis::stages::StageAction;
use redis::table::{Flag, by_number};
use redis::waiting::WaiterAction;
use redis::{Call, Command};
use smallvec::SmallVec;

/// Whether a disk with `room` takes a command.
#[inline]
pub(super) fn command_fits(room: RoomFor, command: &Command<'_>) -> bool {
    match room {
        RoomFor::All => true,
        RoomFor::Removals => only_removes(command),
        RoomFor::Clearing => only_removes(command) && (clears(command) || is_upkeep(command)),
    }
}

/// Whether a full disk with `room` takes a step. The steps that end a transaction always fit, since FLUSHALL waits for its locks.
pub(super) fn step_fits(room: RoomFor, step: &Step<'_>) -> bool {
    node::moves::steps::only_removes(step)
        && match (room, &step.action) {
            (RoomFor::Clearing, StepAction::Prepare { body, .. }) => {
                Claim::take(&mut Pack(body)).is_some_and(|claim| claim.is_whole)
            }
            (RoomFor::Clearing, StepAction::Bounded { command, .. }) => {
                Command::decode(command).is_ok_and(|command| is_upkeep(&command))
            }
            _ => true,
        }
}

/// Whether a command is or contains FLUSHALL or FLUSHDB.
fn clears(command: &Command<'_>) -> bool {
    let mut clears = matches!(command.with_limits().0, Command::Flush);
    command.for_each_call(|call| clears |= call.is_named("flushall") || call.is_named("flushdb"));
    clears
}

/// Whether a command advances the group's time, or ends a staged request or a wait. Without the time, reads would see expired keys.
fn is_upkeep(command: &Command<'_>) -> bool {
    match command.with_limits().0 {
        Command::Time { .. } | Command::Expire { .. } | Command::Shift { .. } | Command::Stage(_) => true,
        Command::Wait(wait) => !matches!(wait.step, WaiterAction::Attempt(..)),
        _ => false,
    }
}

/// Whether a command adds no significant data.
pub(crate) fn only_removes(command: &Command<'_>) -> bool {
    match command.with_limits().0 {
        Command::Del { .. }
        | Command::GetDel { .. }
        | Command::Flush
        | Command::Time { .. }
        | Command::Expire { .. }
        | Command::Shift { .. }
        | Command::Prune { .. }
        | Command::Evict { .. } => true,
        Command::Stage(stage) => stage.action == StageAction::Close,
        Command::Call(call) => adds_nothing(call),
        Command::Batch(batch) => batch.calls().all(|call| adds_nothing(&call)),
        Command::Wait(wait) => match &wait.step {
            WaiterAction::Attempt(_, call) => adds_nothing(call),
            _ => true,
        },
        _ => false,
    }
}

fn adds_nothing(call: &Call<'_>) -> bool {
    let args: SmallVec<&[u8], 2> = std::iter::once(&b""[..]).chain(call.args.iter().take(1)).collect();
    by_number(call.number).is_some_and(|row| !row.called(&args).has(Flag::DenyOom))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_room_takes_flushall_and_the_time_but_no_deletion() {
        let commands = [Command::Flush, Command::Time { ms: 1 }, Command::GetDel { key: b"k" }];
        let bounded_fits = |command: &Command<'_>| {
            let action =
                StepAction::Bounded { spared: net::steps::Spared::After(1), command: &command.to_vec() };
            step_fits(RoomFor::Clearing, &Step::new(Default::default(), action))
        };
        assert!(
            bounded_fits(&commands[1]) && !bounded_fits(&commands[2]),
            "also beside a transaction's locks"
        );
        assert_eq!(commands.map(|command| command_fits(RoomFor::Clearing, &command)), [true, true, false]);
    }
}
