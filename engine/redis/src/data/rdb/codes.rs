//! The numbers of the RDB format.

/// The version that is written: that of Redis 7.0.
pub(super) const VERSION: u16 = 10;
/// The version of Redis 7.2, which is written for consumers with two times.
pub(super) const VERSION_ACTIVE_TIMES: u16 = 11;
/// The version of Redis 7.4, which is written for fields with deadlines.
pub(super) const VERSION_FIELD_DEADLINES: u16 = 12;
/// The newest version whose types RESTORE takes: that of Redis 8.8.
pub(super) const VERSION_MAX: u16 = 14;
/// The version of Valkey 9.
pub(super) const VERSION_VALKEY: u16 = 80;

pub(super) static CHECKSUM: crc::Crc<u64, crc::Table<16>> =
    crc::Crc::<u64, crc::Table<16>>::new(&crc::CRC_64_REDIS);

// Types of values.
pub(super) const STRING: u8 = 0;
pub(super) const LIST: u8 = 1;
pub(super) const SET: u8 = 2;
pub(super) const SORTED_TEXT_SCORES: u8 = 3;
pub(super) const HASH: u8 = 4;
pub(super) const SORTED: u8 = 5;
pub(super) const MODULE_OLD: u8 = 6;
pub(super) const MODULE: u8 = 7;
pub(super) const HASH_ZIPMAP: u8 = 9;
pub(super) const LIST_ZIPLIST: u8 = 10;
pub(super) const SET_INTSET: u8 = 11;
pub(super) const SORTED_ZIPLIST: u8 = 12;
pub(super) const HASH_ZIPLIST: u8 = 13;
pub(super) const LIST_ZIPLISTS: u8 = 14;
pub(super) const STREAM: u8 = 15;
pub(super) const HASH_LISTPACK: u8 = 16;
pub(super) const SORTED_LISTPACK: u8 = 17;
pub(super) const LIST_LISTPACKS: u8 = 18;
pub(super) const STREAM_COUNTERS: u8 = 19;
pub(super) const SET_LISTPACK: u8 = 20;
pub(super) const STREAM_ACTIVE_TIMES: u8 = 21;
pub(super) const HASH_TTLS_VALKEY: u8 = 22;
pub(super) const HASH_TTLS: u8 = 24;
pub(super) const HASH_TTLS_LISTPACK: u8 = 25;
pub(super) const STREAM_PRODUCERS: u8 = 26;
pub(super) const STREAM_RELEASED: u8 = 27;
pub(super) const ARRAY: u8 = 28;

// Records of a file that are no keys.
pub(super) const ENTERPRISE_IDLE_TIME: u8 = 107;
pub(super) const ENTERPRISE_SLOT: u8 = 121;
pub(super) const DRAGONFLY_FLAGS: u8 = 220;
pub(super) const NO_EVICTION: u8 = 241;
pub(super) const TEMPLATE: u8 = 242;
pub(super) const KEY_METADATA: u8 = 243;
pub(super) const VALKEY_SLOT_IMPORT: u8 = 243;
pub(super) const SLOT_SIZES: u8 = 244;
pub(super) const LIBRARY: u8 = 245;
pub(super) const CANDIDATE_LIBRARY: u8 = 246;
pub(super) const MODULE_DATA: u8 = 247;
pub(super) const IDLE_TIME: u8 = 248;
pub(super) const FREQUENCY: u8 = 249;
pub(super) const PROPERTY: u8 = 250;
pub(super) const DATABASE_SIZES: u8 = 251;
pub(super) const EXPIRES_MS: u8 = 252;
pub(super) const EXPIRES_SECONDS: u8 = 253;
pub(super) const DATABASE: u8 = 254;
pub(super) const END: u8 = 255;

/// The bit of [`DRAGONFLY_FLAGS`] which says that four more bytes follow.
pub(super) const HAS_MEMCACHED_FLAGS: u32 = 2;

// Flags of a stream entry.
pub(super) const ENTRY_DELETED: i64 = 1;
pub(super) const ENTRY_SHARES_FIELDS: i64 = 2;
