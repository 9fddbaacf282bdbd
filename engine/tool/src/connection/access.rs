//! The login and TLS settings of the tools, given once on the command line and used for all connections.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use clap::Args;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::resp;
use crate::connection::tls::{system_authorities, tool_config};
use crate::terminal::exit::Failure;
use node::options::{Doubtful, Secret, Secrets};
use node::tls::words::in_words;

/// Flags that every command has which connects to a cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct AccessArgs {
    /// The user to log in as, in place of default
    #[arg(long, global = true, value_name = "NAME")]
    pub user: Option<String>,
    /// The password of the cluster
    #[arg(long, global = true, env = "RINGRAFT_PASSWORD", hide_env_values = true, value_name = "PASSWORD")]
    pub password: Option<String>,
    /// A file whose first line is the password
    #[arg(long, global = true, env = "RINGRAFT_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<String>,
    /// Connect under TLS
    #[arg(long, global = true)]
    pub tls: bool,
    /// The authorities that signed the certificates of the nodes [default: the system's authorities]
    #[arg(long, global = true, env = "RINGRAFT_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<String>,
    /// The name in the certificates of the nodes, if that is not their address
    #[arg(long, global = true, env = "RINGRAFT_TLS_NAME", value_name = "HOST")]
    pub tls_name: Option<String>,
    /// The certificate to show, if the nodes want to see one
    #[arg(long, global = true, env = "RINGRAFT_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// The private key of that certificate
    #[arg(long, global = true, env = "RINGRAFT_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<String>,
}

#[derive(Debug, Default)]
struct Access {
    /// The AUTH commands to try, the likeliest first. A cluster may have the password as release 0.2.0 read the file.
    logins: Vec<Vec<u8>>,
    /// The index of the login that worked.
    accepted: AtomicUsize,
    password: Option<Secret>,
    tls: Option<Arc<ClientConfig>>,
    /// The name that certificates must have, in place of the address.
    name: Option<ServerName<'static>>,
}

static ACCESS: OnceLock<Access> = OnceLock::new();

/// Sets the login and TLS settings for all later connections of this process.
///
/// # Errors
/// [`Exit::Usage`](crate::terminal::exit::Exit::Usage): a flag or a file is invalid.
pub fn set(args: &AccessArgs) -> Result<(), Failure> {
    let given = args.password.as_ref().map(Secret::new).transpose();
    let given = given.map_err(|problem| Failure::usage(format!("--password: {problem}")))?;
    let file = args.password_file.as_ref().map(PathBuf::from);
    let passwords = passwords(given.as_ref(), file.as_deref())?;
    if passwords.is_empty() && args.user.is_some() {
        return Err(Failure::usage("--user needs --password or --password-file"));
    }
    let logins = passwords.iter().map(|password| {
        let (mut login, user) = (Vec::new(), args.user.as_deref().unwrap_or("default"));
        resp::encode(&mut login, &[b"AUTH", user.as_bytes(), password.reveal().as_bytes()]);
        login
    });
    let (logins, password) = (logins.collect(), passwords.first().cloned());
    let tls = if args.tls || args.tls_ca.is_some() { Some(configuration(args)?) } else { None };
    let name = args.tls_name.clone().map(ServerName::try_from).transpose();
    let name =
        name.map_err(|_| Failure::usage("--tls-name: give a host name or an IP address, without a port"))?;
    ACCESS
        .set(Access { logins, accepted: AtomicUsize::new(0), password, tls, name })
        .map_err(|_| Failure::failed("said twice how to get in"))
}

/// The passwords that a tool tries: the intended one, then the file's first line as written, if that differs.
fn passwords(given: Option<&Secret>, file: Option<&Path>) -> Result<Vec<Secret>, Failure> {
    let Secrets { meant, former, warnings } =
        Secrets::read("password", given, file, Doubtful::Keep).map_err(Failure::usage)?;
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(meant.into_iter().take(1).chain(former.into_iter().take(usize::from(given.is_none()))).collect())
}

fn configuration(args: &AccessArgs) -> Result<Arc<ClientConfig>, Failure> {
    let Some(ca) = args.tls_ca.as_ref().map(PathBuf::from).or_else(system_authorities) else {
        return Err(Failure::usage(
            "--tls needs --tls-ca FILE: the certificate of who has signed those of the nodes, or theirs",
        ));
    };
    let [cert, key] = [&args.tls_cert, &args.tls_key].map(|path| path.as_deref().map(Path::new));
    tool_config("--tls", &ca, cert, key).map_err(Failure::usage)
}

/// The password, for nodes that this process starts.
pub fn password() -> Option<&'static str> {
    ACCESS.get()?.password.as_ref().map(Secret::reveal)
}

/// The login that a new connection sends first; empty without a password.
pub fn login() -> &'static [u8] {
    ACCESS
        .get()
        .and_then(|access| access.logins.get(access.accepted.load(Relaxed)))
        .map_or(&[], Vec::as_slice)
}

/// Calls `attempt` with each login in turn while `is_wrong` holds for its error. If all fail, returns the first error.
pub(crate) fn log_in<E>(
    mut attempt: impl FnMut(&[u8]) -> Result<(), E>,
    is_wrong: impl Fn(&E) -> bool,
) -> Result<(), E> {
    let Some(access) = ACCESS.get() else { return Ok(()) };
    let (mut first, count) = (None, access.logins.len());
    for (at, login) in
        access.logins.iter().enumerate().cycle().skip(access.accepted.load(Relaxed)).take(count)
    {
        match attempt(login) {
            Ok(()) => {
                access.accepted.store(at, Relaxed);
                return Ok(());
            }
            Err(error) if is_wrong(&error) => first = first.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    first.map_or(Ok(()), Err)
}

/// Rewrites a TLS error as advice. Other errors stay as they are.
fn explained(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => io::Error::new(error.kind(), in_words(inner)),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), "the server closed the connection")
        }
        None => error,
    }
}

/// A connection, under TLS if that was asked for.
#[derive(Debug)]
pub enum Stream<S: Read + Write> {
    /// Without TLS.
    Plain(S),
    /// Under TLS.
    Tls(Box<StreamOwned<ClientConnection, S>>),
}

impl<S: Read + Write> Stream<S> {
    /// Wraps a socket that is connected to `host`.
    pub fn new(socket: S, host: IpAddr) -> io::Result<Stream<S>> {
        let access = ACCESS.get();
        let Some(config) = access.and_then(|access| access.tls.clone()) else {
            return Ok(Stream::Plain(socket));
        };
        let name = access.and_then(|access| access.name.clone()).unwrap_or_else(|| ServerName::from(host));
        let connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Stream::Tls(Box::new(StreamOwned::new(connection, socket))))
    }

    /// Whether decrypted bytes may be buffered that the socket does not signal.
    pub fn may_hold_more(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }

    /// The socket.
    pub fn socket(&self) -> &S {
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
            Stream::Tls(stream) => stream.read(buffer).map_err(explained),
        }
    }
}

impl<S: Read + Write> Write for Stream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Tls(stream) => stream.write(bytes).map_err(explained),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Tls(stream) => stream.flush().map_err(explained),
        }
    }
}
