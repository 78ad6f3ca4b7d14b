//! An inverted index from terms to rows: one tantivy segment, whose document ids are row numbers.

use crate::directory::{PackedDirectory, pack};
use crate::failed;
use crate::matches::RowCollector;
use bytes::Bytes;
use roaring::RoaringBitmap;
use shard_plan::{Result, limits};
use std::sync::Arc;
use tantivy::directory::RamDirectory;
use tantivy::postings::{SegmentPostings, TermInfo};
use tantivy::schema::{Field, IndexRecordOption, Schema, TextFieldIndexing, TextOptions};
use tantivy::tokenizer::{Token, TokenStream, Tokenizer, TokenizerManager};
use tantivy::{Index, IndexSettings, InvertedIndexReader, SegmentReader, SingleSegmentIndexWriter, TantivyDocument};

const NAME: &str = "terms";
const FIELD: Field = Field::from_field_id(0);
/// Only sizes the writer's first hash table.
const INITIAL_BUDGET: usize = 1 << 20;
/// The last code point before the surrogates. No term is this long, and no phrase spans this many positions.
const COUNT_MAX: char = '\u{D7FF}';

pub(crate) struct PostingsBuilder {
    directory: RamDirectory,
    writer: SingleSegmentIndexWriter,
    /// The terms of the current row, as [`TermDecoder`] reads them.
    row: String,
    position: u32,
}

impl PostingsBuilder {
    pub fn new(record: IndexRecordOption) -> Result<PostingsBuilder> {
        let indexing = TextFieldIndexing::default().set_tokenizer(NAME).set_fieldnorms(false).set_index_option(record);
        let mut schema = Schema::builder();
        schema.add_text_field(NAME, TextOptions::default().set_indexing_options(indexing));
        let (tokenizers, directory) = (TokenizerManager::new(), RamDirectory::create());
        tokenizers.register(NAME, TermDecoder::default());
        let settings = IndexSettings { docstore_compress_dedicated_thread: false, ..IndexSettings::default() };
        let index = Index::builder().schema(schema.build()).settings(settings).tokenizers(tokenizers);
        let writer = index.single_segment_index_writer(directory.clone(), INITIAL_BUDGET).map_err(failed)?;
        Ok(PostingsBuilder { directory, writer, row: String::new(), position: 0 })
    }

    /// Adds the concatenation of `pieces`. Positions ascend within a row.
    pub fn add_term(&mut self, position: u32, pieces: &[&str]) {
        let gap = position - std::mem::replace(&mut self.position, position);
        let len = pieces.iter().map(|piece| piece.len() as u32).sum();
        self.row.extend([gap, len].map(|count| char::from_u32(count).unwrap_or(COUNT_MAX)));
        self.row.extend(pieces.iter().copied());
    }

    pub fn row_bytes(&self) -> usize {
        self.row.len()
    }

    pub fn end_row(&mut self) -> Result<()> {
        let mut document = TantivyDocument::default();
        document.add_text(FIELD, &self.row);
        self.row.clear();
        self.position = 0;
        self.writer.add_document(document).map_err(failed)
    }

    pub fn memory(&self) -> usize {
        2 * self.writer.mem_usage()
    }

    pub fn finish(self) -> Result<Vec<u8>> {
        pack(&self.directory, self.writer.finalize().map_err(failed)?.directory().list_managed_files())
    }
}

/// Hands finished terms to tantivy, whose own pre-tokenized values pass through JSON. Each term follows two characters: its
/// distance from the previous position, and its length.
#[derive(Clone, Default)]
struct TermDecoder(Token);

struct DecodedTerms<'a> {
    rest: &'a str,
    token: &'a mut Token,
}

impl Tokenizer for TermDecoder {
    type TokenStream<'a> = DecodedTerms<'a>;

    fn token_stream<'a>(&'a mut self, rest: &'a str) -> DecodedTerms<'a> {
        self.0.position = 0;
        DecodedTerms { rest, token: &mut self.0 }
    }
}

impl TokenStream for DecodedTerms<'_> {
    fn advance(&mut self) -> bool {
        let mut chars = self.rest.chars();
        let (Some(gap), Some(len)) = (chars.next(), chars.next()) else { return false };
        let (term, rest) = chars.as_str().split_at(len as usize);
        self.rest = rest;
        self.token.position += gap as usize;
        term.clone_into(&mut self.token.text);
        true
    }

    fn token(&self) -> &Token {
        self.token
    }

    fn token_mut(&mut self) -> &mut Token {
        self.token
    }
}

pub(crate) struct Postings {
    reader: Arc<InvertedIndexReader>,
    pub rows: u32,
}

impl Postings {
    pub fn open(part: &Bytes) -> Result<Postings> {
        let segments =
            Index::open(PackedDirectory::open(part)?).map_err(failed)?.searchable_segments().map_err(failed)?;
        let segment =
            SegmentReader::open(segments.first().ok_or_else(|| failed("a part is empty"))?).map_err(failed)?;
        Ok(Postings { reader: segment.inverted_index(FIELD).map_err(failed)?, rows: segment.max_doc() })
    }

    /// The rows that have any of the terms.
    pub fn rows_of(&self, terms: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<RoaringBitmap> {
        let mut rows = RowCollector::default();
        for term in terms {
            if let Some(info) = self.reader.terms().get(term).map_err(failed)? {
                self.collect(&info, &mut rows)?;
            }
        }
        Ok(rows.finish())
    }

    /// The rows that have a term which starts with `prefix` and passes the test.
    pub fn rows_where(&self, prefix: &str, test: &dyn Fn(&str) -> Result<bool>) -> Result<RoaringBitmap> {
        let mut rows = RowCollector::default();
        let mut terms = self.reader.terms().range().ge(prefix).into_stream().map_err(failed)?;
        while terms.advance() && terms.key().starts_with(prefix.as_bytes()) {
            limits::tick(16 + terms.key().len())?;
            if test(std::str::from_utf8(terms.key()).map_err(failed)?)? {
                self.collect(terms.value(), &mut rows)?;
            }
        }
        Ok(rows.finish())
    }

    pub fn positions_of(&self, term: &str) -> Result<SegmentPostings> {
        let Some(info) = self.reader.terms().get(term).map_err(failed)? else { return Ok(SegmentPostings::empty()) };
        self.reader.read_postings_from_terminfo(&info, IndexRecordOption::WithFreqsAndPositions).map_err(failed)
    }

    fn collect(&self, info: &TermInfo, rows: &mut RowCollector) -> Result<()> {
        let mut blocks =
            self.reader.read_block_postings_from_terminfo(info, IndexRecordOption::Basic).map_err(failed)?;
        while !blocks.docs().is_empty() {
            limits::tick(size_of_val(blocks.docs()))?;
            rows.add(blocks.docs());
            blocks.advance();
        }
        Ok(())
    }
}
