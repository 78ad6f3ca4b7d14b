//! Locking without poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks the mutex, even if a thread panicked while holding it. One failed request must not fail all later ones.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poisoned_mutex_keeps_its_value() {
        let mutex = Mutex::new(7);
        let poison = || {
            let _guard = lock(&mutex);
            panic!("while locked");
        };
        assert!(std::panic::catch_unwind(poison).is_err() && mutex.is_poisoned());
        assert_eq!(*lock(&mutex), 7);
    }
}
