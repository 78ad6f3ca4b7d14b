//! Passes a scan's rows through its top-N per key.

use crate::error::Result;
use crate::exec::column::input::Input;
use crate::exec::column::selection::{Selection, VECTOR};
use crate::exec::driver::worker::Worker;
use crate::exec::query::output::BoundOutput;
use crate::kernels::Simd;

impl Worker {
    /// Takes the selected rows as candidates. Returns false if they all go to the answer instead.
    pub(super) fn rank_per_key(&mut self) -> Result<bool> {
        let (Some(per_key), Some(piece), BoundOutput::Rows { exprs, .. }) =
            (&mut self.per_key, self.pieces.front(), self.job.output())
        else {
            return Ok(false);
        };
        // A vector that waits for a page of a dictionary is scanned again, and no row may count twice.
        if piece.segment.has_pages() {
            return Ok(false);
        }
        let (input, rows) = (Input::of(piece, Simd::get()), self.selection.rows.len() as u64);
        let fits =
            per_key.add(exprs, (piece.segment.index, &input), &mut self.selection, &mut self.scratch, self.share)?;
        if !fits || per_key.candidates() >= VECTOR {
            self.pass_candidates()?;
        }
        if !fits {
            self.per_key = None;
        } else if self.job.request.profile {
            self.stats.operator("top-N per key", "", |operator| operator.rows_in += rows);
        }
        Ok(fits)
    }

    /// Gives the candidates of the first piece to the answer.
    pub(super) fn pass_candidates(&mut self) -> Result<()> {
        let Some(per_key) = self.per_key.as_mut().filter(|per_key| per_key.candidates() > 0) else { return Ok(()) };
        let mut candidates = Selection::default();
        per_key.take(&mut candidates);
        let rows = candidates.rows.len() as u64;
        if self.job.request.profile {
            self.stats.operator("top-N per key", "", |operator| operator.rows_out += rows);
        }
        let selected = std::mem::replace(&mut self.selection, candidates);
        let passed = if rows > 0 { self.consume_selected() } else { Ok(()) };
        self.selection = selected;
        passed
    }
}
