//! Whole runs against [fake](super::fake) servers that misbehave.

use super::fake::{Act, Asked, Fake};
use crate::plan::schedule::Arrival;
use crate::*;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use tool::terminal::exit::Exit;

const ALL: &[(u16, u16)] = &[(0, 16383)];
const THREE: &[(u16, u16)] = &[(0, 5000), (5001, 11000), (11001, 16383)];

fn workload(fake: &Fake) -> Workload {
    Workload {
        targets: fake.addresses(),
        connections: 6,
        threads: 2,
        pipeline: 4,
        keys: 500,
        bound: Bound::Requests(5_000),
        ..Workload::default()
    }
}

fn verified(fake: &Fake) -> Workload {
    Workload { verify: true, preload: true, ..workload(fake) }
}

fn run_quietly(workload: &Workload) -> Report {
    run(workload, &mut |_| ControlFlow::Continue(())).unwrap()
}

fn count(kinds: &std::collections::BTreeMap<String, u64>, kind: &str) -> u64 {
    kinds.get(kind).copied().unwrap_or(0)
}

#[test]
fn requests_are_counted_exactly() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let mut phases = Vec::new();
    let workload = Workload { preload: true, bound: Bound::Requests(20_001), ..workload(&fake) };
    let report = run(&workload, &mut |progress| {
        assert!((0.0..=1.0).contains(&progress.fraction));
        phases.push(progress.phase);
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(report.requests, 20_001);
    assert_eq!(report.reads.requests + report.writes.requests, 20_001);
    assert_eq!(fake.served(0), 20_501, "the preload writes every key once");
    assert_eq!(report.hit_rate, Some(1.0));
    assert!(report.errors.is_empty() && report.outcome_unknown.is_empty() && report.judge().is_ok());
    assert!(phases.is_sorted_by_key(|phase| *phase == Phase::Measure), "{phases:?}");
}

#[test]
fn a_server_without_resp3_is_named() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let options = Options { protocol: Protocol::Resp3, ..Options::default() };
    let error = probe_with(&workload(&fake), &Requests::Strings, &options).err().unwrap().to_string();
    assert!(error.contains("unknown command (to HELLO 3, which asks for RESP3)"), "{error}");
}

#[test]
fn reads_of_missing_keys_have_no_hits() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let report = run_quietly(&Workload { reads_percent: 100, ..workload(&fake) });
    assert_eq!((report.hit_rate, report.writes.requests), (Some(0.0), 0));
    assert!(report.writes.latency.is_none());
}

#[test]
fn connections_are_spread_over_the_targets() {
    let fake = Fake::new(THREE, |_| Act::Serve);
    let report = run_quietly(&workload(&fake));
    assert_eq!(report.redirects, 0);
    assert!((0..3).all(|node| fake.served(node) > 0), "without cluster mode any node serves any key");
}

#[test]
fn cluster_mode_asks_the_owner() {
    let owned = |asked: Asked| (THREE[asked.node].0..=THREE[asked.node].1).contains(&asked.slot);
    let fake =
        Fake::new(THREE, move |asked| if owned(asked) { Act::Serve } else { Act::Refuse("ERR not mine") });
    let report =
        run_quietly(&Workload { cluster: true, targets: fake.addresses()[..1].to_vec(), ..verified(&fake) });
    assert!(report.errors.is_empty(), "{:?}", report.errors);
    assert!(report.verified.unwrap().clean);
    assert!((0..3).all(|node| fake.served(node) > 0));
}

#[test]
fn a_run_that_does_not_follow_moved_names_the_flag() {
    let fake = Fake::new(THREE, |asked| if asked.node == 1 { Act::Moved(2) } else { Act::Serve });
    for cluster in [false, true] {
        let warnings = run_quietly(&Workload { cluster, ..workload(&fake) }).warnings();
        let is_named =
            warnings.iter().any(|text| text.starts_with("REDIRECTED") && text.contains("--cluster"));
        assert_eq!(is_named, !cluster, "{warnings:?}");
    }
}

#[test]
fn cluster_mode_follows_moved() {
    // The slots of node 1 went to node 2, and CLUSTER SLOTS does not know it yet.
    let fake = Fake::new(THREE, |asked| if asked.node == 1 { Act::Moved(2) } else { Act::Serve });
    let report = run_quietly(&Workload { cluster: true, preload: false, ..verified(&fake) });
    assert!(report.redirects > 0);
    assert_eq!(report.requests, 5_000, "a redirected request is served elsewhere: {:?}", report.errors);
    assert!(report.verified.unwrap().clean);
    assert_eq!(fake.served(1), 0);
}

#[test]
fn refusals_that_pass_are_counted_and_survived() {
    let fake = Fake::new(ALL, |asked| match asked.number % 100 {
        7 => Act::Refuse("TRYAGAIN no leader"),
        8 => Act::Refuse("CLUSTERDOWN no quorum"),
        _ => Act::Serve,
    });
    let report = run_quietly(&verified(&fake));
    assert!(count(&report.errors, "TRYAGAIN") > 0 && count(&report.errors, "CLUSTERDOWN") > 0);
    assert!(report.outcome_unknown.is_empty());
    let verified = report.verified.unwrap();
    assert_eq!((verified.clean, verified.keys_checked, verified.keys_in_doubt), (true, 500, 0));
}

#[test]
fn writes_in_doubt_are_no_losses() {
    let fake = Fake::new(ALL, |asked| match asked.number % 400 {
        100 => Act::ServeAndSay("TIMEOUT outcome unknown"),
        200 => Act::Refuse("TIMEOUT outcome unknown"),
        300 => Act::ServeAndHangUp,
        _ => Act::Serve,
    });
    let report = run_quietly(&verified(&fake));
    assert!(count(&report.outcome_unknown, "TIMEOUT") > 0);
    assert!(report.connections_broken > 0);
    let verified = report.verified.unwrap();
    assert!(verified.clean, "{}", verified.sentence());
    assert!(verified.keys_in_doubt > 0);
}

#[test]
fn a_lost_write_is_found() {
    // Once every key is written, the server only pretends to write.
    let pretends = |asked: Asked| asked.is_write && asked.number > 500;
    let fake = Fake::new(ALL, move |asked| if pretends(asked) { Act::Pretend } else { Act::Serve });
    let report = run_quietly(&Workload { bound: Bound::Requests(2_000), ..verified(&fake) });
    let verified = report.verified.as_ref().unwrap();
    assert!(!verified.clean && verified.reads_wrong > 0 && verified.keys_wrong > 0);
    assert!(report.text().contains("LOST") && report.text().contains("WRONG"), "{}", report.text());
    assert_eq!(report.judge().unwrap_err().exit, Exit::Failed);
}

#[test]
fn a_dead_target_is_left_for_another() {
    let fake = Fake::new(THREE, |_| Act::Serve);
    let mut killed = false;
    let workload =
        Workload { bound: Bound::Time(Duration::from_secs(1)), groups: Some(16), ..verified(&fake) };
    let report = run(&workload, &mut |progress| {
        if progress.phase == Phase::Measure && !killed {
            fake.kill(1);
            killed = true;
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    assert!(killed && report.connections_broken > 0);
    let verified = report.verified.unwrap();
    assert!(verified.clean, "{}", verified.sentence());
    assert!(report.longest_silence.is_some());
}

#[test]
fn a_dead_owner_is_replaced_by_a_node_that_answers() {
    let fake = Fake::new(THREE, |_| Act::Serve);
    let mut killed = false;
    let workload = Workload { bound: Bound::Time(Duration::from_secs(1)), cluster: true, ..verified(&fake) };
    let report = run(&workload, &mut |progress| {
        if progress.phase == Phase::Measure && !killed {
            fake.kill(0);
            killed = true;
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    assert!(killed && report.connections_broken > 0);
    let verified = report.verified.unwrap();
    assert!(verified.clean, "{}", verified.sentence());
}

#[test]
fn a_stall_adds_to_the_latency_of_every_request_due_in_it() {
    const STALL_MS: u64 = 400;
    let fake = Fake::new(ALL, |asked| if asked.number == 100 { Act::Stall(STALL_MS) } else { Act::Serve });
    let workload = Workload {
        connections: 1,
        threads: 1,
        pipeline: 1,
        pace: Pace::Open { per_second: 1000.0, arrival: Arrival::Fixed },
        bound: Bound::Time(Duration::from_secs(1)),
        ..workload(&fake)
    };
    let report = run_quietly(&workload);
    let latency = [&report.reads, &report.writes].map(|class| class.latency.unwrap());
    // 400 of 1000 requests were due during the stall: half of them waited half of it at least.
    assert!(latency.iter().all(|latency| latency.p90_us > 200_000.0), "{latency:?}");
    let open = report.open_loop.unwrap();
    assert!(open.lag_max_us >= STALL_MS * 900, "{open:?}");
}

#[test]
fn a_rate_beyond_reach_is_called_saturated() {
    let fake = Fake::new(ALL, |asked| if asked.number % 10 == 0 { Act::Stall(50) } else { Act::Serve });
    let workload = Workload {
        connections: 1,
        threads: 1,
        pace: Pace::Open { per_second: 5000.0, arrival: Arrival::Poisson },
        bound: Bound::Time(Duration::from_millis(500)),
        ..workload(&fake)
    };
    let report = run_quietly(&workload);
    let open = report.open_loop.unwrap();
    assert!(open.saturated && open.unsent > 0, "{open:?}");
    assert!(report.text().contains("SATURATED"));
}

#[test]
fn a_server_that_never_answers_is_given_up_and_counted() {
    let fake = Fake::new(ALL, |asked| if asked.number == 50 { Act::Stall(2_000) } else { Act::Serve });
    let workload = Workload {
        connections: 1,
        threads: 1,
        reads_percent: 0,
        timeout: Duration::from_millis(100),
        bound: Bound::Requests(100),
        ..workload(&fake)
    };
    let report = run_quietly(&workload);
    assert!(count(&report.outcome_unknown, "timed out") > 0, "{:?}", report.outcome_unknown);
    assert!(report.requests > 50, "it went on with a new connection");
}

#[test]
fn the_observer_ends_a_run() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let workload = Workload { bound: Bound::Time(Duration::from_secs(3600)), ..verified(&fake) };
    let began = Instant::now();
    let report = run(&workload, &mut |progress| match progress.phase {
        Phase::Measure => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    })
    .unwrap();
    assert!(began.elapsed() < Duration::from_secs(3000));
    assert!(report.interrupted && report.gave_up.is_none());
    assert_eq!(report.judge().unwrap_err().exit, Exit::Timeout, "what was not read back is not claimed");
}

#[test]
fn a_target_that_cannot_be_loaded_is_named() {
    let fake = Fake::new(ALL, |_| Act::Refuse("NOAUTH log in first"));
    let refused = run(&verified(&fake), &mut |_| ControlFlow::Continue(())).unwrap_err();
    assert!(refused.to_string().contains("NOAUTH"), "{refused}");

    let gone = Fake::new(ALL, |_| Act::Serve);
    let workload = workload(&gone);
    gone.kill(0);
    // The port is closed once the accepting thread has seen it.
    while std::net::TcpStream::connect(workload.targets[0]).is_ok() {
        std::thread::yield_now();
    }
    let gone = run(&workload, &mut |_| ControlFlow::Continue(())).unwrap_err();
    assert!(matches!(gone, LoadError::Unavailable(_)), "{gone}");

    let nonsense = Workload { targets: vec![], ..Workload::default() };
    assert!(matches!(run(&nonsense, &mut |_| ControlFlow::Continue(())), Err(LoadError::Workload(_))));
}

#[test]
fn a_server_that_is_gone_for_good_is_named() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let workload = Workload { preload: true, keys: 1_000_000_000, ..workload(&fake) };
    let start = Instant::now();
    let outcome = run(&workload, &mut |_| {
        fake.kill(0);
        ControlFlow::Continue(())
    });
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains(&format!("{}: connection refused", workload.targets[0])), "{error}");
    assert!(start.elapsed() < Duration::from_secs(20), "long before a server that is silent is given up");
}

#[test]
fn a_timed_run_ends_when_all_servers_are_gone() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let workload = Workload { bound: Bound::Time(Duration::from_secs(1)), ..workload(&fake) };
    let report = run(&workload, &mut |progress| {
        fake.kill(0);
        if progress.elapsed.as_secs() < 60 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    assert!(!report.unwrap().interrupted);
}

#[test]
fn any_command_goes_to_the_owner_of_its_key() {
    let owned = |asked: Asked| (THREE[asked.node].0..=THREE[asked.node].1).contains(&asked.slot);
    let fake =
        Fake::new(THREE, move |asked| if owned(asked) { Act::Serve } else { Act::Refuse("ERR not mine") });
    let requests = Requests::Commands(vec![("SET a:__rand_int__:__key__ __data__".parse().unwrap(), 1)]);
    let workload = Workload { cluster: true, ..workload(&fake) };
    let findings = measure(&workload, &requests, &mut |_| ControlFlow::Continue(())).unwrap();
    assert_eq!((findings.first_error, findings.operations[0].class.requests), (None, 5_000));
}

fn swept(fake: &Fake, step: Duration) -> Workload {
    let pace = Pace::Open { per_second: 500.0, arrival: Arrival::Fixed };
    Workload { pace, bound: Bound::Time(step), ..workload(fake) }
}

#[test]
fn a_sweep_preloads_once_and_ends_at_a_server_that_refuses_everything() {
    let fake = Fake::new(ALL, |asked| match asked {
        Asked { number: ..500, .. } => Act::Serve,
        Asked { is_write: true, .. } => Act::Refuse("ERR a second preload"),
        _ => Act::Refuse("ERR no reads"),
    });
    let workload = Workload { preload: true, reads_percent: 100, ..swept(&fake, Duration::from_millis(100)) };
    let curve = sweep(&workload, &Requests::Strings, 2.0, &mut |_| ControlFlow::Continue(())).unwrap();
    assert!(matches!(&curve.steps[..], [step] if step.saturated), "{curve:?}");
    assert_eq!(curve.sentences()[0], "no rate was kept");
    assert_eq!(curve.rows()[0][..3], ["saturated", "500", "0"]);
}

#[test]
fn an_interrupted_step_is_left_out_of_its_sweep() {
    let fake = Fake::new(ALL, |_| Act::Serve);
    let workload = swept(&fake, Duration::from_secs(600));
    let curve = sweep(&workload, &Requests::Strings, 2.0, &mut |_| ControlFlow::Break(())).unwrap();
    assert!(curve.interrupted && curve.steps.is_empty(), "{curve:?}");
}

fn measure_quietly(workload: &Workload, requests: &Requests) -> Findings {
    measure(workload, requests, &mut |_| ControlFlow::Continue(())).unwrap()
}

const PACED: Pace = Pace::Open { per_second: 1000.0, arrival: Arrival::Fixed };

#[test]
fn a_stall_beyond_the_timeout_shows_in_its_whole_length() {
    for pace in [PACED, Pace::Closed] {
        let began = std::sync::OnceLock::new();
        let fake = Fake::new(ALL, move |_| {
            let passed_ms = began.get_or_init(Instant::now).elapsed().as_millis();
            Act::Stall(800_u64.saturating_sub(passed_ms.try_into().unwrap()))
        });
        let (timeout, bound) = (Duration::from_millis(200), Bound::Requests(1000));
        let pipeline = if matches!(pace, Pace::Open { .. }) { 1000 } else { 20 };
        let workload =
            Workload { pace, timeout, bound, pipeline, connections: 1, threads: 1, ..workload(&fake) };
        let Findings { report, latency, .. } = measure_quietly(&workload, &Requests::Strings);
        assert!(latency.unwrap().p99_us >= 780_000.0, "{latency:?}");
        assert_eq!(report.requests + report.failed(), 1000, "a failure is no success");
        assert!(report.open_loop.is_none_or(|open| open.saturated && open.unsent == 0), "{report:?}");
    }
}

#[test]
fn a_stall_of_some_slots_shows_in_its_whole_length() {
    let began = std::sync::OnceLock::new();
    let fake = Fake::new(ALL, move |asked| {
        if asked.slot >= 4096 {
            return Act::Serve;
        }
        let passed_ms = began.get_or_init(Instant::now).elapsed().as_millis();
        Act::Stall(800_u64.saturating_sub(passed_ms.try_into().unwrap()))
    });
    let (timeout, bound) = (Duration::from_millis(100), Bound::Requests(1000));
    let workload = Workload { timeout, bound, pipeline: 1, threads: 1, ..workload(&fake) };
    let Findings { latency, .. } = measure_quietly(&workload, &Requests::Strings);
    assert!(latency.unwrap().max_us >= 780_000.0, "{latency:?}");
}

#[test]
fn requests_that_are_open_or_unsent_at_the_end_have_waited_until_then() {
    let fake = Fake::new(ALL, |_| Act::Stall(60_000));
    let (timeout, bound) = (Duration::from_millis(1500), Bound::Time(Duration::from_secs(1)));
    let workload = Workload { pace: PACED, timeout, bound, threads: 1, ..workload(&fake) };
    let commands = Requests::Commands(vec![("GET __key__".parse().unwrap(), 1)]);
    let Findings { report, operations, timeline, .. } = measure_quietly(&workload, &commands);
    assert_eq!((report.requests, report.failed(), report.open_loop.unwrap().unsent), (0, 24, 976));
    assert!(report.elapsed_us >= 1_500_000 && timeline.last().unwrap().until_us == report.elapsed_us);
    // The median request was due after half a second.
    let (median_us, waited_us) = (operations[0].class.latency.unwrap().p50_us, report.elapsed_us - 500_000);
    assert!((median_us / waited_us as f64 - 1.0).abs() < 0.01, "{median_us} for {waited_us}");
}

#[test]
fn quick_refusals_count_as_the_timeout_and_lost_requests_do_not() {
    for (act, is_refusal) in [(Act::Refuse("CLUSTERDOWN no quorum"), true), (Act::ServeAndHangUp, false)] {
        let fake = Fake::new(ALL, move |asked| if asked.is_write { act } else { Act::Serve });
        let (timeout, bound) = (Duration::from_secs(100), Bound::Requests(100));
        let Report { writes, .. } = run_quietly(&Workload { timeout, bound, ..workload(&fake) });
        assert_eq!(writes.requests, 0);
        for shown in [writes.latency, writes.service] {
            assert_eq!((100e6..101e6).contains(&shown.unwrap().p50_us), is_refusal, "{shown:?}");
        }
    }
}

#[test]
fn a_sweep_tells_of_the_measurement_that_it_repeats() {
    let fake = Fake::new(ALL, |_| Act::Refuse("ERR no"));
    let workload = Workload { timeout: Duration::from_secs(30), ..swept(&fake, Duration::from_millis(500)) };
    let mut curve = sweep(&workload, &Requests::Strings, 2.0, &mut |_| ControlFlow::Continue(())).unwrap();
    assert!(curve.steps[0].first_try.as_ref().unwrap().latency.unwrap().p99_us >= 30e6);
    let tells =
        |curve: &curve::Curve| curve.text().contains("500 per second were kept only at the second try");
    assert!(!tells(&curve));
    curve.steps[0].saturated = false;
    assert!(tells(&curve));

    let has_outage = |curve: &curve::Curve| {
        curve.warnings().iter().any(|text| text.starts_with("at 500 per second: OUTAGE"))
    };
    assert!(!has_outage(&curve));
    let first = curve.steps[0].first_try.as_mut().unwrap();
    (first.report.requests, first.timeline.last_mut().unwrap().until_us) = (1, 2_000_000);
    assert!(has_outage(&curve));
}
