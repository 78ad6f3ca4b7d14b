//! Numbers that a function makes of a dictionary column, as `LENGTH(url)`: evaluated once for many entries at a time instead of for each
//! row. Rows whose entry is not known yet are evaluated one by one, and pay for the next entries: a query that meets few rows
//! evaluates few of them, and one that meets all ends up with a plain list.

use crate::error::Result;
use crate::exec::column::answers::Question;
use crate::exec::column::bound_column::BoundColumn;
use crate::exec::column::decode::{self, Scratch, arrow};
use crate::exec::column::input::Input;
use crate::exec::column::loads::column_ids;
use crate::exec::column::nulls::null_places;
use crate::exec::column::selection::Selection;
use crate::exec::expr::at_column;
use crate::memory;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use arrow_array::{Array, ArrayRef, Float64Array, Int32Array, Int64Array};
use arrow_schema::DataType as ArrowType;
use segfmt::DataType;
use shard_plan::{BoundExpr, Expr};
use std::sync::Arc;

/// Entries that are evaluated at once.
const ENTRIES: usize = 256;
/// Rows evaluated one by one that pay for that: they cost less, but most queries that come so far meet all entries.
const PRICE: usize = 16;
/// Entries that are copied in the time of one such row.
const COPIED: usize = 128;
/// An answer is kept when at least one in so many entries is known: others are not worth a copy.
const KEPT: usize = 4;
/// So many times may entries be evaluated between two looks at the clock (E-16).
const AT_ONCE: usize = 4;

/// How much is known of some entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Known {
    Nothing,
    Values,
    /// One of them fails; there may be no row with it.
    Fails,
}

/// What is known of a dictionary's entries.
#[derive(Debug, Clone)]
pub(crate) struct Entries {
    known: Vec<Known>,
    values: Vec<i64>,
    /// Whether an entry has a value; empty while all have one.
    valid: Vec<bool>,
}

impl Entries {
    fn new(entries: usize) -> Entries {
        let known = vec![Known::Nothing; entries.div_ceil(ENTRIES)];
        Entries { known, values: vec![0; entries], valid: Vec::new() }
    }

    /// Bytes held.
    pub fn size(&self) -> usize {
        self.values.len() * 8 + self.valid.len() + self.known.len()
    }

    /// How many times entries were evaluated.
    pub fn evaluated(&self) -> usize {
        self.known.iter().filter(|known| **known != Known::Nothing).count()
    }
}

#[derive(Debug)]
enum Held {
    /// Of an earlier query.
    Kept(Arc<Entries>),
    /// Made, or added to, by this one.
    Own(Entries),
}

impl Held {
    fn get(&self) -> &Entries {
        match self {
            Held::Kept(entries) => entries,
            Held::Own(entries) => entries,
        }
    }

    fn own(&mut self) -> &mut Entries {
        if let Held::Kept(entries) = self {
            let own = Entries::clone(entries);
            *self = Held::Own(own);
        }
        match self {
            Held::Own(entries) => entries,
            Held::Kept(entries) => Arc::make_mut(entries),
        }
    }
}

impl Drop for Held {
    /// What the cache has let go of meanwhile was not counted as this query's memory.
    fn drop(&mut self) {
        if let Held::Kept(entries) = self {
            let _uncharged = memory::charge(None);
            *entries = Arc::new(Entries::new(0));
        }
    }
}

#[derive(Debug)]
pub(crate) struct EntryValues {
    column: usize,
    data: DataType,
    /// The aggregate takes [`EntryValues::array`].
    pub as_arrays: bool,
    entries: Held,
    /// Under which the next query finds the entries.
    question: Option<Question>,
    paid: usize,
    /// Of the selected rows: their values, and, where one is NULL, whether they have one.
    pub loaded: Vec<i64>,
    pub flags: Vec<u32>,
    slow: Vec<u32>,
}

impl EntryValues {
    /// `None` where the argument is no function of one dictionary column whose values are INT, LONG or DOUBLE.
    pub fn new(columns: &[BoundColumn], argument: &BoundExpr, expr: &Expr) -> Option<EntryValues> {
        let ty = argument.ty();
        let fits = matches!(ty.data, DataType::Int | DataType::Long | DataType::Double) && !ty.multi;
        let column = argument.single_column().filter(|_| fits && argument.is_deterministic())? as usize;
        let bound = &columns[column];
        let dict = bound.single_dict()?;
        if bound.nullable && bound.nulls.is_none() {
            return None;
        }
        let question = Question::of_function(dict.column.id(), expr);
        let known = question.as_ref().and_then(Question::entries);
        Some(EntryValues {
            column,
            data: ty.data,
            as_arrays: false,
            entries: known.map_or_else(|| Held::Own(Entries::new(dict.len() as usize)), Held::Kept),
            question,
            paid: 0,
            loaded: Vec::new(),
            flags: Vec::new(),
            slow: Vec::new(),
        })
    }

    /// Values are doubles, held by their bits.
    pub fn is_of_doubles(&self) -> bool {
        self.data == DataType::Double
    }

    /// What was loaded, as the argument's evaluation gives it.
    pub fn array(&self) -> ArrayRef {
        let flags = self.flags.iter().map(|flag| *flag != 0);
        let nulls = (!self.flags.is_empty()).then(|| flags.collect::<Vec<bool>>().into());
        let values = self.loaded.iter();
        match self.data {
            DataType::Int => Arc::new(Int32Array::new(values.map(|value| *value as i32).collect(), nulls)),
            DataType::Double => {
                Arc::new(Float64Array::new(values.map(|bits| f64::from_bits(*bits as u64)).collect(), nulls))
            }
            _ => Arc::new(Int64Array::new(values.copied().collect(), nulls)),
        }
    }

    /// Loads the values of the selected rows.
    pub fn load(
        &mut self,
        argument: &BoundExpr,
        input: &Input<'_>,
        selection: &Selection,
        scratch: &mut Scratch,
        ids: &mut Vec<u32>,
    ) -> Result<()> {
        column_ids(self.column, input, selection, ids);
        let Entries { known, values, valid } = self.entries.get();
        self.loaded.clear();
        self.loaded.extend(ids.iter().map(|id| values[*id as usize]));
        self.flags.clear();
        if !valid.is_empty() {
            self.flags.extend(ids.iter().map(|id| u32::from(valid[*id as usize])));
        }
        // What stands for NULL in the column has a value of its own.
        null_places(input, &[self.column], selection, &mut self.slow);
        if known.iter().any(|known| *known != Known::Values) {
            let unknown = |id: &u32| known[*id as usize / ENTRIES] != Known::Values;
            self.slow.extend(ids.iter().zip(0..).filter(|(id, _)| unknown(id)).map(|(_, place)| place));
            self.slow.sort_unstable();
            self.slow.dedup();
        }
        if self.slow.is_empty() {
            return Ok(());
        }
        let rows: Vec<u32> = self.slow.iter().map(|place| selection.rows[*place as usize]).collect();
        let used = |i: usize| i == self.column;
        let columns = decode::columns(input.columns, input.blocks, input.first_row, &rows, used, scratch)?;
        let found = argument.eval(&columns, rows.len())?;
        if found.null_count() > 0 && self.flags.is_empty() {
            self.flags.resize(ids.len(), 1);
        }
        for (place, (value, valid)) in self.slow.iter().zip(numbers(&found)?) {
            self.loaded[*place as usize] = value;
            if let Some(flag) = self.flags.get_mut(*place as usize) {
                *flag = u32::from(valid);
            }
        }
        // To know more than earlier queries did, their entries are copied first.
        let due = match &self.entries {
            Held::Kept(entries) => PRICE.max(entries.values.len() / COPIED),
            Held::Own(_) => PRICE,
        };
        self.paid += self.slow.len();
        if self.paid < due {
            return Ok(());
        }
        self.paid = self.paid.min(PRICE * AT_ONCE);
        for place in std::mem::take(&mut self.slow) {
            if self.paid < PRICE {
                break;
            }
            let chunk = ids[place as usize] as usize / ENTRIES;
            if self.entries.get().known[chunk] == Known::Nothing {
                self.paid -= PRICE;
                self.evaluate(chunk, argument, input)?;
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, chunk: usize, argument: &BoundExpr, input: &Input<'_>) -> Result<()> {
        let Entries { known, values, valid } = self.entries.own();
        let entries = chunk * ENTRIES..((chunk + 1) * ENTRIES).min(values.len());
        let texts = input.columns[self.column].dict()?.range(entries.start as u32..entries.end as u32)?;
        let types = input.columns.iter().map(|column| column.ty);
        let Ok(found) = argument.eval(&at_column(types, self.column, texts), entries.len()) else {
            known[chunk] = Known::Fails;
            return Ok(());
        };
        if found.null_count() > 0 && valid.is_empty() {
            valid.resize(values.len(), true);
        }
        for (entry, (value, is_valid)) in entries.zip(numbers(&found)?) {
            values[entry] = value;
            if let Some(valid) = valid.get_mut(entry) {
                *valid = is_valid;
            }
        }
        known[chunk] = Known::Values;
        Ok(())
    }
}

impl Drop for EntryValues {
    /// Leaves what was evaluated to the next query.
    fn drop(&mut self) {
        if let (Some(question), Held::Own(entries)) = (self.question.take(), &self.entries)
            && entries.evaluated() * KEPT > entries.known.len()
        {
            question.keep_entries(entries);
        }
    }
}

/// The values of an array, 0 for NULL, and whether each has one.
fn numbers(array: &ArrayRef) -> Result<impl Iterator<Item = (i64, bool)>> {
    let numbers: Vec<Option<i64>> = if *array.data_type() == ArrowType::Float64 {
        array.as_primitive::<Float64Type>().iter().map(|value| value.map(|value| value.to_bits() as i64)).collect()
    } else {
        let longs = arrow_cast::cast(array, &ArrowType::Int64).map_err(arrow)?;
        longs.as_primitive::<Int64Type>().iter().collect()
    };
    Ok(numbers.into_iter().map(|value| (value.unwrap_or(0), value.is_some())))
}
