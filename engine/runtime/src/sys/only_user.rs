//! Whether a file is open anywhere else.

use std::os::fd::{AsFd, AsRawFd};

/// Whether the file is open or mapped only through this descriptor, in any process. False also where the kernel cannot tell.
pub(crate) fn is_only_user(file: impl AsFd) -> bool {
    // SAFETY: the descriptor is open, and the call takes no pointer.
    let lease =
        |kind: libc::c_int| unsafe { libc::fcntl(file.as_fd().as_raw_fd(), libc::F_SETLEASE, kind) } == 0;
    // The kernel grants a write lease only to the last user.
    lease(libc::F_WRLCK) && lease(libc::F_UNLCK)
}
