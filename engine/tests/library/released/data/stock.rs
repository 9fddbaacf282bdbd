//! The machine whose data stands in `0.3.0.tar.xz`. Its maker and its test share this file.

use ringraft::{Entry, GroupId, Machine, NotYet, Older, Ordered, Table, Tx, View};
use serde::{Deserialize, Serialize};

const COUNTS: Table<String, i64> = Table::new("counts");

/// Version `V` of a count for each article. From version 2 on a delivery counts in dozens.
pub struct Stock<const V: u32>;

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Removes an article after a time. Version 1 lacks it.
    Discard {
        article: String,
        after_ms: u64,
    },
    Deliver {
        article: String,
        count: i64,
    },
}

#[derive(Deserialize)]
enum FirstCommand {
    Deliver { article: String, count: i64 },
}

impl From<FirstCommand> for Command {
    fn from(FirstCommand::Deliver { article, count }: FirstCommand) -> Command {
        Command::Deliver { article, count }
    }
}

impl<const V: u32> Machine for Stock<V> {
    const NAME: &'static str = "stock";
    const VERSION: u32 = V;
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = Vec<(String, i64)>;

    fn older(version: u32) -> Option<Older<Command>> {
        (version == 1).then(Older::of::<FirstCommand>)
    }

    fn apply(&self, entry: &Entry, command: Command, tx: &mut Tx<'_>) -> Result<(), NotYet> {
        match command {
            Command::Discard { article, after_ms } => tx.set_timer(article, entry.unix_ms + after_ms)?,
            Command::Deliver { article, count } => {
                let unit = if tx.version() >= 2 { 12 } else { 1 };
                let sum = COUNTS.get(tx, &article)?.unwrap_or(0) + unit * count;
                COUNTS.put(tx, &article, &sum);
            }
        }
        Ok(())
    }

    fn on_timer(&self, _: &Entry, article: &[u8], tx: &mut Tx<'_>) -> Result<(), NotYet> {
        COUNTS.delete(tx, &String::from_utf8_lossy(article).into_owned());
        Ok(())
    }

    fn query(&self, (): (), view: &View<'_>) -> Result<Self::Answer, NotYet> {
        COUNTS.range(view, ..).collect()
    }
}

pub fn stock<const V: u32>(_: GroupId) -> Ordered<Stock<V>> {
    Stock.into()
}

pub fn deliver(article: &str, count: i64) -> Command {
    Command::Deliver { article: article.to_owned(), count }
}
