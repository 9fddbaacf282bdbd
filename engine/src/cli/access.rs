//! How the clients of this program get in: password and TLS, given once on the command line and the same for all connections.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use clap::Args;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::resp;
use crate::cli::{Exit, ExitContext, Failure};
use crate::options::{Secret, secrets};
use crate::tls::{certificates, private_key, roots};

/// Flags that every command has which connects to a cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessArgs {
    /// The user whom a tool logs in as, in place of default
    #[arg(long, global = true, value_name = "NAME")]
    pub user: Option<String>,
    /// The password of the cluster
    #[arg(long, global = true, env = "RINGRAFT_PASSWORD", hide_env_values = true, value_name = "PASSWORD")]
    pub password: Option<String>,
    /// A file whose first line it is
    #[arg(long, global = true, env = "RINGRAFT_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<String>,
    /// Connect under TLS
    #[arg(long, global = true)]
    pub tls: bool,
    /// Who has signed the certificates of the nodes
    #[arg(long, global = true, env = "RINGRAFT_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<String>,
    /// The name in the certificates of the nodes, if that is not their address
    #[arg(long, global = true, env = "RINGRAFT_TLS_NAME", value_name = "HOST")]
    pub tls_name: Option<String>,
    /// The certificate to show, if the nodes want to see one
    #[arg(long, global = true, env = "RINGRAFT_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// Its key
    #[arg(long, global = true, env = "RINGRAFT_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<String>,
}

#[derive(Debug, Default)]
struct Access {
    /// The command that logs in; empty: none.
    login: Vec<u8>,
    password: Option<Secret>,
    tls: Option<Arc<ClientConfig>>,
    /// What certificates are for, if not for an address.
    name: Option<ServerName<'static>>,
}

static ACCESS: OnceLock<Access> = OnceLock::new();

/// Has all connections that this process makes from now on get in like this.
///
/// # Errors
/// [`Exit::Usage`]: a file says nothing of use.
pub fn set(args: &AccessArgs) -> Result<(), Failure> {
    let given = args.password.as_ref().map(Secret::new).transpose();
    let given = given.map_err(|problem| Failure::usage(format!("--password: {problem}")))?;
    let file = args.password_file.as_ref().map(PathBuf::from);
    let passwords = secrets("password", given.as_ref(), file.as_deref()).map_err(Failure::usage)?;
    let mut login = Vec::new();
    let password = passwords.into_iter().next();
    if let Some(password) = &password {
        resp::encode(
            &mut login,
            &[b"AUTH", args.user.as_deref().unwrap_or("default").as_bytes(), password.reveal().as_bytes()],
        );
    } else if args.user.is_some() {
        return Err(Failure::usage("--user needs --password or --password-file"));
    }
    let tls = if args.tls || args.tls_ca.is_some() { Some(configuration(args)?) } else { None };
    let name = args.tls_name.clone().map(ServerName::try_from).transpose();
    let name = name.map_err(|error| Failure::usage(format!("--tls-name: {error}")))?;
    ACCESS.set(Access { login, password, tls, name }).map_err(|_| Failure::failed("said twice how to get in"))
}

fn configuration(args: &AccessArgs) -> Result<Arc<ClientConfig>, Failure> {
    let Some(ca) = &args.tls_ca else {
        return Err(Failure::usage(
            "--tls needs --tls-ca FILE: the certificate of who has signed those of the nodes, or theirs",
        ));
    };
    let roots = roots("--tls-ca", ca.as_ref()).map_err(Failure::usage)?;
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let config =
        config.with_safe_default_protocol_versions().exit(Exit::Failed)?.with_root_certificates(roots);
    let config = match (&args.tls_cert, &args.tls_key) {
        (Some(cert), Some(key)) => {
            let chain = certificates("--tls-cert", cert.as_ref()).map_err(Failure::usage)?;
            let private = private_key("--tls-key", key.as_ref()).map_err(Failure::usage)?;
            let config = config.with_client_auth_cert(chain, private);
            config.map_err(|error| Failure::usage(format!("--tls-cert {cert}: {error}")))?
        }
        (None, None) => config.with_no_client_auth(),
        _ => return Err(Failure::usage("--tls-cert and --tls-key go together")),
    };
    Ok(Arc::new(config))
}

/// The password, for nodes that this process starts.
pub(super) fn password() -> Option<&'static str> {
    ACCESS.get()?.password.as_ref().map(Secret::reveal)
}

/// What a new connection says first; may be nothing.
pub(super) fn login() -> &'static [u8] {
    ACCESS.get().map_or(&[], |access| &access.login)
}

/// A connection, under TLS if that was asked for.
#[derive(Debug)]
pub(super) enum Stream<S: Read + Write> {
    Plain(S),
    Tls(Box<StreamOwned<ClientConnection, S>>),
}

impl<S: Read + Write> Stream<S> {
    /// Over a socket to `host`.
    pub(super) fn new(socket: S, host: IpAddr) -> io::Result<Stream<S>> {
        let access = ACCESS.get();
        let Some(config) = access.and_then(|access| access.tls.clone()) else {
            return Ok(Stream::Plain(socket));
        };
        let name = access.and_then(|access| access.name.clone()).unwrap_or_else(|| ServerName::from(host));
        let connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Stream::Tls(Box::new(StreamOwned::new(connection, socket))))
    }

    /// Whether bytes may be there that no socket tells of: they are decrypted already.
    pub(super) fn may_hold_more(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }

    /// The socket.
    pub(super) fn socket(&self) -> &S {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream.get_ref(),
        }
    }
}

impl<S: Read + Write> Read for Stream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            Stream::Tls(stream) => stream.read(buffer),
        }
    }
}

impl<S: Read + Write> Write for Stream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Tls(stream) => stream.flush(),
        }
    }
}
