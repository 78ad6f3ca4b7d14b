//! Makes every proposal of a periodic task conditional on the controller still leading its partition.
//!
//! Tasks call the same blocking `Controller` methods as requests do. Scoping the fence to the thread means that none
//! of those methods can forget to pass it on.

use std::cell::Cell;

use cluster_catalog::Body;
use cluster_catalog::topology::Fenced;

thread_local! {
    static CURRENT: Cell<Option<(u32, u64)>> = const { Cell::new(None) };
}

pub(crate) fn scoped<T>(partition: u32, epoch: u64, task: impl FnOnce() -> T) -> T {
    struct Restore(Option<(u32, u64)>);

    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }

    let _restore = Restore(CURRENT.replace(Some((partition, epoch))));
    task()
}

pub(crate) fn wrap(body: Body) -> Body {
    match CURRENT.get() {
        Some((partition, epoch)) => Body::Fenced(Fenced { partition, epoch, body: Box::new(body) }),
        None => body,
    }
}
