//! One look at the machine before shards start: can glommio run here? (E-14)
//!
//! glommio panics inside its thread where io_uring is refused, so this is asked before it is started.

use crate::rt::affinity;

/// glommio fails below this.
const RINGS: u64 = 512 << 10;

/// Why glommio can run here, or why it cannot.
pub(crate) fn glommio(shards: usize) -> Result<(), String> {
    let ring = io_uring::IoUring::new(8).map_err(|e| match e.raw_os_error() {
        Some(libc::EPERM) => {
            "io_uring is refused (EPERM: a seccomp profile such as Docker's default, or kernel.io_uring_disabled)"
                .to_owned()
        }
        Some(libc::ENOSYS) => "this kernel has no io_uring".to_owned(),
        _ => format!("io_uring cannot be set up: {e}"),
    })?;
    let mut probe = io_uring::Probe::new();
    ring.submitter().register_probe(&mut probe).map_err(|e| format!("io_uring cannot be probed: {e}"))?;
    use io_uring::opcode;
    let needed = [
        ("READ", opcode::Read::CODE),
        ("READ_FIXED", opcode::ReadFixed::CODE),
        ("RECV", opcode::Recv::CODE),
        ("POLL_ADD", opcode::PollAdd::CODE),
        ("TIMEOUT", opcode::Timeout::CODE),
        ("ASYNC_CANCEL", opcode::AsyncCancel::CODE),
        ("OPENAT", opcode::OpenAt::CODE),
        ("CLOSE", opcode::Close::CODE),
        ("STATX", opcode::Statx::CODE),
    ];
    let missing: Vec<&str> =
        needed.iter().filter(|(_, code)| !probe.is_supported(*code)).map(|(name, _)| *name).collect();
    if !missing.is_empty() {
        return Err(format!("io_uring of this kernel lacks {}", missing.join(", ")));
    }
    let limit = affinity::memlock_limit().map_err(|e| format!("the memlock limit cannot be read: {e}"))?;
    let needed = RINGS * shards as u64;
    match limit {
        Some(limit) if limit < needed => Err(format!(
            "memlock is {} KiB, {shards} shards of glommio need {} KiB (ulimit -l, LimitMEMLOCK=)",
            limit / 1024,
            needed / 1024
        )),
        _ => Ok(()),
    }
}
