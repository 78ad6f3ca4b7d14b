//! What conditions and functions have said of the entries of dictionaries: a LIKE or regexp that comes again is not evaluated again.
//!
//! Dashboards ask the same condition over and over, each time over other rows. A dictionary never changes, so the ids that
//! passed hold for as long as its column is open; the least used answers go when all of them take too much.

use crate::exec::column::entry_values::Entries;
use crate::exec::column::id_test::IdTest;
use crate::exec::expr::rewrite;
use crate::memory;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use shard_plan::{Expr, wire};
use std::sync::{Arc, LazyLock};

/// Bytes that all answers may take.
const BYTES_MAX: u64 = 64 << 20;
/// About how many answers that is.
const ANSWERS: usize = 4096;

/// About how many functions have been evaluated. So few share one part of the cache, which then has room for a large dictionary.
const FUNCTIONS: usize = 32;

/// A condition on the entries of one dictionary.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Question {
    /// See [`crate::source::StoredColumn::id`].
    column: u64,
    condition: Box<[u8]>,
}

#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub test: IdTest,
    /// Null rows pass.
    pub null: bool,
}

#[derive(Clone)]
struct Bytes;

impl Weighter<Question, Answer> for Bytes {
    fn weight(&self, question: &Question, answer: &Answer) -> u64 {
        let set = if let IdTest::Set(set) = &answer.test { u64::from(set.universe()) / 8 } else { 0 };
        set + question.condition.len() as u64 + 200
    }
}

static ANSWERED: LazyLock<Cache<Question, Answer, Bytes>> =
    LazyLock::new(|| Cache::with_weighter(ANSWERS, BYTES_MAX.min(memory::MemoryPool::global().limit() / 64), Bytes));

impl Weighter<Question, Arc<Entries>> for Bytes {
    fn weight(&self, question: &Question, entries: &Arc<Entries>) -> u64 {
        entries.size() as u64 + question.condition.len() as u64 + 200
    }
}

static ENTRIES: LazyLock<Cache<Question, Arc<Entries>, Bytes>> =
    LazyLock::new(|| Cache::with_weighter(FUNCTIONS, BYTES_MAX.min(memory::MemoryPool::global().limit() / 64), Bytes));

impl Question {
    /// Of a function of one column. `None`: it has a parameter.
    pub fn of_function(column: u64, function: &Expr) -> Option<Question> {
        let mut closed = true;
        function.walk(&mut |expr| closed &= !matches!(expr, Expr::Param { .. }));
        let of_first = |expr: &Expr| match expr {
            Expr::Column { ty, .. } => Some(Expr::Column { index: 0, ty: *ty }),
            _ => None,
        };
        closed.then(|| Question::new(column, &rewrite(function, &of_first)))
    }

    pub fn entries(&self) -> Option<Arc<Entries>> {
        ENTRIES.get(self)
    }

    /// Keeps a copy, since what a query has made is counted as its memory until it lets go of it. Another worker may know more.
    pub fn keep_entries(self, entries: &Entries) {
        let _uncharged = memory::charge(None);
        if self.entries().is_none_or(|known| known.evaluated() < entries.evaluated()) {
            ENTRIES.insert(self, Arc::new(entries.clone()));
        }
    }

    /// `condition` reads one column, under number 0, and no parameter.
    pub fn new(column: u64, condition: &Expr) -> Question {
        Question { column, condition: wire::encode_expr(condition).into() }
    }

    pub fn answer(&self) -> Option<Answer> {
        ANSWERED.get(self)
    }

    pub fn keep(self, answer: Answer) {
        let _uncharged = memory::charge(None);
        ANSWERED.insert(self, answer);
    }
}
