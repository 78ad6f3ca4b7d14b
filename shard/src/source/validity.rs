//! Copy-on-write bitmaps of the rows that upserts have replaced or deleted.

use std::ops::Range;
use std::sync::Arc;

/// The unit of copying: 2 KiB.
const PAGE_WORDS: usize = 256;
const PAGE_ROWS: usize = PAGE_WORDS * 64;

/// A set bit marks an invalid row.
type Page = [u64; PAGE_WORDS];

/// The rows of a segment that queries see. A row is valid until it is invalidated, so appends need no update.
///
/// A clone takes constant time and never sees later changes.
#[derive(Debug, Clone, Default)]
pub struct Validity {
    pages: Arc<Vec<Option<Arc<Page>>>>,
    invalid: u64,
}

impl Validity {
    /// Hides a row. Returns whether it was valid.
    pub fn invalidate(&mut self, row: u32) -> bool {
        if !self.is_valid(row) {
            return false;
        }
        let (page, bit) = (row as usize / PAGE_ROWS, row as usize % PAGE_ROWS);
        let pages = Arc::make_mut(&mut self.pages);
        if pages.len() <= page {
            pages.resize(page + 1, None);
        }
        let words = Arc::make_mut(pages[page].get_or_insert_with(|| Arc::new([0; PAGE_WORDS])));
        words[bit / 64] |= 1 << (bit % 64);
        self.invalid += 1;
        true
    }

    /// The rows that are valid in both.
    pub(crate) fn intersection(&self, other: &Validity) -> Validity {
        let mut pages = Vec::clone(&self.pages);
        pages.resize(pages.len().max(other.pages.len()), None);
        let mut invalid = self.invalid + other.invalid;
        for (page, other) in pages.iter_mut().zip(other.pages.iter()) {
            let (Some(words), Some(others)) = (&mut *page, other) else {
                *page = page.take().or_else(|| other.clone());
                continue;
            };
            for (word, other) in Arc::make_mut(words).iter_mut().zip(others.iter()) {
                invalid -= u64::from((*word & other).count_ones());
                *word |= other;
            }
        }
        Validity { pages: Arc::new(pages), invalid }
    }

    pub fn is_valid(&self, row: u32) -> bool {
        self.invalid_word(row as usize / 64) >> (row % 64) & 1 == 0
    }

    pub fn invalid_count(&self) -> u64 {
        self.invalid
    }

    /// In ascending order.
    pub fn invalid_rows(&self) -> impl Iterator<Item = u32> + '_ {
        (0..self.pages.len() * PAGE_WORDS).flat_map(|at| {
            let rests = std::iter::successors(Some(self.invalid_word(at)), |word| Some(word & word.wrapping_sub(1)));
            rests.take_while(|word| *word != 0).map(move |word| at as u32 * 64 + word.trailing_zeros())
        })
    }

    /// Heap size, including pages shared with clones.
    pub fn bytes(&self) -> u64 {
        (size_of_val(self.pages.as_slice()) + self.pages.iter().flatten().count() * size_of::<Page>()) as u64
    }

    #[inline]
    pub(crate) fn invalid_word(&self, word: usize) -> u64 {
        match self.pages.get(word / PAGE_WORDS) {
            Some(Some(page)) => page[word % PAGE_WORDS],
            _ => 0,
        }
    }

    /// The validity that all of `rows` share, if they do. The range starts at a multiple of 64.
    pub(crate) fn uniform(&self, rows: Range<usize>) -> Option<bool> {
        let valid = self.is_valid(rows.start as u32);
        let expected = if valid { 0 } else { u64::MAX };
        let differs = |row: usize| (self.invalid_word(row / 64) ^ expected) << (row + 64).saturating_sub(rows.end) != 0;
        (!rows.clone().step_by(64).any(differs)).then_some(valid)
    }
}

/// Collects invalid rows.
impl FromIterator<u32> for Validity {
    fn from_iter<I: IntoIterator<Item = u32>>(rows: I) -> Validity {
        let mut validity = Validity::default();
        for row in rows {
            validity.invalidate(row);
        }
        validity
    }
}
