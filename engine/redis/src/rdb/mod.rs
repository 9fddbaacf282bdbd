//! Redis's RDB format.
