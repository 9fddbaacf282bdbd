//! The settings that are given and have no effect. They are harmless, so a start only warns of them.

use super::config::Config;
use crate::balance::Wish;
use crate::data_dir::read_table;
use crate::options::Options;

/// A sentence for each of them.
pub(super) fn settings(config: &Config) -> Vec<String> {
    let (options, usual, mut all) = (&config.options, Options::default(), Vec::new());
    macro_rules! unused {
    ($why:expr, $is_so:expr, $($name:ident),*) => {
        $(if $is_so && options.$name != usual.$name {
            all.push(format!("{} has no effect {}", stringify!($name), $why));
        })*
    };
}
    let (is_program, is_closed) = (config.machine.clone().of_program().is_some(), options.client.is_none());
    let of_redis = "on a machine of a program: it is for the keys of Redis";
    unused!("without an address for clients", is_closed, advertise, close_connections);
    unused!(
        "without an address for clients or pages",
        is_closed && options.http.is_none(),
        tls_cert,
        tls_only
    );
    unused!(
        "without clients of Redis",
        is_closed || is_program,
        sentinel_masters,
        single_master,
        pipeline_order
    );
    unused!("with --redirect moved", options.redirect == net::slot::Redirect::Moved, single_master);
    unused!(of_redis, is_program, group_mib, state_memory_mib);
    unused!("without a secret", options.secret.is_none() && options.secret_file.is_none(), plain_peers);
    unused!("without tls_client_ca", options.tls_client_ca.is_none(), tls_client_certs);
    if let Some(count) = read_table(&options.data).ok().flatten().and_then(|table| table.placing.replicas) {
        let why = format!("in a cluster that has {count}: `ringraft balance replicas` changes that");
        unused!(why, options.replicas != Some(count.into()), replicas);
    }
    all.extend(
        (is_program && config.wish == Wish::Balance).then(|| format!("balance has no effect {of_redis}")),
    );
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_without_effect_are_named() {
        let mut config = Config::from(Options::default());
        config.machine.name = "bank".to_owned();
        assert_eq!(settings(&config), [""; 0]);
        (config.options.plain_peers, config.options.advertise, config.wish) =
            (true, Some("host".to_owned()), Wish::Balance);
        let names = |config: &Config| {
            Vec::from_iter(settings(config).iter().map(|words| words.split(' ').next().unwrap().to_owned()))
        };
        assert_eq!(names(&config), ["advertise", "plain_peers", "balance"]);
        config.options.client = "127.0.0.1:1".parse().ok();
        assert_eq!(names(&config), ["plain_peers", "balance"]);
    }
}
