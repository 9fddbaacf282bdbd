//! The command line: `ringraft serve`, the tools of operators, and the load client.
//!
//! Data goes to standard output, and everything else to standard error. The [exit code](Exit) says how a command ended.

// What is named here is promised. The rest of the packages behind it is not.
pub use ::cli::{Cli, Command, Exit, ExitContext, Failure, main};

/// The login and TLS settings of the tools, given once on the command line and used for all connections.
pub mod access {
    pub use ::cli::access::{AccessArgs, Stream, login, password, set};
}

/// `ringraft backup`: a copy of a running cluster, as a directory or a stream.
pub mod backup {
    pub use ::cli::backup::{BackupArgs, run};

    /// The backup of one group as a sequence of requests and answers.
    pub mod copying {
        pub use ::cli::backup::copying::Next;
    }

    /// This module has no public items.
    pub mod fetch {}
}

/// `ringraft bench`: load any RESP server and measure it.
pub mod bench {
    pub use ::cli::bench::{BenchArgs, Side, run};
    #[doc(hidden)]
    pub use ::cli::bench::{escape, machine};
}

/// Certificates for trying TLS: an authority of our own, and one certificate that it signs.
pub mod certificates {
    pub use ::cli::certificates::Certificates;
}

/// A blocking RESP client, for single and pipelined commands.
pub mod client {
    pub use ::cli::client::{Client, ClientError};
}

/// `ringraft demo`: a real cluster under load loses a node half way, and no acknowledged write.
pub mod demo {
    pub use ::cli::demo::{DemoArgs, run};
}

/// `ringraft dev`: a local cluster that stays until Ctrl-C, and whose nodes come back when they are killed.
pub mod dev {
    pub use ::cli::dev::{DevArgs, run};
}

/// How a command ends: the exit codes scripts may rely on, and the error that carries one.
pub mod exit {
    pub use ::cli::exit::{Exit, ExitContext, Failure};
}

/// `ringraft import`: the data of Redis into a running cluster.
pub mod import {
    pub use ::cli::import::{ImportArgs, run};
}

/// A real cluster on this machine: processes of this executable on loopback, for `demo` and `dev`.
pub mod launch {
    pub use ::cli::launch::{Child, ChildError, Cluster, ClusterSpec, Directory, PortPlan, Ports, is_memory};
}

/// The load client, which drives any RESP server, measures it, and checks that it loses nothing.
pub mod load {
    #[doc(hidden)]
    pub use ::cli::load::probe;
    pub use ::cli::load::{
        Bound, Findings, LoadError, Pace, Phase, Progress, Report, Requests, Workload, measure, run, sweep,
    };

    #[doc(hidden)]
    pub mod routes {
        pub use ::cli::load::routes::{moved, owners};
    }

    /// Any command as load: `HSET h:__key__ f __data__`.
    pub mod commands {
        pub use ::cli::load::commands::Command;
    }

    /// The result of a sweep: latency over the offered rate, and the knee of that curve.
    pub mod curve {
        pub use ::cli::load::curve::{COLUMNS, Curve, Knee, Step};
    }

    /// A `Report` with its details: each kind of operation, and throughput over time.
    pub mod findings {
        pub use ::cli::load::findings::{Findings, OperationReport};
    }

    /// The longest time in which any one group acknowledged no write: how long an outage was for its users.
    pub mod gaps {
        pub use ::cli::load::gaps::{Gap, Gaps};
    }

    /// Keys: their names, their hash slots, and how often each is used.
    pub mod keys {
        pub use ::cli::load::keys::{COUNT_MAX, DIGITS, Distribution, Picker, SLOTS, name, slot};
    }

    /// The record against which a server is judged: what was written, what was acknowledged.
    pub mod ledger {
        pub use ::cli::load::ledger::{Ledger, Outcome, VALUE_BYTES_MIN};
    }

    /// What a run found, for people and for programs.
    pub mod report {
        pub use ::cli::load::report::{
            COLUMNS, ClassReport, OpenLoop, Percentiles, Report, Silence, Verified, micros, whole,
        };
    }

    /// When requests are due: times fixed in advance, in nanoseconds of the run's clock.
    pub mod schedule {
        pub use ::cli::load::schedule::{Arrival, Schedule};
    }

    /// The counts of one thread, and their merging across threads.
    pub mod stats {
        pub use ::cli::load::stats::{Class, Kinds, Latencies, Stats};
    }

    /// Throughput over time, in bounded memory.
    pub mod timeline {
        pub use ::cli::load::timeline::Interval;
    }

    /// The verdict on a server: the values that were compared, and those that were wrong.
    pub mod verdict {
        pub use ::cli::load::verdict::{Finding, Verdict, Wrong};
    }

    /// The description of a load.
    pub mod workload {
        pub use ::cli::load::workload::{Bound, Pace, Phase, Progress, Workload};
    }

    /// The core workloads of the Yahoo! Cloud Serving Benchmark, with the commands of its Redis binding.
    pub mod ycsb {
        pub use ::cli::load::ycsb::{Core, KEY_PREFIX, Ycsb};
    }
}

/// `ringraft log`: what is in the log of a stopped node, by the code that a start would use, and read-only.
pub mod log {
    pub use ::cli::log::{Action, LogArgs, run};
}

/// Logs: to standard error, by a thread of their own.
pub mod logging {
    pub use ::cli::logging::{flush, start};
}

/// `ringraft member` and `ringraft transfer`: the members of a cluster, and the leaders of its groups.
pub mod member {
    pub use ::cli::member::{
        Action, MemberArgs, SkipArgs, Target, TransferArgs, run, run_skip, run_transfer,
    };
}

/// Standard output: where data goes.
pub mod output {
    pub use ::cli::output::{align_numbers, print, print_json, table};
}

/// Progress bars: on standard error, and only if that is a terminal.
pub mod progress {
    pub use ::cli::progress::{Amount, Bar};
}

/// Durations and sizes as people write them: `250ms`, `64MiB`; and numbers as people read them.
pub mod quantity {
    pub use ::cli::quantity::{grouped, latency, parse_bytes, parse_duration};
}

/// The one line a node writes to standard output once it is bound and has recovered.
pub mod ready {
    pub use ::cli::ready::Ready;
}

/// The tools' own RESP2 codec: requests out, replies in, nothing copied.
pub mod resp {
    pub use ::cli::resp::{BadReply, Elements, Reply, decode, encode, header};
}

/// `ringraft restore`: a backup, or what a stopped node has, key by key into a running cluster.
pub mod restore {
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    pub use ::cli::restore::simulated;
    pub use ::cli::restore::{RestoreArgs, run};
}

/// `ringraft serve`: runs one node through the library's public API.
pub mod serve {
    pub use ::cli::serve::run;
}

/// The settings of `ringraft serve`, which are the `Options` of a node, and its address types.
pub mod settings {
    pub use ::cli::settings::{
        Address, Kind, Layers, Member, Options, Origin, Redirect, SETTINGS, ServeArgs, Setting, Settings,
        SettingsError,
    };
}

/// The requests to stop: SIGINT, SIGTERM, and a standard input that closes.
pub mod signals {
    pub use ::cli::signals::{Ending, interrupted, told};
}

/// `ringraft snapshot`: takes snapshots on running nodes, and inspects those of a stopped node, read-only.
pub mod snapshot {
    pub use ::cli::snapshot::{Action, SnapshotArgs, run};
}

/// `ringraft status`: what one node knows about itself and the cluster, and the JSON it travels in.
pub mod status {
    pub use ::cli::status::{
        ConfigStatus, FollowerStatus, GroupStatus, MemberStatus, MissingStatus, NodeStatus, Role, Status,
        StatusArgs, SupportStatus, TransferStatus, fetch, run, wait_for_leaders,
    };
}

/// The data directory of a node that does not run, for tools that look into it and change nothing.
pub mod stopped {
    pub use ::cli::stopped::Of;
}

/// `ringraft upgrade`: the feature level of a cluster.
pub mod upgrade {
    pub use ::cli::upgrade::{UpgradeArgs, run};
}
