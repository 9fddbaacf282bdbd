//! The commands of Redis that this server leaves out on purpose.

/// What is left out, and its commands. A name that ends in a dot is a prefix.
const LEFT_OUT: [(&str, &str); 7] = [
    (
        "the commands of Redis 8.6 and 8.8",
        "xcfgset xidmprecord hotkeys increx xnack arset arget armset armget argetrange ardel ardelrange arlen arcount \
         arinsert arnext arseek arring arlastitems arscan argrep arop arinfo",
    ),
    (
        "vector sets",
        "vadd vsim vrem vcard vdim vemb vgetattr vsetattr vinfo vlinks vrandmember vismember vrange",
    ),
    ("search", "ft."),
    ("JSON", "json."),
    ("time series", "ts."),
    ("Bloom filters and their kin", "bf. cf. cms. topk. tdigest."),
    ("Redis's replication", "psync replicaof slaveof failover"),
];

/// The feature that an unknown command belongs to.
pub(super) fn feature_of(name: &[u8]) -> Option<&'static str> {
    let start = name.split_inclusive(|byte| *byte == b'.').next()?;
    let has_it = |names: &str| names.split(' ').any(|known| crate::base::args::is(start, known));
    LEFT_OUT.into_iter().find(|(_, names)| has_it(names)).map(|(feature, _)| feature)
}
