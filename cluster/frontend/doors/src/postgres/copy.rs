//! `COPY (query) TO STDOUT` in the text, CSV and binary formats.

use super::error::{PgError, cancelled};
use super::rows::{Formats, Rows};
use super::session::Session;
use super::wire::Fault;
use bytes::{Buf, BufMut, BytesMut};
use pgwire::messages::PgWireBackendMessage as Out;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::response::CommandComplete;
use std::sync::atomic::Ordering;

/// The signature, no flags and no header extension.
const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CopyFormat {
    Text,
    Csv,
    Binary,
}

impl Session {
    pub(super) async fn copy_out(&mut self, mut rows: Rows, format: CopyFormat, header: bool) -> Result<(), Fault> {
        let (binary, count) = (format == CopyFormat::Binary, rows.len());
        let width = i16::try_from(rows.columns.len())
            .map_err(|_| PgError::new("54011", "COPY returns at most 32,767 columns"))?;
        let codes = vec![i16::from(binary); rows.columns.len()];
        self.wire.put(Out::CopyOutResponse(CopyOutResponse::new(binary.into(), width, codes.clone())))?;
        let (formats, cancels) = (Formats::new(codes), self.entry.cancel.asked.load(Ordering::SeqCst));
        let (mut line, mut encoded) = (BytesMut::new(), BytesMut::new());
        if binary {
            // Drivers expect the header in the same message as the first row.
            line.put_slice(BINARY_HEADER);
        } else if header {
            write_line(rows.columns.iter().map(|column| Some(column.name.as_bytes())), format, &mut line);
            self.copy_data(&mut line)?;
        }
        while rows.len() > 0 {
            rows.write(&formats, &mut encoded)?;
            // The body of a DataRow message is a tuple of the binary format.
            while encoded.has_remaining() {
                encoded.advance(1);
                let length = encoded.get_u32() as usize - 4;
                let tuple = encoded.split_to(length);
                if binary {
                    line.put_slice(&tuple);
                } else {
                    write_line(fields(&tuple), format, &mut line);
                }
                self.copy_data(&mut line)?;
            }
            self.wire.flush().await?;
            if self.entry.cancel.asked.load(Ordering::SeqCst) != cancels {
                return Err(cancelled().into());
            }
        }
        if binary {
            line.put_i16(-1);
            self.copy_data(&mut line)?;
        }
        self.wire.put(Out::CopyDone(CopyDone::new()))?;
        Ok(self.wire.put(Out::CommandComplete(CommandComplete::new(format!("COPY {count}"))))?)
    }

    fn copy_data(&mut self, line: &mut BytesMut) -> Result<(), PgError> {
        self.wire.put(Out::CopyData(CopyData::new(line.split().freeze())))
    }
}

fn fields(mut tuple: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    (0..tuple.get_i16()).map(move |_| {
        let length = usize::try_from(tuple.get_i32()).ok()?;
        let (field, rest) = tuple.split_at(length);
        tuple = rest;
        Some(field)
    })
}

fn write_line<'a>(fields: impl Iterator<Item = Option<&'a [u8]>>, format: CopyFormat, out: &mut BytesMut) {
    let csv = format == CopyFormat::Csv;
    for (index, field) in fields.enumerate() {
        if index > 0 {
            out.put_u8(if csv { b',' } else { b'\t' });
        }
        let Some(field) = field else {
            out.put_slice(if csv { "" } else { "\\N" }.as_bytes());
            continue;
        };
        let quoted = csv && (matches!(field, b"" | b"\\.") || field.iter().any(|byte| b",\"\r\n".contains(byte)));
        out.put_bytes(b'"', quoted.into());
        for &byte in field {
            match (csv, byte) {
                (true, b'"') | (false, b'\\') => out.put_bytes(byte, 2),
                (false, b'\n') => out.put_slice(b"\\n"),
                (false, b'\r') => out.put_slice(b"\\r"),
                (false, b'\t') => out.put_slice(b"\\t"),
                _ => out.put_u8(byte),
            }
        }
        out.put_bytes(b'"', quoted.into());
    }
    out.put_u8(b'\n');
}
