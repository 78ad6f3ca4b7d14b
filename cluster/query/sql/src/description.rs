//! What a protocol may want to know about a plan besides its columns.

use crate::plan::Plan;
use shard_plan::datetime::calendar::DAY;
use shard_plan::datetime::parse_timestamp;
use shard_plan::datetime::postgres::TimeLiteral;
use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock, Weak};

/// The SQL type of a result column, where its [`crate::ResultColumn::ty`] is only its representation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResultType {
    /// A TIMESTAMP at midnight.
    Date,
    TimestampTz,
    /// A STRING that `Interval::parse` reads.
    Interval,
    Jsonb,
    /// A BIG_DECIMAL that is shown with this many digits after the point.
    Decimal(u16),
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Description {
    /// By column, or empty. That of an array is the type of its elements.
    pub(crate) types: Vec<Option<ResultType>>,
    /// The functions, operators and casts whose result may be another in the PostgreSQL dialect.
    pub postgres_differences: Vec<String>,
}

impl Description {
    pub fn type_of(&self, column: usize) -> Option<ResultType> {
        self.types.get(column).copied().flatten()
    }
}

/// The descriptions of live plans, by address. [`Plan`] is an exhaustive public type and cannot hold them.
#[derive(Debug, Default)]
pub(crate) struct Descriptions(RwLock<HashMap<usize, Entry>>);

/// The weak reference keeps the address from being reused.
type Entry = (Weak<Plan>, Arc<Description>);

impl Descriptions {
    pub fn insert(&self, plan: &Arc<Plan>, description: Description) {
        if description.types.iter().all(Option::is_none) && description.postgres_differences.is_empty() {
            return;
        }
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.len() == entries.capacity() {
            entries.retain(|_, (plan, _)| plan.strong_count() > 0);
        }
        entries.insert(Arc::as_ptr(plan).addr(), (Arc::downgrade(plan), Arc::new(description)));
    }

    pub fn copy(&self, from: &Arc<Plan>, to: &Arc<Plan>) {
        let Description { types, postgres_differences } = &*self.get(from);
        self.insert(to, Description { types: types.clone(), postgres_differences: postgres_differences.clone() });
    }

    pub fn get(&self, plan: &Arc<Plan>) -> Arc<Description> {
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        entries.get(&Arc::as_ptr(plan).addr()).map(|(_, description)| description.clone()).unwrap_or_default()
    }
}

/// The properties of a string that decide whether PostgreSQL reads it as another time, as bits. A warning is cached with
/// its plan, so strings that differ in them must not share one.
pub(crate) fn time_literal_form(text: &str) -> u8 {
    let text = text.trim();
    let has_year = text.len() >= 8 && text.bytes().take(4).all(|byte| byte.is_ascii_digit());
    let Some(Ok(time)) = has_year.then(|| TimeLiteral::parse(text)) else { return 0 };
    let is_read_alike = text.parse::<i64>().is_err() && parse_timestamp(text) == Some(time.local);
    u8::from(time.zone.is_some()) | u8::from(time.local.rem_euclid(DAY) != 0) << 1 | u8::from(!is_read_alike) << 2
}
