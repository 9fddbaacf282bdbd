//! One node as a child process.

use crate::process::ready::Ready;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{self, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tool::connection::access;

/// The lines of a node's standard error that are kept for the case that it fails.
const LINES_KEPT: usize = 20;
/// A line longer than this is cut.
const LINE_BYTES_MAX: u64 = 4096;
/// How often the wait for a ready line checks whether it should stop.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// A node that did not start or did not keep running.
#[derive(Debug, thiserror::Error)]
pub enum ChildError {
    /// The process could not be made.
    #[error("cannot start node {node}: {error}")]
    Start {
        /// The node.
        node: u16,
        /// The system's error.
        error: io::Error,
    },
    /// The process ended.
    #[error("node {node} ended ({status}){words}")]
    Ended {
        /// The node.
        node: u16,
        /// The exit status.
        status: String,
        /// The end of its standard error, each line on a line of its own.
        words: String,
    },
    /// The process runs, but is not ready.
    #[error("node {node} was not ready after {waited:?}{words}")]
    NotReady {
        /// The node.
        node: u16,
        /// The time that was allowed.
        waited: Duration,
        /// The end of its standard error.
        words: String,
    },
}

type Lines = Arc<Mutex<VecDeque<String>>>;

/// A running node. Dropping it kills it.
#[derive(Debug)]
pub struct Child {
    node: u16,
    process: process::Child,
    /// Readable once the process has ended.
    end: OwnedFd,
    ready: Receiver<Ready>,
    lines: Lines,
    readers: Vec<JoinHandle<()>>,
}

impl Child {
    /// Starts `executable` with `arguments` as node `node`. With `loud` its standard error is passed on.
    ///
    /// # Errors
    /// [`ChildError::Start`]
    pub fn start(
        node: u16,
        executable: &Path,
        arguments: &[OsString],
        loud: bool,
    ) -> Result<Child, ChildError> {
        let mut command = Command::new(executable);
        for variable in inherited_settings() {
            command.env_remove(variable);
        }
        if let Some(password) = access::password() {
            command.env("RINGRAFT_PASSWORD", password);
        }
        let mut process = command
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| ChildError::Start { node, error })?;
        let end = pidfd_open(Pid::from_child(&process), PidfdFlags::empty()).map_err(|error| {
            end_now(&mut process);
            ChildError::Start { node, error: error.into() }
        })?;
        let (announce, ready) = mpsc::channel();
        let lines = Lines::default();
        let stdout = process.stdout.take().expect("piped");
        let stderr = process.stderr.take().expect("piped");
        let kept = lines.clone();
        let readers = vec![
            std::thread::spawn(move || {
                each_line(stdout, |line| {
                    if let Ok(ready) = line.parse() {
                        // The receiver may be gone, which is not an error.
                        let _ = announce.send(ready);
                    }
                });
            }),
            std::thread::spawn(move || each_line(stderr, |line| keep(&kept, node, line, loud))),
        ];
        Ok(Child { node, process, end, ready, lines, readers })
    }

    /// The node.
    pub fn node(&self) -> u16 {
        self.node
    }

    /// Waits for its ready line.
    ///
    /// # Errors
    /// [`ChildError::Ended`] or [`ChildError::NotReady`]
    pub fn wait_ready(&mut self, timeout: Duration, stop: impl Fn() -> bool) -> Result<Ready, ChildError> {
        let deadline = Instant::now() + timeout;
        loop {
            let expired = Instant::now() >= deadline || stop();
            match self.ready.recv_timeout(WATCH_INTERVAL) {
                Ok(ready) => return Ok(ready),
                Err(RecvTimeoutError::Timeout) if expired => {
                    return Err(ChildError::NotReady {
                        node: self.node,
                        waited: timeout,
                        words: self.words(),
                    });
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let status = self.process.wait().map_or_else(|error| error.to_string(), describe);
                    return Err(self.ended(status));
                }
            }
        }
    }

    /// Checks that the process still runs.
    ///
    /// # Errors
    /// [`ChildError::Ended`]
    pub fn check(&mut self) -> Result<(), ChildError> {
        match self.process.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(self.ended(describe(status))),
            Err(error) => Err(self.ended(error.to_string())),
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(self) {
        drop(self);
    }

    /// Closes the node's standard input, which asks the node to stop cleanly.
    pub fn ask_to_end(&mut self) {
        self.process.stdin = None;
    }

    /// Waits for a child that was asked to end; kills it at `deadline`. False: it had to be killed.
    pub fn wait_end(self, deadline: Instant) -> bool {
        wait_readable(&[self.end()], Some(deadline))
    }

    /// A descriptor that becomes readable once the process has ended.
    pub fn end(&self) -> BorrowedFd<'_> {
        self.end.as_fd()
    }

    fn ended(&mut self, status: String) -> ChildError {
        for reader in self.readers.drain(..) {
            // The pipes are closed unless the node left children of its own. Then the lines read so far must do.
            if reader.is_finished() || self.process.try_wait().is_ok_and(|status| status.is_some()) {
                reader.join().unwrap_or_default();
            }
        }
        ChildError::Ended { node: self.node, status, words: self.words() }
    }

    fn words(&self) -> String {
        let lines = self.lines.lock().expect("no reader panics with it");
        lines.iter().map(|line| format!("\n  node {}: {line}", self.node)).collect()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        end_now(&mut self.process);
    }
}

fn end_now(process: &mut process::Child) {
    // It may have ended by itself: both calls then fail, and there is nothing left to do.
    let _ = process.kill();
    let _ = process.wait();
}

/// Waits until one of the descriptors is readable or closed. False: the deadline has passed.
pub fn wait_readable(any: &[BorrowedFd<'_>], deadline: Option<Instant>) -> bool {
    let mut any: Vec<PollFd<'_>> = any.iter().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let left = left.map(|left| Timespec::try_from(left).expect("a deadline is near"));
        match poll(&mut any, left.as_ref()) {
            Ok(ready) => return ready > 0,
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => panic!("descriptors that are open can be polled: {error}"),
        }
    }
}

/// The settings in this process's environment, except for logging. Children must not share them, a port for example.
fn inherited_settings() -> impl Iterator<Item = String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| name.starts_with("RINGRAFT_") && name != "RINGRAFT_LOG")
}

fn describe(status: ExitStatus) -> String {
    status.to_string()
}

fn keep(lines: &Lines, node: u16, line: &str, loud: bool) {
    if loud {
        eprintln!("node {node}: {line}");
    }
    let mut lines = lines.lock().expect("no reader panics with it");
    if lines.len() == LINES_KEPT {
        lines.pop_front();
    }
    lines.push_back(line.to_owned());
}

/// Reads to the end whatever comes, so that the child never blocks on a full pipe.
fn each_line(stream: impl Read, mut each: impl FnMut(&str)) {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            Ok(0) => return,
            Ok(_) => each(String::from_utf8_lossy(&line).trim_end()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}
