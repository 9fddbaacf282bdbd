//! Advice that replaces Redis's settings, for a node that is given a `redis.conf` or a flag of `redis-server`.

/// Settings of Redis, and what to do in their place.
const PLACES: &[(&[&str], &str)] = &[
    (&["port", "bind"], "give --client HOST:PORT"),
    (&["dir"], "give --data DIR"),
    (&["requirepass"], "give --password-file FILE"),
    (&["masterauth", "primaryauth"], "nodes prove themselves with --secret-file FILE"),
    (&["replicaof", "slaveof"], "name all nodes in --cluster; `ringraft import --from` copies a Redis"),
    (&["cluster-enabled"], "give --redirect moved"),
    (&["loglevel", "logfile"], "logs go to standard error, at the level of --log"),
    (
        &["tls-port", "tls-cert-file", "tls-key-file"],
        "give --tls-cert and --tls-key: TLS is served at the client port",
    ),
    (&["tls-ca-cert-file", "tls-auth-clients"], "give --tls-client-ca and --tls-client-certs"),
    (&["protected-mode"], "--insecure serves other hosts without a password"),
    (&["io-threads"], "give --shards N"),
    (&["aclfile"], "users belong to the cluster: make them once with ACL SETUSER"),
    (&["daemonize", "pidfile", "supervised"], "a node stays in the foreground: leave it out"),
    (
        &["save", "appendonly", "appendfsync", "dbfilename"],
        "every write is durable before its reply: leave it out",
    ),
];

/// The prefixes of the settings that CONFIG SET changes for the whole cluster.
const OF_CLUSTER: [&str; 9] = [
    "maxmemory",
    "lfu-",
    "slowlog-",
    "notify-keyspace",
    "latency-monitor",
    "acllog-",
    "maxclients",
    "timeout",
    "tcp-keepalive",
];

/// Advice about `name`, if it is a setting of Redis that a node does not have.
pub fn instead_of(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let is_of_cluster = OF_CLUSTER.iter().any(|start| name.starts_with(start));
    let advice = match PLACES.iter().find(|(names, _)| names.contains(&name.as_str())) {
        Some((_, advice)) => (*advice).to_owned(),
        None if is_of_cluster => {
            format!("it belongs to the cluster, so set it once with CONFIG SET {name} VALUE")
        }
        None => return None,
    };
    Some(format!("{name} is a setting of Redis: {advice}"))
}
