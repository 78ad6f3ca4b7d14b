//! Lets blocking code wait for futures while its node may stop.
//!
//! A timer panics if its runtime shuts down while another thread waits for it. So these waits use a runtime that lasts
//! as long as the process.

use std::sync::LazyLock;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("blocking-io").enable_all().build();
    runtime.expect("the process can start a thread")
});

/// The runtime of [`block_on`]. Its thread inherits the priority and the CPUs of the first caller.
pub fn runtime() -> Handle {
    RUNTIME.handle().clone()
}

/// Runs a future on the calling thread, which must not be in async code.
pub fn block_on<F: Future>(future: F) -> F::Output {
    RUNTIME.handle().block_on(future)
}

/// Like [`block_on`], but gives up with `None` when `owner` shuts down.
pub fn block_on_until_shutdown<F: Future>(owner: &Handle, future: F) -> Option<F::Output> {
    let mut sentinel = JoinSet::new();
    sentinel.spawn_on(std::future::pending::<()>(), owner);
    block_on(async {
        tokio::select! {
            output = future => Some(output),
            _ = sentinel.join_next() => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_wait_ends_without_a_panic_when_its_owner_shuts_down() {
        let owner = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (handle, (waiting, has_started)) = (owner.handle().clone(), std::sync::mpsc::channel());
        let waiter = std::thread::spawn(move || {
            block_on_until_shutdown(&handle, async {
                waiting.send(()).unwrap();
                tokio::time::sleep(Duration::from_secs(3600)).await;
            })
        });
        has_started.recv().unwrap();
        drop(owner);
        assert_eq!(waiter.join().unwrap(), None);
    }
}
