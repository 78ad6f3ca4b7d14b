//! Workers whose groups another one has taken over help it, where the end of the query is much work.

use crate::lock;
use shard_plan::pair_set::Help;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Helping {
    now: Mutex<Option<Arc<dyn Help>>>,
    ended: AtomicBool,
}

/// What became of an offer to help.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Helped {
    Some,
    /// There is nothing to do now.
    Idle,
    /// Nor will there be.
    Ended,
}

impl Helping {
    /// Says what there is to do; true when that is news.
    pub fn ask(&self, help: Option<Arc<dyn Help>>) -> bool {
        let Some(help) = help else { return false };
        let mut now = lock(&self.now);
        let known = now.as_ref().is_some_and(|now| Arc::ptr_eq(now, &help));
        *now = Some(help);
        !known
    }

    pub fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    /// Does a small part of what there is to do.
    pub fn help(&self) -> Helped {
        let now = lock(&self.now).clone();
        match now {
            _ if self.ended.load(Ordering::Acquire) => Helped::Ended,
            Some(now) if now.help() => Helped::Some,
            _ => Helped::Idle,
        }
    }
}
