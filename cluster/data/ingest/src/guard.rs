//! The border to decoders of other crates: they work on bytes from outside, and one that gives up must not end the process.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use crate::error::{Error, Result};

thread_local! {
    static GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Runs a decoder; its errors and panics become an error that names the file. A panic is not printed: that message is all.
pub(crate) fn guarded<T, E: std::error::Error>(
    file: &str,
    format: &str,
    decoder: impl FnOnce() -> Result<T, E>,
) -> Result<T> {
    static QUIET: Once = Once::new();
    QUIET.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !GUARDED.get() {
                print(panic);
            }
        }));
    });
    let before = GUARDED.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(decoder));
    GUARDED.set(before);
    match outcome {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(e)) => Err(Error::file(file, format!("not a readable {format} file: {}", one_line(&e)))),
        Err(_) => Err(Error::file(
            file,
            format!("not a readable {format} file: its contents are damaged (the decoder gave up)"),
        )),
    }
}

/// An error and its causes, each said once.
pub(crate) fn one_line(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(e) = cause {
        let more = e.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = e.source();
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
