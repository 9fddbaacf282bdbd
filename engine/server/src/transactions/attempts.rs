//! From the requests of a transaction to their replies. An attempt that fails has had no effect, and its clients do not see it.

use std::cell::Cell;
use std::time::Duration;

use net::resp::reply;
use net::steps::Grant;
use raft::Time;
use redis::Command;
use redis::cross_group::{
    Arena, Borrowed, Clocks, Copied, Need, Needs, Sending, Settled, Window, copy_loan, for_each_loan,
};

use super::passes::{Fetcher, HeldDecider, Run, Waiting};
use super::ranking::Predecessors;
use super::{Carrier, Company, Item, Output};
use crate::kv::removals::only_removes;
use node::request::{Outcome, Ticket};
use node::shard::answers::SPECULATIVE_BYTES_MAX;
use node::transactions::commit::{self, Verdict, Writes};
use node::transactions::{Granted, MALFORMED, Trouble};

/// A transaction begins anew this often even after its deadline, and this often while others are served.
const RETRIES_MIN: u32 = 16;
const RETRIES_MAX: u32 = 256;

/// The pause after a step has failed.
const PAUSE: Duration = Duration::from_millis(20);

/// A shard sends no commands for this long once that has failed, so that a load which sets deadlines wastes few attempts.
const BORROWING_TIME: Duration = Duration::from_millis(100);

/// Makes attempts until each request is answered or given back.
pub(super) async fn coordinate(link: &Carrier, mut items: Vec<Item>, mut patience: Duration) {
    link.begin_anew();
    let waited = Cell::default();
    for retries in 0.. {
        if items.iter().any(|item| item.is_outdated(&link.ranges.borrow())) {
            return give_back(link, items, Company::Any);
        }
        let (began, ranges) = (link.now(), link.ranges.borrow().clone());
        let attempt = match items.iter().all(Item::is_query) {
            true => query(link, &mut items, patience).await,
            false => Box::pin(write(link, &mut items, Waiting { patience, waited: &waited })).await,
        };
        let Err(mut trouble) = attempt else { return };
        // The connections that must wait stay together. Apart they would wait for each other too.
        let is_one = lesser_company(&items) != Some(Company::Connection);
        if trouble == Trouble::Slow
            && (is_one || keep_hindered(link, &mut items, Ticket::is_of_same_connection))
        {
            link.hindering.take();
            trouble = link.wait_without_locks().await;
            patience = 2 * link.now().saturating_sub(began);
        }
        tracing::debug!(id = ?link.id.get(), ?trouble, retries, "an attempt of a transaction has failed");
        let is_in_time = items.iter().any(|item| link.now() < item.deadline);
        let is_down = matches!(trouble, Trouble::Failed(Outcome::Refused | Outcome::Unknown))
            && !is_in_time
            && (lesser_company(&items).is_none()
                || runtime::mutant!("pipeline.fails_whole")
                || keep_hindered(link, &mut items, Ticket::is_with));
        let retries_max = if link.now() < link.shard.patient_until.get() { RETRIES_MAX } else { RETRIES_MIN };
        link.begin_anew();
        match (trouble, lesser_company(&items)) {
            (Trouble::Lost, _) if is_in_time || retries < retries_max => {}
            (Trouble::Failed(Outcome::Outdated), _) if *link.ranges.borrow() != ranges => {}
            (Trouble::Failed(Outcome::Refused | Outcome::Unknown | Outcome::Outdated), _)
            | (Trouble::Failed(Outcome::Busy), None)
                if is_in_time =>
            {
                link.pause(PAUSE).await
            }
            _ if is_down => {
                return fail(link, &mut items, Outcome::Refused);
            }
            (_, Some(company)) => return give_back(link, items, company),
            (Trouble::Heavy, None) => return give_back(link, items, Company::Command),
            (Trouble::Failed(outcome), None) => return fail(link, &mut items, outcome),
            (Trouble::Lost | Trouble::Slow, None) => return fail(link, &mut items, Outcome::Busy),
        }
        link.shard.put(Output::Retried);
    }
}

/// The company in which some requests are parted. `None`: they are one command.
fn lesser_company(items: &[Item]) -> Option<Company> {
    let (first, last) = (items.first()?.to, items.last()?.to);
    (!first.is_with(last)).then_some(if first.is_of_same_connection(last) {
        Company::Command
    } else {
        Company::Connection
    })
}

/// Keeps the runs of requests that need a hindering group, and gives the others back. False: no run is known to, and all are kept.
fn keep_hindered(link: &Carrier, items: &mut Vec<Item>, is_run: fn(Ticket, Ticket) -> bool) -> bool {
    let (groups, ranges, mut kept) = (link.hindering.borrow(), link.ranges.borrow(), Vec::new());
    for run in items.chunk_by(|one, next| is_run(one.to, next.to)) {
        kept.extend(std::iter::repeat_n(run.iter().any(|item| item.needs_any(&groups, &ranges)), run.len()));
    }
    let (has_any, mut kept) = (kept.contains(&true), kept.into_iter());
    give_back(link, items.extract_if(.., |_| has_any && kept.next() == Some(false)).collect(), Company::Any);
    has_any
}

pub(super) fn give_back(link: &Carrier, items: Vec<Item>, company: Company) {
    for item in items {
        link.shard.put(Output::Back(Item { company: company.min(item.company), ..item }));
    }
}

fn answer(link: &Carrier, items: &mut Vec<Item>, answers: impl Iterator<Item = (Outcome, Vec<u8>)>) {
    link.has_answered.set(true);
    let outputs =
        items.drain(..).zip(answers).map(|(item, (outcome, bytes))| Output::Answer(item.to, outcome, bytes));
    link.shard.outputs.borrow_mut().extend(outputs);
}

fn fail(link: &Carrier, items: &mut Vec<Item>, outcome: Outcome) {
    answer(link, items, std::iter::repeat((outcome, Vec::new())));
}

/// Has each query answered by its own group, under shared locks. If a key expires between the times of two groups, the next attempt
/// borrows the keys.
async fn query(link: &Carrier, items: &mut Vec<Item>, patience: Duration) -> Result<(), Trouble> {
    let (mut needs, mut replies) = (Needs::default(), vec![Vec::new(); items.len()]);
    let (mut latest_ms, mut until_ms, mut is_whole) = (0, u64::MAX, false);
    for (place, item) in items.iter().enumerate() {
        let own = Command::decode(&item.bytes).ok().and_then(|command| command.claim()).ok_or(MALFORMED)?;
        runtime::pulse::work(2 * own.numbers.len() as u64);
        let claim = needs.claim(item.group);
        claim.is_whole |= own.is_whole;
        is_whole |= own.is_whole;
        claim.numbers.extend(own.numbers);
        let bytes_max = if item.to.is_speculative() { SPECULATIVE_BYTES_MAX } else { u32::MAX as usize };
        needs.add(item.group, Need::Answer { place, bytes_max, query: &item.bytes });
    }
    while !needs.is_empty() {
        for Granted { group, needs: asked, answer } in link.lock(needs.take_round(), true, patience).await? {
            let (grant, loans) = Grant::split(&answer).ok_or(MALFORMED)?;
            let left = for_each_loan(&asked, loans, |need, loan| {
                let Need::Answer { place, .. } = need else { return None };
                replies.get_mut(place).map(|reply| copy_loan(loan, reply))
            });
            needs.put_back(group, left.ok_or(MALFORMED)?);
            latest_ms = grant.time_ms.saturating_sub(grant.ahead_ms).max(latest_ms);
            until_ms = grant.until_ms.saturating_sub(grant.ahead_ms).min(until_ms);
        }
    }
    if until_ms <= latest_ms && !is_whole && !runtime::mutant!("time.differs_within_a_read") {
        items.iter_mut().for_each(|item| item.is_timed = true);
        return Err(Trouble::Lost);
    }
    // A leader without a quorum grants shared locks too, and must not hold up the connections that do not need it.
    let is_shared =
        lesser_company(items) == Some(Company::Connection) && !runtime::mutant!("pipeline.waits_for_release");
    link.release_by(if is_shared { link.now() + patience } else { Time::NEVER }).await?;
    let ended = |reply: Vec<u8>| (if reply.is_empty() { Outcome::TooLong } else { Outcome::Done }, reply);
    answer(link, items, replies.into_iter().map(ended));
    Ok(())
}

/// Runs the requests in their groups or on borrowed keys, and commits their changes.
async fn write(link: &Carrier, items: &mut Vec<Item>, waiting: Waiting<'_>) -> Result<(), Trouble> {
    let (shard, mut run) = (&link.shard, Run::new(link));
    let (Settled { mut replies, published, changes, tells_time }, clocks) = match plan_sending(link, items) {
        Some(sending) => send_and_run(link, sending, waiting.patience).await?,
        None => borrow_and_run(link, &mut run, items, waiting).await?,
    };
    let predecessors = Predecessors::of(link, &replies).await?;
    let prepared = if items.iter().all(|item| item.refusal.is_some()) {
        // A refusal needs no proof that the locks have held.
        link.begin_anew();
        Vec::new()
    } else if changes.by_group.is_empty() && !tells_time && predecessors.is_none() {
        link.release().await?;
        Vec::new()
    } else {
        let removes = |item: &Item| Command::decode(&item.bytes).is_ok_and(|command| only_removes(&command));
        let only_removes = changes.growth == 0 || items.iter().all(removes);
        for copied in changes.copied {
            copy(link, copied).await?;
        }
        let writes = Writes { by_group: changes.by_group, growth: changes.growth, only_removes };
        let time_in = |group| (clocks.time_ms(group), clocks.ahead_of(group));
        let Verdict::Committed(groups) = commit::prepare(link, writes, time_in).await? else {
            fail(link, items, Outcome::Unknown);
            return Ok(());
        };
        groups
    };
    run.decider.into_iter().for_each(HeldDecider::confirm);
    if let Some(predecessors) = predecessors {
        predecessors.rank(link, &mut replies);
    }
    for (place, words) in items.iter().enumerate().filter_map(|(at, item)| Some((at, item.refusal.as_ref()?)))
    {
        replies.insert(place, Vec::new());
        reply::error(&mut replies[place], format_args!("{words}"));
    }
    if shard.has_caches.get()
        && items[0].to.origin.is_none()
        && lesser_company(items) != Some(Company::Connection)
    {
        link.writer.set(items[0].to.socket);
    }
    // The Commits go first, so that the next requests of these clients meet no lock.
    commit::send_commits(link, &prepared);
    // What a node knows of whole groups, such as their scripts, changes with the Commits too.
    if shard.has_caches.get() || link.claims.borrow().values().any(|claim| claim.is_whole) {
        commit::hasten_commits(link, &prepared);
        commit::await_commits(link).await;
    }
    published.into_iter().map(Output::Published).chain(run.calls).for_each(|output| shard.put(output));
    answer(link, items, replies.into_iter().map(|reply| (Outcome::Done, reply)));
    commit::await_commits(link).await;
    Ok(())
}

/// The commands that the groups can run by themselves, if all can.
fn plan_sending(link: &Carrier, items: &[Item]) -> Option<Sending> {
    (link.now() >= link.shard.borrows_until.get() && items.iter().all(|item| item.refusal.is_none()))
        .then_some(())?;
    Sending::plan(items.iter().map(|item| &item.bytes[..]), &link.ranges.borrow(), &link.shard.tuning.get())
}

/// Has the groups find the result of their commands, and returns it with the time at which it holds.
async fn send_and_run(
    link: &Carrier,
    mut sending: Sending,
    patience: Duration,
) -> Result<(Settled, Clocks), Trouble> {
    while !sending.needs.is_empty() {
        for Granted { group, needs, answer } in link.lock(sending.needs.take_round(), false, patience).await?
        {
            sending.take_answer(group, &needs, &answer).ok_or(MALFORMED)?;
        }
    }
    sending.settle().ok_or_else(|| {
        runtime::mark!("sending.borrows_after_all");
        link.shard.borrows_until.set(link.now() + BORROWING_TIME);
        Trouble::Lost
    })
}

/// Finds the same on borrowed keys. The loans end with it.
async fn borrow_and_run(
    link: &Carrier,
    run: &mut Run<'_>,
    items: &mut Vec<Item>,
    waiting: Waiting<'_>,
) -> Result<(Settled, Clocks), Trouble> {
    let (shard, tuning) = (&link.shard, link.shard.tuning.get());
    let seed = redis::hash::sip13(&link.id.get().nonce.to_le_bytes());
    let (arena, fetcher) = (Arena::default(), Fetcher::new(link, waiting, lesser_company(items).is_none()));
    let (ranges, libraries) = (link.ranges.borrow().clone(), shard.libraries.borrow().clone());
    let mut borrowed = Borrowed::new((&arena, &fetcher), ranges, tuning.limits, seed, libraries);
    borrowed.level = tuning.level;
    for item in items.iter() {
        borrowed.foresee(&item.bytes, &item.watched, &tuning.settings, &shard.texts);
    }
    let settled = run.settle(&fetcher, &mut borrowed, items).await?;
    shard.libraries.replace(borrowed.digested_libraries());
    let mut watched = borrowed.watched_numbers();
    watched.sort_unstable();
    for (group, number) in watched {
        link.claims.borrow_mut().entry(group).or_default().numbers.push(number);
    }
    Ok((settled, borrowed.clocks()))
}

/// Copies the parts of a value, one window at a time.
async fn copy(link: &Carrier, Copied { from: source, id, to, value }: Copied) -> Result<(), Trouble> {
    let (mut next, mut needs) = (Some(0), Needs::default());
    while let Some(from) = next {
        needs.add(source, Need::Parts { id, from, bytes: link.coordinator.piece_bytes / 4 });
        let granted = link.lock(needs.take_round(), false, Duration::ZERO).await?;
        let window =
            granted.first().and_then(|granted| Window::decode(Grant::split(&granted.answer)?.1.next()?));
        let Window { last, items } = window.ok_or(MALFORMED)?;
        next = last.checked_add(1);
        commit::send_piece(link, to, value, items).await?;
    }
    Ok(())
}
