//! PostgreSQL's results and errors where Gamay's functions give others. Only the planner calls these.

mod arrays;
mod casts;
mod json;
mod numbers;
mod regex_syntax;
mod regexps;
mod strings;
mod times;

use super::define::Function;
use crate::function::Registry;
use std::sync::Arc;

type Add<'a> = &'a mut dyn FnMut(Function);

pub(super) fn register(registry: &mut Registry) {
    let add: Add = &mut |function| registry.add_scalar(Arc::new(function));
    arrays::register(add);
    casts::register(add);
    json::register(add);
    numbers::register(add);
    regexps::register(add);
    strings::register(add);
    times::register(add);
}
