//! The members of a gzip file, one after the other. Zeros behind the last one are padding, as `gzip` itself takes them; anything
//! else there is an error, since rows may have been lost.

use std::io::{self, BufRead, Read};

use flate2::bufread::GzDecoder;

pub(crate) struct Members<R> {
    /// The member that is being read; none behind the last.
    member: Option<GzDecoder<R>>,
}

impl<R: BufRead> Members<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { member: Some(GzDecoder::new(input)) }
    }
}

impl<R: BufRead> Read for Members<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let read = member.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let Some(mut input) = self.member.take().map(GzDecoder::into_inner) else { break };
            self.member = loop {
                let bytes = input.fill_buf()?;
                let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
                match bytes.get(zeros) {
                    None if bytes.is_empty() => break None,
                    None => input.consume(zeros),
                    Some(0x1F) if zeros == 0 => break Some(GzDecoder::new(input)),
                    Some(_) => {
                        let reason = "there is something else behind its end; cut it off, or load what was packed";
                        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
                    }
                }
            };
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn what_follows_a_member() {
        let packed = |text: &str| {
            let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            out.write_all(text.as_bytes()).and_then(|()| out.finish()).expect("pack")
        };
        let read = |parts: &[&[u8]]| {
            let bytes = parts.concat();
            // A buffer of a few bytes has every boundary inside of something.
            let input = io::BufReader::with_capacity(3, bytes.as_slice());
            let mut text = String::new();
            Members::new(input).read_to_string(&mut text).map(|_| text)
        };
        let (a, b) = (packed("a\n"), packed("b\n"));
        assert_eq!(read(&[&a, &packed(""), &b]).expect("members"), "a\nb\n");
        assert_eq!(read(&[&a, &[0; 700]]).expect("padding"), "a\n");
        for parts in [[a.as_slice(), b"rest"], [&a, &b[..9]], [&a[..12], b""]] {
            assert!(read(&parts).is_err(), "{parts:?}");
        }
    }
}
