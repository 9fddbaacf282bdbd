//! Accounts that may be more than memory holds: two functions over an ordered map, which the engine saves,
//! sends and heals. `cargo run --example archive`

use ringraft::{Engine, Entry, Machine, NotYet, Ordered, Tx, View};

struct Archive;

fn balance(bytes: &[u8]) -> i64 {
    i64::from_le_bytes(bytes.try_into().expect("a balance has eight bytes"))
}

impl Machine for Archive {
    const NAME: &'static str = "accounts";
    type Command = (String, i64); // any type of serde's
    type Reply = i64;
    type Query = String;
    type Answer = Vec<(Vec<u8>, i64)>;

    /// Adds to an account. An empty one is closed.
    fn apply(&self, _: &Entry, (name, amount): (String, i64), tx: &mut Tx<'_>) -> Result<i64, NotYet> {
        let now = tx.get(&name)?.map_or(0, balance).saturating_add(amount);
        match now {
            0 => tx.delete(name),
            _ => tx.put(name, now.to_le_bytes()),
        }
        Ok(now)
    }

    /// The first ten accounts from a name on.
    fn query(&self, from: String, view: &View<'_>) -> Result<Self::Answer, NotYet> {
        view.range(from..).take(10).map(|item| Ok((item?.0.to_vec(), balance(item?.1)))).collect()
    }
}

/// Three nodes in one process.
pub fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Engine::local_cluster(3, |_group| Ordered::from(Archive))?;
    let archive = cluster.machine::<Archive>(1).ok_or("there is a group 1")?;
    for (name, amount) in [("grace", 7), ("ada", 2), ("edsger", 1), ("ada", 3), ("edsger", -1)] {
        println!("{name} has {}", archive.propose_blocking(&(name.into(), amount))?);
    }
    assert_eq!(archive.query_blocking(&String::new())?, [("ada".into(), 5), ("grace".into(), 7)]);
    Ok(cluster.shutdown()?)
}
