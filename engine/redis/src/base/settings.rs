//! The settings that CONFIG SET changes for the whole cluster.

use std::ops::RangeInclusive;

use crate::base::dialect::Version;
use crate::base::events::Events;

/// Which keys an eviction takes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The least recently used.
    Recency,
    /// The least frequently used.
    Frequency,
    /// Any.
    Random,
    /// Those that expire first.
    Deadline,
}

/// A `maxmemory-policy` that evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Which keys go first.
    pub order: Order,
    /// Only keys that expire go.
    pub is_volatile: bool,
}

const fn policy(order: Order, is_volatile: bool) -> Option<Policy> {
    Some(Policy { order, is_volatile })
}

const POLICIES: [(&str, Option<Policy>); 8] = [
    ("volatile-lru", policy(Order::Recency, true)),
    ("volatile-lfu", policy(Order::Frequency, true)),
    ("volatile-random", policy(Order::Random, true)),
    ("volatile-ttl", policy(Order::Deadline, true)),
    ("allkeys-lru", policy(Order::Recency, false)),
    ("allkeys-lfu", policy(Order::Frequency, false)),
    ("allkeys-random", policy(Order::Random, false)),
    ("noeviction", None),
];

/// One line for each: `field: Type = default, "name", how it is read, how it is shown`.
macro_rules! settings {
    ($($field:ident: $type:ty = $default:expr, $name:literal, $parse:expr, $show:expr;)*) => {
        /// The settings, which mean what Redis's do.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Settings {
            $(#[doc = concat!("`", $name, "`.")] pub $field: $type,)*
        }

        impl Default for Settings {
            fn default() -> Settings {
                Settings { $($field: $default,)* }
            }
        }

        impl Settings {
            /// The names with their values.
            pub(crate) fn all(&self) -> Vec<(&'static str, String)> {
                vec![$(($name, $show(&self.$field)),)*]
            }

            /// Changes one, or says what is wrong with its value. `None`: there is no such setting.
            pub(crate) fn set(&mut self, name: &str, value: &str) -> Option<Result<(), String>> {
                match name {
                    $($name => Some($parse(value).map(|value| self.$field = value)),)*
                    _ => None,
                }
            }
        }
    };
}

/// The longest time of keepalive that Linux takes, in seconds.
const KEEPALIVE_MAX: i64 = 32_767;

/// The longest SLOWLOG and ACL LOG.
const LOG_LEN_MAX: i64 = 100_000;

settings! {
    denials_max: usize = 128, "acllog-max-len", within(0..=LOG_LEN_MAX), usize::to_string;
    script_ms: u64 = 5000, "busy-reply-threshold", within(0..=i64::MAX), u64::to_string;
    large_replies_max: usize = 128, "commandlog-large-reply-max-len", within(0..=LOG_LEN_MAX), usize::to_string;
    large_requests_max: usize = 128, "commandlog-large-request-max-len", within(0..=LOG_LEN_MAX), usize::to_string;
    large_reply_bytes: i64 = 1 << 20, "commandlog-reply-larger-than", within(-1..=i64::MAX), i64::to_string;
    large_request_bytes: i64 = 1 << 20, "commandlog-request-larger-than", within(-1..=i64::MAX), i64::to_string;
    last_backup_unix_s: u64 = 0, "last-backup-time", within(0..=i64::MAX), u64::to_string;
    spike_ms: u64 = 0, "latency-monitor-threshold", within(0..=i64::MAX), u64::to_string;
    decay_minutes: u32 = 1, "lfu-decay-time", within(0..=i32::MAX.into()), u32::to_string;
    log_factor: u64 = 10, "lfu-log-factor", within(0..=i32::MAX.into()), u64::to_string;
    clients_max: u32 = 0, "maxclients", within(0..=u32::MAX.into()), u32::to_string;
    dataset_bytes_max: u64 = 0, "maxmemory", parse_bytes, u64::to_string;
    policy: Option<Policy> = None, "maxmemory-policy", parse_policy, policy_name;
    samples: usize = 5, "maxmemory-samples", within(1..=64), usize::to_string;
    events: Events = Events(0), "notify-keyspace-events", parse_events, Events::to_string;
    version: Version = Version::default(), "redis-version", Version::parse, Version::to_string;
    slow_us: i64 = 10_000, "slowlog-log-slower-than", within(-1..=i64::MAX), i64::to_string;
    slow_commands_max: usize = 128, "slowlog-max-len", within(0..=LOG_LEN_MAX), usize::to_string;
    keepalive_seconds: u64 = runtime::KEEPALIVE.as_secs(), "tcp-keepalive", within(0..=KEEPALIVE_MAX), u64::to_string;
    idle_seconds: u64 = 0, "timeout", within(0..=i32::MAX.into()), u64::to_string;
    tracked_keys_max: u64 = 1_000_000, "tracking-table-max-keys", within(0..=i64::MAX), u64::to_string;
}

impl Settings {
    /// Whether even a blind write reads the value that it replaces: for that value's size, or for an event that names its type.
    pub fn reads_replaced_values(&self) -> bool {
        self.dataset_bytes_max > 0 || self.events.has_replacements()
    }
}

fn within<N: TryFrom<i64>>(range: RangeInclusive<i64>) -> impl Fn(&str) -> Result<N, String> {
    move |text| {
        let number: i64 = text.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
        let number = N::try_from(number).ok().filter(|_| range.contains(&number));
        number.ok_or_else(|| {
            format!("argument must be between {} and {} inclusive", range.start(), range.end())
        })
    }
}

fn parse_bytes(text: &str) -> Result<u64, String> {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let units = [
        ("", 1),
        ("b", 1),
        ("k", 1000),
        ("kb", 1 << 10),
        ("m", 1_000_000),
        ("mb", 1 << 20),
        ("g", 1_000_000_000),
        ("gb", 1 << 30),
    ];
    let unit = units.into_iter().find(|(name, _)| unit.eq_ignore_ascii_case(name));
    let bytes = unit.and_then(|(_, bytes)| digits.parse::<u64>().ok()?.checked_mul(bytes));
    bytes.ok_or_else(|| "argument must be a memory value".into())
}

fn parse_policy(text: &str) -> Result<Option<Policy>, String> {
    let found = POLICIES.iter().find(|(name, _)| text.eq_ignore_ascii_case(name)).map(|(_, policy)| *policy);
    found.ok_or_else(|| {
        format!("argument(s) must be one of the following: {}", POLICIES.map(|(name, _)| name).join(", "))
    })
}

pub(crate) fn policy_name(policy: &Option<Policy>) -> String {
    POLICIES.iter().filter(|(_, known)| known == policy).map(|(name, _)| *name).collect()
}

fn parse_events(text: &str) -> Result<Events, String> {
    Events::parse(text).ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".into())
}
