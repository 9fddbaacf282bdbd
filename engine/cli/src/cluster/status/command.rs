//! Asking for a [`Status`], once or until the answer to a [`Question`] is yes.

use super::question::{Question, Verdict};
use super::{Layout, Report, Status, show};
use crate::arguments::settings::Address;
use clap::Args;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tool::connection::client::{Client, ClientError};
use tool::connection::resp::Reply;
use tool::terminal::exit::{Exit, ExitContext, Failure};
use tool::terminal::{output, quantity};

/// How long one node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often `--wait` asks.
const ASK_INTERVAL: Duration = Duration::from_millis(50);

/// Flags of `ringraft status`.
#[derive(Debug, Clone, Args)]
pub struct StatusArgs {
    /// Client addresses; the first that answers is shown
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:6101")]
    #[arg(value_parser = Address::of_target)]
    pub target: Vec<Address>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Wait until every group has a leader and the node has caught up, or until --check or --may-stop passes; exit code 4
    /// if that takes longer
    #[arg(long, value_name = "TIME", value_parser = quantity::parse_duration)]
    pub wait: Option<Duration>,
}

/// Runs `ringraft status`.
///
/// # Errors
/// [`Exit::Unavailable`]: no node answered. [`Exit::Timeout`]: `--wait` ran out; what is known is printed.
pub fn run(args: &StatusArgs) -> Result<(), Failure> {
    answer(args, None)
}

/// Runs `ringraft status`, whose exit code answers `question`. Without one, `--wait` asks whether the node is ready.
pub(crate) fn answer(args: &StatusArgs, question: Option<Question>) -> Result<(), Failure> {
    let targets = resolve(&args.target)?;
    let (mut report, mut verdict) = match args.wait {
        None => look(&targets, question.unwrap_or(Question::Answers))?,
        Some(wait) => wait_for(&targets, question.unwrap_or(Question::Ready), wait, || false)?,
    };
    gather_differences(&mut report);
    if let (Some(Question::Serves), Some(difference)) =
        (question, report.machine.as_ref().and_then(|machine| machine.differs.first()))
    {
        verdict = verdict.and(Err(Failure::failed(difference.to_string())));
    }
    match question {
        _ if args.json => output::print_json(&report)?,
        Some(Question::MayStop(node)) if verdict.is_ok() => {
            output::print(format!("node {node} may be stopped"))?
        }
        Some(Question::MayStop(_)) => {}
        _ => {
            let slot_move = report.table.and_then(|table| table.move_text());
            let notes = report
                .machine
                .iter()
                .map(ToString::to_string)
                .chain(report.behind)
                .chain(report.sick)
                .chain(slot_move)
                .chain(report.placing.iter().flat_map(super::PlacingStatus::lines));
            output::print(show::tables(
                &report.status,
                &report.first_keys,
                notes.reduce(|one, next| format!("{one}\n{next}")).as_deref(),
            ))?
        }
    }
    verdict
}

/// Resolves the addresses of a command's targets.
///
/// # Errors
/// [`Exit::Unavailable`]: a host has no address.
pub(crate) fn resolve(targets: &[Address]) -> Result<Vec<SocketAddr>, Failure> {
    targets.iter().map(|target| target.resolve().exit(Exit::Unavailable)).collect()
}

/// Asks the targets in turn; the first answer counts.
///
/// # Errors
/// [`Exit::Unavailable`] with what each target said.
pub fn fetch(targets: &[SocketAddr]) -> Result<Status, Failure> {
    look(targets, Question::Answers).map(|(report, _)| report.status)
}

/// The groups as the first target that answers knows them.
pub(crate) fn layout(targets: &[SocketAddr]) -> Result<Layout, Failure> {
    look(targets, Question::Answers).map(|(report, _)| Layout::of(report))
}

/// The replicas of each node, as the first target that answers knows them.
pub(crate) fn placing(targets: &[SocketAddr]) -> Result<Option<super::PlacingStatus>, Failure> {
    look(targets, Question::Answers).map(|(report, _)| report.placing)
}

/// The machine of the first target that answers. `None`: it serves Redis.
pub(crate) fn machine(targets: &[SocketAddr]) -> Result<Option<super::machine::MachineStatus>, Failure> {
    let (mut report, _) = look(targets, Question::Answers)?;
    gather_differences(&mut report);
    Ok(report.machine)
}

/// Adds the replicas that differ on the other nodes that answer. Each node knows only of its own.
fn gather_differences(Report { status, machine, .. }: &mut Report) {
    let Some(machine) = machine else { return };
    for node in status.nodes.iter().filter(|node| node.reachable && node.id != status.node) {
        let address =
            node.client.as_deref().and_then(|client| Address::of_target(client).ok()?.resolve().ok());
        let report = address
            .and_then(|address| ask(address).ok())
            .filter(|report| report.status.cluster == status.cluster);
        machine
            .differs
            .extend(report.and_then(|report| report.machine).into_iter().flat_map(|theirs| theirs.differs));
    }
}

/// A node's report, and the answer to a question: yes, or the reason for a no.
type Answer = (Report, Result<(), Failure>);

/// Asks the targets in turn until one decides `question`. If none does, the first report counts.
fn look(targets: &[SocketAddr], question: Question) -> Result<Answer, Failure> {
    let (mut reasons, mut doubted) = (Vec::new(), None);
    for target in targets {
        match ask(*target) {
            Ok(report) => match question.judge(*target, &report) {
                Verdict::Yes => return Ok((report, Ok(()))),
                Verdict::No(failure) => return Ok((report, Err(failure))),
                Verdict::Doubt(failure) => doubted = doubted.or(Some((report, Err(failure)))),
            },
            Err(error @ ClientError::Link { .. }) => reasons.push(error.to_string()),
            Err(ClientError::Refused(text))
                if text.starts_with("LOADING") || text.starts_with("ERR max number of clients") =>
            {
                reasons.push(format!("{target}: {text}"));
            }
            Err(error) => {
                return Err(Failure::failed(format!("{target} does not answer RINGRAFT STATUS: {error}")));
            }
        }
    }
    doubted.ok_or_else(|| Failure::unavailable(format!("no status: {}", reasons.join("; "))))
}

fn ask(target: SocketAddr) -> Result<Report, ClientError> {
    Client::connect(target, ANSWER_TIMEOUT)?.ask(&[b"RINGRAFT", b"STATUS"], |reply| match reply {
        Reply::Bulk(json) => serde_json::from_slice(json).map_err(|error| format!("odd status: {error}")),
        other => Err(format!("a status was expected, not {other:?}")),
    })
}

/// Asks again and again until every group has a leader, `wait` has passed, or `stop` says so.
///
/// # Errors
/// [`Exit::Timeout`]; or [`Exit::Failed`] when a target answers, but not with a status.
pub fn wait_for_leaders(
    targets: &[SocketAddr],
    wait: Duration,
    stop: impl Fn() -> bool,
) -> Result<Status, Failure> {
    let (report, verdict) = wait_for(targets, Question::Led, wait, stop)?;
    verdict.map(|()| report.status)
}

/// Asks again and again until the answer to `question` is yes, `wait` has passed, or `stop` says so.
fn wait_for(
    targets: &[SocketAddr],
    question: Question,
    wait: Duration,
    stop: impl Fn() -> bool,
) -> Result<Answer, Failure> {
    let deadline = Instant::now() + wait;
    let late = |failure: Failure| Failure::timeout(format!("after {wait:?}: {}", failure.error));
    loop {
        let answer = match look(targets, question) {
            Ok((report, Ok(()))) => return Ok((report, Ok(()))),
            // No wait teaches an older release this answer.
            Ok(answer)
                if matches!((question, targets, &answer.0.stops), (Question::MayStop(_), [_], None)) =>
            {
                return Ok(answer);
            }
            Ok((report, Err(failure))) => Ok((report, Err(late(failure)))),
            Err(failure) if failure.exit == Exit::Unavailable => Err(late(failure)),
            Err(failure) => return Err(failure),
        };
        if stop() || Instant::now() >= deadline {
            return answer;
        }
        std::thread::sleep(ASK_INTERVAL.min(deadline.saturating_duration_since(Instant::now())));
    }
}
