//! The result of one check.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Ok,
    /// A node runs, and is slower or less safe than it could be.
    Warning,
    /// A node does not start, or cannot keep its promises.
    Failed,
}

/// What was checked, what was found, and what to do about it.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    check: String,
    pub(super) verdict: Verdict,
    found: String,
    remedy: Option<String>,
}

impl Finding {
    pub(super) fn new(check: impl ToString, found: impl ToString) -> Finding {
        Finding { check: check.to_string(), verdict: Verdict::Ok, found: found.to_string(), remedy: None }
    }

    /// Makes it a warning if `is_so`, unless it has a remedy already.
    pub(super) fn warn_if(self, is_so: bool, remedy: &str) -> Finding {
        self.judge(is_so, Verdict::Warning, remedy)
    }

    /// The same for a failure.
    pub(super) fn fail_if(self, is_so: bool, remedy: &str) -> Finding {
        self.judge(is_so, Verdict::Failed, remedy)
    }

    fn judge(self, is_so: bool, verdict: Verdict, remedy: &str) -> Finding {
        if is_so && self.remedy.is_none() {
            Finding { verdict, remedy: Some(remedy.to_owned()), ..self }
        } else {
            self
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Verdict::Ok => "ok",
            Verdict::Warning => "WARNING",
            Verdict::Failed => "FAILED",
        };
        write!(f, "{verdict:<8} {:<16} {}", self.check, self.found)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "\n{:<25} -> {remedy}", ""))
    }
}

/// The median time of `work`, which is repeated up to `count` times within a second.
pub(super) fn median_time<E>(count: usize, mut work: impl FnMut() -> Result<(), E>) -> Result<Duration, E> {
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || times.len() < count && began.elapsed() < Duration::from_secs(1) {
        let start = Instant::now();
        work()?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}
