//! Hides a value's type from the compiler's `Send`, `Sync` and drop checks, to shorten the build.
//!
//! Those checks walk every type that a future holds, anew for each future. Every HTTP handler holds the planner, and
//! DataFusion's plans lead to hundreds of types. The walk ends at a trait object.

use std::fmt::{self, Debug, Formatter};
use std::ops::Deref;

pub(crate) struct Opaque<T>(Box<dyn AsRef<T> + Send + Sync>);

struct Inner<T>(T);

impl<T> AsRef<T> for Inner<T> {
    fn as_ref(&self) -> &T {
        &self.0
    }
}

impl<T: Send + Sync + 'static> Opaque<T> {
    pub(crate) fn new(value: T) -> Opaque<T> {
        Opaque(Box::new(Inner(value)))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).as_ref()
    }
}

impl<T: Debug> Debug for Opaque<T> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        T::fmt(self, formatter)
    }
}
