//! [`Clients`] without a shard: the tests play the sockets and the groups.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raft::{GroupId, Time};
use redis::notice::Notice;
use redis::waiting::{Home, News, Waiter};
use runtime::SocketId;

use super::Clients;
use super::bundling::Bundling;
use super::connection::errors::{REFUSED, STOPPING, UNKNOWN};
use super::connection::pace::INITIAL_WINDOW;
use super::connection::replies::SLICE_BYTES;
use super::connection::reply_room::ReplyRoom;
use super::shared::Shared;
use node::base::address::Peer;
use node::base::io::{Action, ClientData};
use node::directory::Contact;
use node::options::{Options, Rounds};
use node::request::{Kind, Outcome, RequestHead};
use node::shard::front::{Front, StopAction};
use node::start::{Config, Prepared, open_data_dir};
use redis::Broadcast;

/// A group's answer to a blocking command that has to wait, with ticket 1.
const WAITS: &[u8] = b"@\x01";

/// An [`Action`] without its socket.
#[derive(Debug, PartialEq, Eq)]
enum Did {
    Receive,
    Pause,
    Send(String),
    Measure,
    Finish,
    Close,
}

fn send(bytes: &[u8]) -> Did {
    Did::Send(String::from_utf8_lossy(bytes).into_owned())
}

/// The clients of a shard with one group, and one connection to them.
struct Fixture {
    clients: Clients,
    socket: SocketId,
    /// The waiter of the first blocking command.
    waiter: Waiter,
    now: Time,
    actions: Vec<Action>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let (data, cluster) = (dir.path().to_path_buf(), vec!["1=127.0.0.1:7101".parse::<Peer>().unwrap()]);
        let options =
            Options { node: 1, data, cluster, shards: Some(1), groups: Some(1), ..Options::default() };
        let config = Config::from(options).with_protocol(super::protocol());
        let data_dir = open_data_dir(&config, &mut node::data_dir::system_random).unwrap();
        let settings = Prepared::new(&config, data_dir).unwrap().settings(0, &config, [7; 24]);
        settings.directory.raise_level(settings.supports);
        settings.directory.access.settle();
        let mut fixture = Fixture {
            clients: Clients::new(&settings, Arc::new(Shared::new(1))),
            socket: SocketId::simulated(1, 1),
            waiter: Waiter { home: Home { node: 1, shard: 0, start: settings.seed }, number: 1 },
            now: Time(1_000_000),
            actions: Vec::new(),
            _dir: dir,
        };
        fixture.accept(fixture.socket);
        assert_eq!(fixture.flush(), [Did::Receive]);
        fixture
    }

    fn accept(&mut self, socket: SocketId) {
        let address = ([127, 0, 0, 1], 1).into();
        self.clients.accept(self.now, socket, [address, address], &mut self.actions);
    }

    /// Passes in bytes from the client and returns the turn's requests.
    fn receive(&mut self, bytes: &[u8]) -> Vec<RequestHead> {
        self.clients.on_data(self.socket, ClientData::Owned(bytes.to_vec()));
        self.plan()
    }

    /// The first half of a turn: from the input to requests.
    fn plan(&mut self) -> Vec<RequestHead> {
        self.clients.begin_turn(self.now);
        self.clients.gather_input();
        let mut heads = Vec::new();
        self.clients.offer_requests(&mut |requests| heads.extend(requests.iter().map(|(head, _)| **head)));
        heads
    }

    fn answer(&mut self, request: &RequestHead, outcome: Outcome, bytes: &[u8]) {
        self.clients.handle_answer(request.reply_to.ticket().unwrap(), outcome, bytes.into());
    }

    /// The end of a turn. Its sends stay in flight until [`Fixture::complete_send`].
    fn flush(&mut self) -> Vec<Did> {
        self.clients.record_answered(|| self.now);
        self.clients.send_replies(self.now, &mut self.actions);
        let did = |action| match action {
            Action::Receive { .. } => Did::Receive,
            Action::Pause { .. } => Did::Pause,
            Action::Send { parts, .. } => {
                send(&parts.iter().flat_map(|part| part.bytes().to_vec()).collect::<Vec<u8>>())
            }
            Action::Finish { .. } => Did::Finish,
            Action::Close { .. } => Did::Close,
            Action::Measure { .. } => Did::Measure,
            _ => panic!("an action that no test expects"),
        };
        self.actions.drain(..).map(did).collect()
    }

    fn complete_send(&mut self) {
        self.clients.on_sent(self.socket, Vec::new());
    }

    /// Sends a blocking command and has the group say that it must wait.
    fn block(&mut self, commands: &[u8]) {
        let [attempt] = self.receive(commands)[..] else { panic!("one attempt") };
        self.answer(&attempt, Outcome::Done, WAITS);
        assert_eq!(self.flush(), []);
        assert!(self.plan().is_empty(), "later commands wait");
    }
}

#[test]
fn replies_leave_in_the_order_of_commands() {
    let mut fixture = Fixture::new();
    let [set, get] = fixture.receive(b"SET k v\r\nPING\r\nGET k\r\n")[..] else { panic!("two requests") };
    assert_eq!((set.group, set.kind, get.kind), (GroupId(1), Kind::Write, Kind::Read));
    fixture.answer(&get, Outcome::Done, b"$1\r\nv\r\n");
    assert_eq!(fixture.flush(), [], "the SET is unanswered");
    fixture.answer(&set, Outcome::Done, b"+OK\r\n");
    assert_eq!(fixture.flush(), [send(b"+OK\r\n+PONG\r\n$1\r\nv\r\n")]);
    fixture.complete_send();
    assert!(!fixture.clients.owes_answers());
}

#[test]
fn a_reply_has_the_protocol_in_which_its_command_was_sent() {
    let mut fixture = Fixture::new();
    for (switch, null) in [("HELLO 3", "$-1\r\n"), ("RESET", "_\r\n")] {
        let [get] = fixture.receive(format!("GET k\r\n{switch}\r\n").as_bytes())[..] else {
            panic!("one read")
        };
        fixture.answer(&get, Outcome::Done, b"$-1\r\n");
        assert_eq!(fixture.flush(), [send(null.as_bytes())]);
        fixture.complete_send();
        assert!(fixture.plan().is_empty());
        assert!(
            matches!(&fixture.flush()[..], [Did::Send(reply)] if reply.starts_with(['%', '+'])),
            "{switch}"
        );
        fixture.complete_send();
    }
}

#[test]
fn a_returning_node_closes_a_subscriber_that_lacks_the_login_of_a_new_password() {
    for has_old_users in [false, true] {
        let mut fixture = Fixture::new();
        fixture.receive(b"SUBSCRIBE news\r\n");
        fixture.flush();
        fixture.clients.has_old_users = has_old_users;
        let mut valid = fixture.clients.directory.access.valid();
        valid.setup = valid.setup.with_passwords(vec![net::password::Password::from_bytes([1; 32])]);
        valid.version += 1;
        fixture.clients.put_in_force(&valid, &mut fixture.actions);
        // A connection that is older than the password stays, as in Redis.
        assert_eq!(fixture.flush().contains(&Did::Close), has_old_users);
    }
}

#[test]
fn a_command_may_arrive_over_several_turns() {
    let mut fixture = Fixture::new();
    assert!(fixture.receive(b"*2\r\n$3\r\nGE").is_empty());
    assert_eq!(fixture.flush(), []);
    assert_eq!(fixture.receive(b"T\r\n$1\r\nk\r\n").len(), 1);
}

#[test]
fn an_answer_after_its_deadline_is_ignored() {
    let mut fixture = Fixture::new();
    let set = fixture.receive(b"SET k v\r\n")[0];
    fixture.answer(&set, Outcome::Unknown, b"");
    fixture.answer(&set, Outcome::Done, b"+OK\r\n");
    assert_eq!(fixture.flush(), [send(UNKNOWN)]);
}

#[test]
fn a_client_that_is_done_sending_still_gets_its_replies() {
    let mut fixture = Fixture::new();
    let set = fixture.receive(b"SET k v\r\n")[0];
    fixture.clients.on_ended(fixture.socket, true, &mut fixture.actions);
    assert_eq!(fixture.flush(), []);
    fixture.answer(&set, Outcome::Done, b"+OK\r\n");
    assert_eq!(fixture.flush(), [send(b"+OK\r\n")]);
    fixture.complete_send();
    assert_eq!(fixture.flush(), [Did::Close]);
}

#[test]
fn a_long_pipeline_waits_for_answers() {
    let mut fixture = Fixture::new();
    let requests = fixture.receive(&b"SET k v\r\n".repeat(INITIAL_WINDOW + 10));
    assert_eq!(requests.len(), INITIAL_WINDOW);
    assert_eq!(fixture.flush(), [Did::Pause]);
    assert!(!fixture.clients.has_more() && fixture.plan().is_empty());
    fixture.answer(&requests[0], Outcome::Done, b"+OK\r\n");
    assert_eq!(fixture.flush(), [send(b"+OK\r\n"), Did::Receive]);
    assert!(fixture.clients.has_more());
    assert_eq!(fixture.plan().len(), 2, "one for the answer, one for the wider window");
}

#[test]
fn commands_wait_while_a_large_reply_is_unread() {
    let mut fixture = Fixture::new();
    let get = fixture.receive(b"GET k\r\n")[0];
    let mut value = Vec::new();
    net::resp::reply::bulk(&mut value, &vec![b'v'; 2 << 20]);
    fixture.answer(&get, Outcome::Done, &value);
    assert!(fixture.flush() == [send(&value[..SLICE_BYTES]), Did::Pause]);
    assert!(fixture.receive(b"GET k\r\n").is_empty());
    assert_eq!(fixture.flush(), []);
    fixture.complete_send();
    assert!(fixture.flush() == [send(&value[SLICE_BYTES..2 * SLICE_BYTES])]);
    fixture.complete_send();
    assert_eq!(fixture.flush(), [send(&value[2 * SLICE_BYTES..]), Did::Receive]);
    assert_eq!(fixture.plan().len(), 1);
}

#[test]
fn a_blocked_client_tries_again_in_its_turn_and_then_goes_on() {
    let mut fixture = Fixture::new();
    fixture.block(b"BLPOP list 0\r\nSET k v\r\n");
    fixture.clients.on_notices(GroupId(1), &[Notice::Waiter(fixture.waiter, News::Turn)]);
    assert!(fixture.clients.has_more());
    let [attempt] = fixture.plan()[..] else { panic!("one attempt") };
    let popped = b"*2\r\n$4\r\nlist\r\n$1\r\nx\r\n";
    fixture.answer(&attempt, Outcome::Done, popped);
    assert_eq!(fixture.flush(), [send(popped)]);
    assert_eq!(fixture.plan().len(), 1, "the SET");
}

#[test]
fn a_message_passes_a_parked_command_and_waits_for_an_attempt() {
    let mut fixture = Fixture::new();
    let [get, attempt] = fixture.receive(b"GET k\r\nBLPOP list 0\r\n")[..] else { panic!("two requests") };
    let index = fixture.clients.connections.find(fixture.socket).unwrap();
    fixture.clients.connections.push_message(index, b">first");
    fixture.answer(&attempt, Outcome::Done, WAITS);
    assert_eq!(fixture.flush(), [], "the read is under way");
    fixture.answer(&get, Outcome::Done, b"+v\r\n");
    assert_eq!(fixture.flush(), [send(b"+v\r\n>first")]);
    fixture.complete_send();
    fixture.clients.on_notices(GroupId(1), &[Notice::Waiter(fixture.waiter, News::Turn)]);
    let attempt = fixture.plan()[0];
    fixture.clients.connections.push_message(index, b">second");
    assert_eq!(fixture.flush(), []);
    fixture.answer(&attempt, Outcome::Done, b"+x\r\n");
    assert_eq!(fixture.flush(), [send(b"+x\r\n>second")]);
}

#[test]
fn a_blocked_client_times_out_and_leaves_its_queue() {
    let mut fixture = Fixture::new();
    fixture.block(b"BLPOP list 1\r\n");
    fixture.now = fixture.now + Duration::from_millis(1001);
    fixture.clients.begin_turn(fixture.now);
    fixture.clients.tick(&mut fixture.actions);
    assert_eq!(fixture.flush(), [send(b"*-1\r\n")]);
    let [leave] = fixture.plan()[..] else { panic!("one request") };
    assert_eq!(leave.kind, Kind::Write);
    fixture.answer(&leave, Outcome::Done, b"+OK\r\n");
    fixture.complete_send();
    assert_eq!(fixture.flush(), [], "its answer is dropped");
}

#[test]
fn a_time_out_waits_for_the_earlier_ones_and_yields_to_a_turn() {
    let mut fixture = Fixture::new();
    let tick = |fixture: &mut Fixture| {
        fixture.now = fixture.now + Duration::from_millis(1001);
        fixture.clients.begin_turn(fixture.now);
        fixture.clients.tick(&mut fixture.actions);
        fixture.flush()
    };
    fixture.block(b"BLPOP list 1\r\n");
    for slot in [2, 3] {
        fixture.socket = SocketId::simulated(slot, 1);
        fixture.accept(fixture.socket);
        fixture.flush();
        fixture.block(b"BLPOP list 2\r\n");
    }
    assert_eq!(tick(&mut fixture), [send(b"*-1\r\n")]);
    fixture.clients.on_sent(SocketId::simulated(1, 1), Vec::new());
    let leave = fixture.plan()[0];
    assert_eq!(tick(&mut fixture), [], "the first has not left its queue yet");
    fixture.answer(&leave, Outcome::Done, b"+OK\r\n");
    fixture
        .clients
        .on_notices(GroupId(1), &[Notice::Waiter(Waiter { number: 2, ..fixture.waiter }, News::Turn)]);
    let attempt = fixture.plan()[0];
    fixture.answer(&attempt, Outcome::Done, b"+job\r\n");
    fixture.clients.tick(&mut fixture.actions);
    assert_eq!(fixture.flush(), [send(b"+job\r\n"), send(b"*-1\r\n")]);
}

#[test]
fn a_stopping_node_refuses_new_requests_and_answers_the_earlier_ones() {
    let mut fixture = Fixture::new();
    let set = fixture.receive(b"SET k v\r\n")[0];
    fixture.clients.drain();
    assert!(fixture.receive(b"SET k w\r\nPING\r\n").is_empty());
    fixture.answer(&set, Outcome::Done, b"+OK\r\n");
    assert_eq!(fixture.flush(), [send(&[b"+OK\r\n", STOPPING, b"+PONG\r\n"].concat())]);
    assert!(fixture.clients.owes_answers());
    fixture.complete_send();
    assert!(!fixture.clients.owes_answers());
    fixture.clients.finish_all(fixture.now, &mut fixture.actions);
    assert!(!fixture.clients.stop(StopAction::Close, &mut fixture.actions), "no connection is left");
    assert_eq!(fixture.flush(), [Did::Finish, Did::Close]);
}

#[test]
fn a_paused_command_counts_once() {
    let mut fixture = Fixture::new();
    let pause = |ms| Broadcast::Pause { ms, holds_reads: true };
    fixture.clients.on_broadcast(&pause(60_000));
    assert!(fixture.receive(b"SET k v\r\n").is_empty());
    fixture.flush();
    fixture.clients.on_broadcast(&pause(0));
    fixture.flush();
    assert_eq!(fixture.plan().len(), 1);
    assert_eq!(fixture.clients.connections.metrics().commands_total.get(), 1);
}

#[test]
fn a_command_that_a_limit_refuses_counts_as_failed() {
    let mut fixture = Fixture::new();
    fixture.clients.drain();
    assert!(fixture.receive(b"SET k v\r\n").is_empty());
    assert_eq!(fixture.flush(), [send(STOPPING)]);
    fixture.complete_send();
    fixture.receive(b"INFO commandstats\r\n");
    let [Did::Send(info)] = &fixture.flush()[..] else { panic!("one reply") };
    let set = info.lines().find(|line| line.starts_with("cmdstat_set:"));
    assert!(set.is_some_and(|line| line.ends_with("failed_calls=1")), "{info}");
}

#[test]
fn a_stopping_node_ends_blocking_commands_and_rejects_new_connections() {
    let mut fixture = Fixture::new();
    fixture.block(b"BLPOP list 0\r\n");
    fixture.clients.drain();
    assert_eq!(fixture.flush(), [Did::Finish], "a blocked command gets no error");
    let late = SocketId::simulated(2, 1);
    fixture.accept(late);
    assert_eq!(fixture.flush(), [send(STOPPING)]);
    fixture.clients.on_sent(late, Vec::new());
    assert_eq!(fixture.flush(), [Did::Close]);
    assert!(!fixture.clients.has_socket(late));
}

#[test]
fn workers_get_time_and_no_further_job_before_a_stop() {
    let mut fixture = Fixture::new();
    assert!(fixture.clients.hold_pops().is_zero(), "a node without workers stops at once");
    assert!(fixture.receive(b"BLPOP list 0\r\n").is_empty(), "no group is asked");
    assert!(!fixture.clients.hold_pops().is_zero());
    fixture.clients.drain();
    assert_eq!(fixture.flush(), [Did::Finish]);
}

/// A node that closes connections, with this contact.
fn closing(contact: Contact) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.clients.connections.service.closes = true;
    fixture.clients.follow_contact(contact);
    fixture
}

#[test]
fn a_closing_node_serves_while_it_hands_over_and_then_answers_only_what_it_took() {
    let mut fixture = closing(Contact::Steady);
    fixture.clients.begin_stop();
    let [done, doubtful, refused] = fixture.receive(&b"SET k v\r\n".repeat(3))[..] else {
        panic!("all three")
    };
    fixture.clients.drain();
    assert!(fixture.receive(b"SET k w\r\nPING\r\n").is_empty());
    fixture.answer(&done, Outcome::Done, b"+OK\r\n");
    fixture.answer(&refused, Outcome::Stopping, b"");
    fixture.answer(&doubtful, Outcome::Unknown, b"");
    assert_eq!(fixture.flush(), [send(&[b"+OK\r\n", UNKNOWN].concat())]);
    fixture.complete_send();
    assert_eq!(fixture.flush(), [Did::Finish]);
}

#[test]
fn a_refusal_without_contact_is_sent_only_if_an_answer_follows_it() {
    let mut fixture = closing(Contact::Lost);
    let requests = fixture.receive(b"INCR a\r\nINCR b\r\nEVAL x 0\r\nPING\r\nPUBLISH c m\r\nMGET a b\r\n");
    assert_eq!(requests.len(), 4);
    [0, 2, 3].iter().for_each(|at| fixture.answer(&requests[*at], Outcome::Refused, b""));
    assert_eq!(fixture.flush(), [], "the second may still be applied");
    fixture.answer(&requests[1], Outcome::Done, b":1\r\n");
    assert_eq!(fixture.flush(), [send(&[REFUSED, b":1\r\n"].concat())]);
    fixture.complete_send();
    assert_eq!(fixture.flush(), [Did::Finish]);
    assert!(fixture.clients.messaging.queued().is_empty() && fixture.clients.usage.unread_bytes == 0);
}

#[test]
fn a_group_without_a_leader_fails_only_its_requests() {
    let mut fixture = closing(Contact::Steady);
    let set = fixture.receive(b"SET k v\r\n")[0];
    fixture.answer(&set, Outcome::Refused, b"");
    assert_eq!(fixture.flush(), [send(REFUSED)]);
    assert_eq!(fixture.receive(b"SET k v\r\n").len(), 1);
}

#[test]
fn a_blocking_command_in_doubt_gets_no_error_without_contact() {
    let mut fixture = closing(Contact::Lost);
    let attempt = fixture.receive(b"BLPOP list 0\r\n")[0];
    fixture.answer(&attempt, Outcome::Unknown, b"");
    fixture.clients.begin_turn(fixture.now + Duration::from_secs(2));
    fixture.clients.tick(&mut fixture.actions);
    assert_eq!(fixture.flush(), [Did::Finish]);
}

#[test]
fn a_message_waits_for_contact() {
    for (contact, sent) in [(Contact::Regained, 1), (Contact::Alone, 0)] {
        let mut fixture = closing(Contact::Lost);
        fixture.receive(b"PUBLISH c m\r\n");
        assert!(fixture.flush().is_empty() && fixture.clients.messaging.queued().is_empty());
        fixture.clients.follow_contact(contact);
        assert_eq!(fixture.flush().contains(&Did::Finish), sent == 0);
        assert_eq!(fixture.clients.messaging.queued().len(), sent);
    }
}

#[test]
fn a_missed_message_ends_only_the_subscribers_of_its_time() {
    let mut fixture = Fixture::new();
    fixture.clients.on_missed(fixture.now);
    fixture.receive(b"SUBSCRIBE c\r\n");
    assert_eq!(fixture.flush().len(), 1);
    fixture.complete_send();
    fixture.clients.on_missed(Time(fixture.now.0 - 1));
    assert_eq!(fixture.flush(), []);
    fixture.clients.on_missed(fixture.now);
    assert_eq!(fixture.flush(), [Did::Finish]);
}

#[test]
fn clients_without_a_login_are_closed_for_their_bytes_and_not_for_their_number() {
    let mut fixture = Fixture::new();
    let sockets: Vec<SocketId> = (2..10_001).map(|slot| SocketId::simulated(slot, 1)).collect();
    let mut valid = fixture.clients.directory.access.valid();
    valid.setup = valid.setup.with_passwords(vec![redis::password_of(b"p")]);
    fixture.clients.put_in_force(&valid, &mut fixture.actions);
    let half_a_command = [&b"*2\r\n$4\r\nAUTH\r\n$16384\r\n"[..], &[b'x'; 16_000]].concat();
    for (at, socket) in sockets.iter().enumerate() {
        fixture.socket = *socket;
        fixture.accept(*socket);
        fixture.receive(if at < 5000 { &half_a_command } else { b"AUTH " });
    }
    fixture.clients.tick(&mut fixture.actions);
    let open =
        |sockets: &[SocketId]| sockets.iter().filter(|socket| fixture.clients.has_socket(**socket)).count();
    assert_eq!([open(&sockets[..5000]), open(&sockets[5000..])], [(64 << 20) / half_a_command.len(), 4999]);
}

fn is_speculative(request: &RequestHead) -> bool {
    request.reply_to.ticket().is_some_and(node::request::Ticket::is_speculative)
}

#[test]
fn requests_that_may_answer_values_wait_beyond_the_firm_ones() {
    let mut fixture = Fixture::new();
    fixture.clients.reply_limits.firm_requests = 2;
    let first = fixture.receive(b"LPOP q\r\nLPOP q\r\nSET k v\r\nSET k v NX GET\r\n");
    assert_eq!(first.len(), 3, "the plain SET has a short reply");
    fixture.answer(&first[0], Outcome::Done, b"$1\r\na\r\n");
    fixture.flush();
    assert!(fixture.plan().is_empty());
    fixture.answer(&first[1], Outcome::Done, b"$1\r\nb\r\n");
    fixture.flush();
    assert_eq!(fixture.plan().len(), 1);
    assert_eq!(fixture.clients.connections.metrics().commands_total.get(), 4);
}

#[test]
fn a_long_answer_has_its_speculative_read_and_all_later_ones_repeated_before_the_next_write() {
    let mut fixture = Fixture::new();
    fixture.clients.reply_limits.firm_requests = 2;
    let reads = fixture.receive(&[&b"GET k\r\n".repeat(6)[..], b"SET k v\r\n"].concat());
    assert!(reads.iter().map(is_speculative).eq([false, false, true, true, true, true]));
    fixture.answer(&reads[4], Outcome::Done, b"+stale\r\n");
    reads[..3].iter().for_each(|read| fixture.answer(read, Outcome::Done, b"+a\r\n"));
    fixture.answer(&reads[3], Outcome::TooLong, b"");
    assert_eq!(fixture.flush(), [send(b"+a\r\n+a\r\n+a\r\n"), Did::Pause]);
    assert!(fixture.plan().is_empty(), "a speculative request is still under way");
    fixture.answer(&reads[5], Outcome::Done, b"+stale\r\n");
    fixture.flush();
    let [long] = fixture.plan()[..] else { panic!("the first goes alone") };
    assert!(long.kind == Kind::Read && !is_speculative(&long));
    fixture.answer(&long, Outcome::Done, b"+long\r\n");
    fixture.flush();
    let [b, c, set] = fixture.plan()[..] else { panic!("two reads and the write") };
    assert_eq!([b.kind, c.kind, set.kind], [Kind::Read, Kind::Read, Kind::Write]);
    for (request, answer) in [(b, "+b\r\n"), (c, "+c\r\n"), (set, "+OK\r\n")] {
        fixture.answer(&request, Outcome::Done, answer.as_bytes());
    }
    fixture.complete_send();
    assert_eq!(fixture.flush(), [send(b"+long\r\n+b\r\n+c\r\n+OK\r\n")]);
}

#[test]
fn a_run_of_reads_of_collections_is_speculative_from_its_third() {
    let reads = Fixture::new().receive(&b"LRANGE q 0 -1\r\n".repeat(4));
    assert!(reads.iter().map(is_speculative).eq([false, false, true, true]));
}

#[test]
fn a_long_reply_does_not_count_as_unread_messages() {
    let mut fixture = Fixture::new();
    let get = fixture.receive(b"GET k\r\n")[0];
    fixture.answer(&get, Outcome::Done, &vec![b'+'; 33 << 20]);
    let index = fixture.clients.connections.find(fixture.socket).unwrap();
    fixture.clients.connections.push_message(index, b">1\r\n+news\r\n");
    assert_eq!(fixture.clients.connections[index].disconnect_reason(fixture.now), None);
}

#[test]
fn the_input_of_a_client_that_is_gone_is_run_to_its_end() {
    let mut fixture = Fixture::new();
    let mut requests = fixture.receive(&b"SET k v\r\n".repeat(300));
    fixture.clients.on_gone(fixture.socket, &mut fixture.actions);
    requests.extend(fixture.receive(b"BLPOP jobs 0\r\nGET long\r\nSET k v\r\n"));
    fixture.clients.on_ended(fixture.socket, false, &mut fixture.actions);
    let (mut kinds, mut did) = (Vec::new(), Vec::new());
    for _turn in 0..20 {
        for request in requests {
            let bytes = if request.kind == Kind::Read { 3 << 20 } else { 5 };
            fixture.answer(&request, Outcome::Done, &vec![b'+'; bytes]);
            kinds.extend(request.reply_to.ticket().filter(|to| to.is_awaited()).map(|_| request.kind));
        }
        did.extend(fixture.flush());
        fixture.clients.check();
        requests = fixture.plan();
    }
    assert_eq!(kinds, [&[Kind::Write; 300][..], &[Kind::Read, Kind::Write]].concat(), "no attempt to pop");
    assert_eq!(did, [Did::Close]);
}

#[test]
fn a_bundle_has_no_more_pops_than_a_connection_may_await() {
    let mut fixture = Fixture::new();
    fixture.clients.bundling = Bundling::new(Rounds::Always);
    fixture.clients.directory.has_bundles.store(true, Relaxed);
    fixture.clients.review_bundling();
    fixture.clients.reply_limits.firm_requests = 2;
    let commands: [&[u8]; 2] = [b"LPOP jobs\r\n", b"LPUSH jobs a\r\n"];
    let bundles = (1..).zip(commands).map(|(tens, line)| fixture.burst(10 * tens..10 * tens + 4, line).len());
    assert_eq!(Vec::from_iter(bundles), [2, 1]);
}

const MIB: usize = 1 << 20;

/// A shard with room for 17 MiB of unread replies.
impl Fixture {
    fn small() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.clients.connections.reply_room = ReplyRoom::new(17 * MIB);
        fixture
    }

    /// Sends the commands from a new client on each of these slots, and returns the turn's requests.
    fn burst(&mut self, slots: std::ops::Range<u32>, commands: &[u8]) -> Vec<RequestHead> {
        for socket in slots.map(|slot| SocketId::simulated(slot, 1)) {
            self.accept(socket);
            self.clients.on_data(socket, ClientData::Owned(commands.to_vec()));
        }
        self.plan()
    }

    /// Ends a turn. All clients read what is sent, but for those in `stuck`.
    fn read_all(&mut self, stuck: &[SocketId]) {
        self.flush();
        self.clients.check();
        let sockets = Vec::from_iter(self.clients.connections.iter().map(|client| client.socket));
        for socket in sockets.into_iter().filter(|socket| !stuck.contains(socket)) {
            self.clients.on_sent(socket, Vec::new());
        }
    }

    /// Lets a second pass, in which the clients in `stuck` have read nothing.
    fn pass_second(&mut self, stuck: &[SocketId]) {
        self.now = self.now + Duration::from_secs(1);
        self.clients.begin_turn(self.now);
        stuck.iter().for_each(|socket| self.clients.on_taken(self.now, *socket, 0));
        self.clients.tick(&mut self.actions);
        self.read_all(stuck);
    }
}

fn socket_of(request: &RequestHead) -> SocketId {
    request.reply_to.ticket().unwrap().socket
}

#[test]
fn a_burst_of_pops_waits_for_room_in_its_order_and_closes_no_client() {
    let mut fixture = Fixture::small();
    let [first] = fixture.receive(b"LPOP jobs\r\n")[..] else { panic!("one pop") };
    fixture.answer(&first, Outcome::Done, &vec![b'+'; 4 * MIB]);
    (0..12).for_each(|_| fixture.read_all(&[]));
    let (mut requests, mut served) = (fixture.burst(2..32, b"LPOP jobs\r\n"), Vec::new());
    assert_eq!(requests.len(), 5);
    for _turn in 0..200 {
        for request in &requests {
            fixture.answer(request, Outcome::Done, &vec![b'+'; 4 * MIB]);
            served.push(socket_of(request).slot());
        }
        fixture.read_all(&[]);
        assert!(fixture.clients.usage.unread_bytes <= 25 * MIB);
        requests = fixture.plan();
    }
    assert_eq!((served, fixture.clients.connections.count()), ((2..32).collect(), 31));
    assert!(fixture.clients.leftovers().iter().all(|(_, count)| *count == 0));
}

#[test]
fn no_request_waits_for_room_while_no_reply_is_long() {
    assert_eq!(Fixture::small().burst(2..202, b"GET k\r\n").len(), 200);
}

#[test]
fn reads_that_answer_no_value_need_no_room() {
    let mut fixture = Fixture::small();
    let reads = fixture.burst(2..4, b"GET k\r\n");
    reads.iter().for_each(|read| fixture.answer(read, Outcome::Done, &vec![b'+'; 10 * MIB]));
    fixture.flush();
    let pipeline =
        b"EXISTS k\r\nTTL k\r\nTYPE k\r\nSTRLEN k\r\nLLEN k\r\nZSCORE k m\r\nSISMEMBER k m\r\nGET k\r\n";
    assert_eq!(fixture.burst(4..54, pipeline).len(), 50 * 7, "only the GETs wait");
}

#[test]
fn slow_readers_are_closed_only_when_others_wait_and_short_commands_never_wait() {
    let mut fixture = Fixture::small();
    let reads = fixture.burst(2..5, b"GET k\r\n");
    let stuck = Vec::from_iter(reads.iter().map(socket_of));
    for (read, mib) in reads.iter().zip([5, 7, 6]) {
        fixture.answer(read, Outcome::Done, &vec![b'+'; mib * MIB]);
    }
    fixture.read_all(&stuck);
    (0..100).for_each(|_| fixture.pass_second(&stuck));
    assert!(stuck.iter().all(|socket| fixture.clients.has_socket(*socket)));

    let [set] = fixture.receive(b"PING\r\nSET k v\r\nLPOP jobs\r\n")[..] else { panic!("the pop waits") };
    fixture.answer(&set, Outcome::Done, b"+OK\r\n");
    assert_eq!(fixture.flush(), [send(b"+PONG\r\n+OK\r\n")]);
    assert!(fixture.plan().is_empty());
    fixture.pass_second(&stuck);
    assert!(stuck.iter().map(|socket| fixture.clients.has_socket(*socket)).eq([true, false, false]));
    assert_eq!(fixture.plan().len(), 1);
}

impl Fixture {
    /// A small shard with three pops, of which the first have replies of these sizes under way.
    fn with_replies(mibs: &[usize]) -> (Fixture, Vec<SocketId>) {
        let mut fixture = Fixture::small();
        let pops = fixture.burst(2..5, b"LPOP jobs\r\n");
        for (pop, mib) in pops.iter().zip(mibs) {
            fixture.answer(pop, Outcome::Done, &vec![b'+'; mib * MIB]);
        }
        fixture.flush();
        (fixture, pops.iter().map(socket_of).collect())
    }

    fn pauses_groups(&self) -> bool {
        self.clients.directory.reply_backlog.has_full_shard()
    }

    /// Lets seconds pass, in which each of these clients reads 1 MiB a second. Returns after which of them
    /// the groups were paused.
    fn trickle(&mut self, sockets: &[SocketId], seconds: u64) -> Vec<bool> {
        let pass = |second: u64| {
            self.now = self.now + Duration::from_secs(1);
            self.clients.begin_turn(self.now);
            sockets.iter().for_each(|socket| self.clients.on_taken(self.now, *socket, second << 20));
            self.clients.tick(&mut self.actions);
            self.flush();
            self.pauses_groups()
        };
        (1..=seconds).map(pass).collect()
    }
}

#[test]
fn the_groups_pause_while_replies_exceed_the_limit_and_more_are_awaited() {
    let pauses = |mibs| Fixture::with_replies(mibs).0.pauses_groups();
    assert_eq!([&[7, 7][..], &[8, 12], &[8, 12, 1]].map(pauses), [false, true, false]);
    let (mut fixture, sockets) = Fixture::with_replies(&[8, 12]);
    (0..14).for_each(|_| fixture.read_all(&[]));
    assert!(!fixture.pauses_groups() && sockets.iter().all(|socket| fixture.clients.has_socket(*socket)));
}

#[test]
fn no_reader_keeps_the_groups_paused_for_long() {
    let (mut fixture, sockets) = Fixture::with_replies(&[14, 16]);
    assert_eq!(fixture.trickle(&sockets, 6), [true, false, false, false, false, false]);
    assert!(sockets.iter().all(|socket| fixture.clients.has_socket(*socket)));

    let (mut fixture, sockets) = Fixture::with_replies(&[15, 25]);
    assert_eq!(fixture.trickle(&sockets, 6), [true, true, true, true, false, false]);
    assert!(sockets.iter().map(|socket| fixture.clients.has_socket(*socket)).eq([true, false, true]));
}

#[test]
fn a_blocked_client_whose_turn_has_come_waits_for_room() {
    let mut fixture = Fixture::small();
    fixture.block(b"BLPOP jobs 0\r\n");
    let reads = fixture.burst(2..4, b"GET k\r\n");
    reads.iter().for_each(|read| fixture.answer(read, Outcome::Done, &vec![b'+'; 8 * MIB]));
    fixture.flush();
    fixture.clients.on_notices(GroupId(1), &[Notice::Waiter(fixture.waiter, News::Turn)]);
    assert!(fixture.plan().is_empty());
    (0..12).for_each(|_| fixture.read_all(&[]));
    assert!(fixture.plan().iter().map(socket_of).eq([fixture.socket]));
}

#[test]
fn the_connection_with_the_most_unread_bytes_is_closed_before_memory_runs_out() {
    let mut fixture = Fixture::small();
    let reads = fixture.burst(2..5, b"GET k\r\n");
    for (read, mib) in reads.iter().zip([15, 20, 15]) {
        fixture.answer(read, Outcome::Done, &vec![b'+'; mib * MIB]);
    }
    fixture.flush();
    assert!(reads.iter().map(|read| fixture.clients.has_socket(socket_of(read))).eq([true, false, true]));
}

#[test]
fn messages_cannot_wait_and_so_end_the_subscriber_with_the_most_at_the_limit() {
    let mut fixture = Fixture::small();
    fixture.burst(2..3, b"SUBSCRIBE c\r\n");
    for (index, mib) in [(1, 8), (2, 10)] {
        fixture.clients.connections.push_message(index, &vec![b'+'; mib * MIB]);
    }
    fixture.flush();
    assert_eq!([1, 2].map(|slot| fixture.clients.has_socket(SocketId::simulated(slot, 1))), [true, false]);
}
