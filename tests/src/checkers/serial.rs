//! Whether transactions that append to lists and read them are strictly serializable.
//!
//! No element is appended twice, so the longest read of a list gives the order of its writes. From that follow edges between the
//! transactions, to which real time and the order of each connection add theirs. The history is allowed if the graph has no cycle.
//! The idea is that of Kingsbury and Alvaro's Elle.

use std::collections::{BTreeMap, VecDeque};

/// One access to a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// It gets an element.
    Append(String, u64),
    /// It had these elements.
    Read(String, Vec<u64>),
}

/// What the client of a transaction was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It is done, at this time.
    Done(u64),
    /// It had no effect.
    Refused,
    /// Nothing.
    Unknown,
}

/// A command, a script or an EXEC. Those of one connection stand in a history in the order in which they were sent.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// Its connection.
    pub connection: u64,
    /// When it was sent.
    pub called: u64,
    /// How it ended.
    pub end: End,
    /// What it did. Only one that is done has reads.
    pub accesses: Vec<Access>,
}

/// For each node its successors, each with the reason. The transactions come first, then one node for the end of each.
type Graph = Vec<Vec<(usize, &'static str)>>;

/// The order of the elements of each list.
type Orders<'h> = BTreeMap<&'h str, &'h [u64]>;

fn accesses(history: &[Transaction]) -> impl Iterator<Item = (usize, &Access)> {
    history.iter().enumerate().flat_map(|(at, one)| one.accesses.iter().map(move |access| (at, access)))
}

/// Judges a history.
///
/// # Errors
/// The evidence of a violation.
pub fn check(history: &[Transaction]) -> Result<(), String> {
    let (mut orders, mut writers) = (Orders::new(), BTreeMap::new());
    for (at, access) in accesses(history) {
        match access {
            Access::Append(key, element) => _ = writers.insert((&key[..], *element), at),
            Access::Read(key, read) => match orders.entry(key).or_default() {
                order if read.starts_with(order) => *order = read,
                order if order.starts_with(read) => {}
                order => return Err(format!("{key} was read as {order:?} and as {read:?}")),
            },
        }
    }
    let mut graph = vec![Vec::new(); 2 * history.len()];
    let mut has_effect: Vec<bool> = history.iter().map(|one| matches!(one.end, End::Done(_))).collect();
    let mut authors = BTreeMap::<&str, Vec<usize>>::new();
    for (key, order) in &orders {
        let of_key = authors.entry(key).or_default();
        for element in *order {
            let writer = writers.remove(&(*key, *element)).filter(|at| history[*at].end != End::Refused);
            let writer =
                writer.ok_or_else(|| format!("{key} has {element} twice, or though it was refused"))?;
            of_key.last().into_iter().for_each(|before| graph[*before].push((writer, "appends before")));
            of_key.push(writer);
            has_effect[writer] = true;
        }
    }
    for (at, access) in accesses(history) {
        let Access::Read(key, read) = access else { continue };
        let (seen, unseen) = authors[&key[..]].split_at(read.len());
        seen.last().into_iter().for_each(|writer| graph[*writer].push((at, "is read by")));
        let unread = writers
            .range((&key[..], 0)..=(&key[..], u64::MAX))
            .map(|(_, at)| at)
            .filter(|at| has_effect[**at]);
        graph[at].extend(unseen.first().into_iter().chain(unread).map(|writer| (*writer, "does not see")));
    }
    add_time(history, &has_effect, &mut graph);
    history.iter().try_for_each(check_own_writes)?;
    let Some(cycle) = shortest_cycle(&graph) else { return Ok(()) };
    let told =
        cycle.into_iter().filter_map(|(at, why)| Some(format!("\n  {:?}\n    {why}", history.get(at)?)));
    Err(format!("a cycle:{} the first", told.collect::<String>()))
}

/// A read sees exactly those appends of its own transaction that stand before it.
fn check_own_writes(one: &Transaction) -> Result<(), String> {
    let all = || one.accesses.iter().enumerate();
    let is_right = all().all(|(at, access)| {
        all().all(|(other, write)| match (access, write) {
            (Access::Read(key, read), Access::Append(to, element)) if key == to => {
                read.contains(element) == (other < at)
            }
            _ => true,
        })
    });
    if is_right { Ok(()) } else { Err(format!("{one:?} does not see its own writes")) }
}

/// Adds the edges of real time, through a chain of all ends, and those of the connections.
fn add_time(history: &[Transaction], has_effect: &[bool], graph: &mut Graph) {
    let end_of = |(at, one): (usize, &Transaction)| {
        if let End::Done(time) = one.end { Some((time, at)) } else { None }
    };
    let mut ends: Vec<(u64, usize)> = history.iter().enumerate().filter_map(end_of).collect();
    ends.sort_unstable();
    for (node, (_, at)) in (history.len()..).zip(&ends) {
        graph[*at].push((node, "ends before"));
        graph[node].extend((node + 1 < history.len() + ends.len()).then_some((node + 1, "")));
    }
    let mut last_done = BTreeMap::new();
    for (at, one) in history.iter().enumerate().filter(|(at, _)| has_effect[*at]) {
        if let Some(before) = ends.partition_point(|(time, _)| *time < one.called).checked_sub(1) {
            graph[history.len() + before].push((at, ""));
        }
        last_done
            .get(&one.connection)
            .into_iter()
            .for_each(|before: &usize| graph[*before].push((at, "was sent before")));
        last_done.extend((one.end != End::Unknown).then_some((one.connection, at)));
    }
}

/// A short cycle, if there is any: its nodes, each with the reason of its edge to the next.
fn shortest_cycle(graph: &Graph) -> Option<Vec<(usize, &'static str)>> {
    let edges = |from: usize| graph[from].iter().filter(move |(to, _)| *to != from);
    let mut entering = vec![0_usize; graph.len()];
    (0..graph.len()).flat_map(edges).for_each(|(to, _)| entering[*to] += 1);
    let mut free: Vec<usize> = (0..graph.len()).filter(|node| entering[*node] == 0).collect();
    while let Some(node) = free.pop() {
        for (to, _) in edges(node) {
            entering[*to] -= 1;
            free.extend((entering[*to] == 0).then_some(*to));
        }
    }
    let through = |start: usize| {
        let (mut reached, mut queue) = (BTreeMap::new(), VecDeque::from([start]));
        while !reached.contains_key(&start) {
            let from = queue.pop_front()?;
            for &(to, why) in edges(from) {
                reached.entry(to).or_insert_with(|| {
                    queue.push_back(to);
                    (from, why)
                });
            }
        }
        let back =
            std::iter::successors(Some(reached[&start]), |(node, _)| (*node != start).then(|| reached[node]));
        Some(back.collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>())
    };
    (0..graph.len()).filter(|node| entering[*node] > 0).filter_map(through).take(50).min_by_key(Vec::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each transaction is its connection, its call, its end, and accesses such as `a+1` and `a=12`.
    fn verdict(text: &str) -> Result<(), String> {
        let access = |word: &&str| {
            let digits: Vec<u64> = word.bytes().skip(2).map(|digit| (digit - b'0').into()).collect();
            let key = word[..1].to_owned();
            if word.contains('+') { Access::Append(key, digits[0]) } else { Access::Read(key, digits) }
        };
        let transaction = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            let end =
                words[2].parse().map_or(if words[2] == "?" { End::Unknown } else { End::Refused }, End::Done);
            let (connection, called) = (words[0].parse().unwrap(), words[1].parse().unwrap());
            Transaction { connection, called, end, accesses: words[3..].iter().map(access).collect() }
        };
        check(&text.split("; ").map(transaction).collect::<Vec<_>>())
    }

    #[test]
    fn histories_that_have_an_order_are_allowed() {
        for text in [
            "1 0 9 a+1 b+2 a=1; 2 1 2 a= b=; 2 3 4 a=1 b=2",
            "1 0 ? a+1 b+2; 2 5 6 a= b=; 1 0 no a+3",
            "1 0 9 a+1; 2 0 9 b+2; 3 0 9 b=2; 3 0 9 a=",
        ] {
            assert_eq!(verdict(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        for (text, evidence) in [
            ("1 0 ? a+1 b+2; 2 5 6 a=1 b=", "is read by"),
            ("1 0 9 a+1; 1 0 9 b+2; 3 0 9 b=2; 3 0 9 a=", "was sent before"),
            ("1 0 1 a+1; 2 2 3 a=", "ends before"),
            ("1 0 9 a= b+1; 2 0 9 b= a+2", "does not see"),
            ("1 0 9 a+1 b+2; 2 0 9 a+3 b+4; 3 0 9 a=13 b=42", "appends before"),
            ("1 0 no a+1; 2 2 3 a=1", "refused"),
            ("1 0 1 a+1; 2 2 3 a=11", "twice"),
            ("1 0 9 a+1 a=", "own writes"),
            ("1 0 9 a+1; 2 0 9 a+2; 3 0 9 a=1; 4 0 9 a=2", "read as"),
        ] {
            assert!(verdict(text).is_err_and(|told| told.contains(evidence)), "{text}: {:?}", verdict(text));
        }
    }
}
