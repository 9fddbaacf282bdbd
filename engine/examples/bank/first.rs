//! Version 1 of the bank.

use ringraft::{Entry, Machine, NotYet, Table, Tx, View};
use serde::{Deserialize, Serialize};

const BALANCES: Table<String, i64> = Table::new("balances");

pub struct Bank;

#[derive(Serialize, Deserialize)]
pub enum Command {
    Deposit { to: String, amount: u32 },
    Transfer { from: String, to: String, amount: u32 },
}

pub fn add(tx: &mut Tx<'_>, account: String, amount: i64) -> Result<i64, NotYet> {
    let balance = BALANCES.get(tx, &account)?.unwrap_or(0).saturating_add(amount);
    BALANCES.put(tx, &account, &balance);
    Ok(balance)
}

impl Machine for Bank {
    const NAME: &'static str = "bank";
    type Command = Command;
    type Reply = Result<i64, String>;
    type Query = String;
    type Answer = Option<i64>;

    fn apply(&self, _: &Entry, command: Command, tx: &mut Tx<'_>) -> Result<Self::Reply, NotYet> {
        let (Command::Deposit { to, .. } | Command::Transfer { to, .. }) = &command;
        if to.len() > 100 || matches!(&command, Command::Transfer { from, .. } if from.len() > 100) {
            return Ok(Err("the name of an account has at most 100 bytes".to_owned()));
        }
        let balance = match command {
            Command::Deposit { to, amount } => add(tx, to, amount.into())?,
            Command::Transfer { from, to, amount } => {
                add(tx, to, amount.into())?;
                add(tx, from, -i64::from(amount))?
            }
        };
        if balance < 0 { tx.abort(Err("not enough money".to_owned())) } else { Ok(Ok(balance)) }
    }

    fn query(&self, account: String, view: &View<'_>) -> Result<Option<i64>, NotYet> {
        BALANCES.get(view, &account)
    }
}
