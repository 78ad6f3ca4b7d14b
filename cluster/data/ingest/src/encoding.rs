//! Text that is not UTF-8. What marks itself is read as it is marked; any other encoding has to be said, since bytes do not tell
//! one code page from another.

use encoding_rs::{Decoder, DecoderResult, Encoding};

use crate::error::Result;
use crate::source::Input;

/// What to do about text that is not UTF-8 and says nothing of itself.
pub(crate) const HINT: &str = "; another encoding has to be said, as --encoding windows-1252";

/// What the first bytes of a text say of its encoding; `None` where they say nothing.
pub(crate) fn found(head: &[u8]) -> Option<&'static Encoding> {
    if let Some((encoding, _)) = Encoding::for_bom(head) {
        return Some(encoding);
    }
    // No text begins with two characters and a NUL behind each.
    match head {
        [a, 0, b, 0, ..] if *a != 0 && *b != 0 => Some(encoding_rs::UTF_16LE),
        [0, a, 0, b, ..] if *a != 0 && *b != 0 => Some(encoding_rs::UTF_16BE),
        _ => None,
    }
}

/// What the first bytes are, where they are not those of a text.
pub(crate) fn no_text(head: &[u8]) -> Option<&'static str> {
    Some(match head {
        [0x1F, 0x8B, ..] => "gzip data, packed once more than its name says: unpack it first",
        [b'P', b'K', 3, 4, ..] => "a zip archive or a spreadsheet (save it as CSV, or unpack it first)",
        [b'P', b'A', b'R', b'1', c, ..] if c.is_ascii_control() && !c.is_ascii_whitespace() => {
            "Parquet (call it .parquet)"
        }
        [b'O', b'b', b'j', 1, ..] => "Avro (call it .avro)",
        _ if head.get(257..262) == Some(b"ustar") => "a tar archive (unpack it first)",
        _ => return None,
    })
}

/// The encoding of that name: `windows-1252`, `utf-16le`, `shift_jis`.
pub fn encoding_named(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.as_bytes()).ok_or_else(|| {
        "it is no encoding that is known, such as windows-1252, iso-8859-2, utf-16le, shift_jis".to_owned()
    })
}

/// Reads a schema, config or job spec in UTF-8 or UTF-16, with or without a byte order mark.
pub fn read_document(path: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    match found(&bytes).unwrap_or(encoding_rs::UTF_8).decode(&bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (_, encoding, true) => {
            let reason = format!("the text is not valid {}; save it as UTF-8", encoding.name());
            Err(std::io::Error::new(std::io::ErrorKind::InvalidData, reason))
        }
    }
}

/// Makes UTF-8 of a text.
pub(crate) struct Recoder {
    decoder: Decoder,
    raw: Vec<u8>,
    /// What is left of `raw`.
    from: usize,
    to: usize,
    ended: bool,
    /// Nothing more comes.
    done: bool,
}

impl Recoder {
    /// `head` was read already; with `ended` it is all there is.
    pub(crate) fn new(encoding: &'static Encoding, head: Vec<u8>, ended: bool) -> Self {
        Self {
            decoder: encoding.new_decoder_with_bom_removal(),
            from: 0,
            to: head.len(),
            raw: head,
            ended,
            done: false,
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.decoder.encoding().name()
    }

    /// Fills `out`, which has room for a character, with some text, and with none at the end; then says whether what follows
    /// is broken.
    pub(crate) fn read(&mut self, input: &mut Input, out: &mut [u8]) -> Result<(usize, bool)> {
        const RAW_BYTES: usize = 256 << 10;
        while !self.done {
            if self.from == self.to && !self.ended {
                self.raw.resize(RAW_BYTES, 0);
                (self.from, self.to) = (0, input.read(&mut self.raw)?);
                self.ended = self.to == 0;
            }
            let raw = &self.raw[self.from..self.to];
            let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(raw, out, self.ended);
            self.from += read;
            match result {
                DecoderResult::Malformed(..) => return Ok((written, true)),
                DecoderResult::InputEmpty => self.done = self.ended,
                DecoderResult::OutputFull => {}
            }
            if written > 0 {
                return Ok((written, false));
            }
        }
        Ok((0, false))
    }
}
