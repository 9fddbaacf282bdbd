//! Coming from Redis: DUMP, RESTORE, MIGRATE and `ringraft import`.
