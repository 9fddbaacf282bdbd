//! The commands that a full disk still takes: those that Redis takes at `maxmemory`.

use redis::stages::StageAction;
use redis::table::{Flag, by_number};
use redis::waiting::WaiterAction;
use redis::{Call, Command};
use smallvec::SmallVec;

/// Whether a command adds no significant data.
pub(crate) fn only_removes(command: &Command<'_>) -> bool {
    match command.with_limits().0 {
        Command::Del { .. }
        | Command::GetDel { .. }
        | Command::Flush
        | Command::Time { .. }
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
    let args: SmallVec<[&[u8]; 2]> = std::iter::once(&b""[..]).chain(call.args.iter().take(1)).collect();
    by_number(call.number).is_some_and(|row| !row.called(&args).has(Flag::DenyOom))
}
