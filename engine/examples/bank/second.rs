//! Version 2 of the bank: deposits earn a bonus, and a new command pays one a day later.

use ringraft::{Entry, Machine, NotYet, Older, Tx, View};
use serde::{Deserialize, Serialize};

use super::first;

pub struct Bank;

#[derive(Serialize, Deserialize)]
pub enum Command {
    Welcome { account: String },
    Deposit { to: String, amount: u32 },
    Transfer { from: String, to: String, amount: u32 },
}

impl From<first::Command> for Command {
    fn from(command: first::Command) -> Command {
        match command {
            first::Command::Deposit { to, amount } => Command::Deposit { to, amount },
            first::Command::Transfer { from, to, amount } => Command::Transfer { from, to, amount },
        }
    }
}

impl Machine for Bank {
    const NAME: &'static str = "bank";
    const VERSION: u32 = 2;
    type Command = Command;
    type Reply = Result<i64, String>;
    type Query = String;
    type Answer = Option<i64>;

    fn older(version: u32) -> Option<Older<Command>> {
        (version == 1).then(Older::of::<first::Command>)
    }

    fn apply(&self, entry: &Entry, command: Command, tx: &mut Tx<'_>) -> Result<Self::Reply, NotYet> {
        let bonus = if tx.version() >= 2 { 1 } else { 0 };
        let command = match command {
            Command::Welcome { account } => {
                if account.len() <= 100 {
                    tx.set_timer(&account, entry.unix_ms + 24 * 3600 * 1000)?;
                }
                first::Command::Deposit { to: account, amount: 0 }
            }
            Command::Deposit { to, amount } => {
                first::Command::Deposit { to, amount: amount.saturating_add(bonus) }
            }
            Command::Transfer { from, to, amount } => first::Command::Transfer { from, to, amount },
        };
        first::Bank.apply(entry, command, tx)
    }

    fn on_timer(&self, _: &Entry, account: &[u8], tx: &mut Tx<'_>) -> Result<(), NotYet> {
        first::add(tx, String::from_utf8_lossy(account).into(), 10).map(drop)
    }

    fn query(&self, account: String, view: &View<'_>) -> Result<Option<i64>, NotYet> {
        first::Bank.query(account, view)
    }
}
