//! `redis.log`: a script's lines in the node's log, at a bounded rate and length.

use std::cell::RefCell;
use std::time::Duration;

use mlua::Value;
use net::link::LogBudget;
use raft::Time;
use tracing::Level;

use super::{Failed, Results, number_at, text_at};

/// The most bytes of a script's text in one line, before they are escaped.
const TEXT_BYTES_MAX: usize = 1024;

thread_local! {
    /// The lines that the scripts of this shard may write: 100 at once, and then 10 in a second.
    static LINES: RefCell<LogBudget> = RefCell::new(LogBudget::new(100, Duration::from_millis(100)));
}

/// Writes the arguments behind the level. The script learns nothing of the node's log level or budget.
pub(super) fn log(args: &[Value]) -> Result<Results, Failed> {
    if args.len() < 2 {
        return Err("redis.log() requires two arguments or more.".into());
    }
    let level = number_at(args, 0).map_err(|_| "First argument must be a number (log level).")?;
    macro_rules! write_at {
        ($level:expr) => {
            if tracing::enabled!($level)
                && let Some(suppressed) = LINES.with_borrow_mut(|lines| lines.allow(now()))
            {
                // The text is escaped and quoted, so it cannot pose as another line or field.
                let text = format!("\"{}\"", joined(&args[1..]).escape_ascii());
                tracing::event!($level, %text, suppressed, "a script logs");
            }
        };
    }
    match level {
        0.0..2.0 => write_at!(Level::DEBUG),
        2.0..3.0 => write_at!(Level::INFO),
        3.0 => write_at!(Level::WARN),
        _ => return Err("Invalid debug level.".into()),
    }
    Ok(Vec::new().into())
}

fn now() -> Time {
    Time::default() + runtime::now()
}

/// Joins the strings and numbers among `args` with spaces. Other values are left out, as in Redis.
fn joined(args: &[Value]) -> Vec<u8> {
    let mut line = Vec::new();
    for (at, text) in (0..args.len()).filter_map(|at| text_at(args, at).ok()).enumerate() {
        line.extend((at > 0).then_some(b' '));
        line.extend_from_slice(&text[..text.len().min(TEXT_BYTES_MAX + 1)]);
        if line.len() > TEXT_BYTES_MAX {
            line.truncate(TEXT_BYTES_MAX);
            line.extend_from_slice(b"...");
            break;
        }
    }
    line
}
