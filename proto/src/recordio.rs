//! RecordIO, the framing that Mesos uses for message streams.
//!
//! A record is its length in decimal digits, a newline, and exactly that many bytes.

use bytes::{BufMut, Bytes, BytesMut};

/// Maximum number of digits in a length: `u64::MAX` has 20.
const MAX_DIGITS: usize = 20;

/// A RecordIO framing error. The stream cannot be read any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The length contains a byte that is not a digit.
    #[error("the record length must be decimal digits followed by a newline, found byte {0:#04x}")]
    NotADigit(u8),
    /// The header is a newline without any digit.
    #[error("the record length is empty")]
    Empty,
    /// The length has more than 20 digits.
    #[error("the record length has more than {MAX_DIGITS} digits")]
    TooManyDigits,
    /// The record is longer than the decoder's limit.
    #[error("a record of {length} bytes exceeds the limit of {maximum} bytes")]
    TooLong {
        /// The length in the record's header, in bytes.
        length: u64,
        /// The decoder's limit, in bytes.
        maximum: usize,
    },
}

/// Encodes `payload` as one record in a single buffer.
#[must_use]
pub fn encode(payload: &[u8]) -> Bytes {
    let mut record = BytesMut::with_capacity(payload.len() + MAX_DIGITS + 1);
    record.put_slice(payload.len().to_string().as_bytes());
    record.put_u8(b'\n');
    record.put_slice(payload);
    record.freeze()
}

/// Incremental decoder that splits a stream of arbitrary chunks into records.
///
/// ```
/// # use tepui_proto::recordio::{Decoder, Error};
/// let mut decoder = Decoder::new(1024);
/// decoder.push(b"5\nhel");
/// assert_eq!(decoder.next_record()?, None);
/// decoder.push(b"lo3\n");
/// assert_eq!(decoder.next_record()?.as_deref(), Some(&b"hello"[..]));
/// assert_eq!(decoder.next_record()?, None);
/// # Ok::<(), Error>(())
/// ```
#[derive(Debug)]
pub struct Decoder {
    buffer: BytesMut,
    /// Length of the current record; `None` until its header is complete.
    pending_len: Option<usize>,
    max_len: usize,
    error: Option<Error>,
}

impl Decoder {
    /// Creates a decoder that rejects records longer than `maximum` bytes.
    #[must_use]
    pub fn new(max_len: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            pending_len: None,
            max_len,
            error: None,
        }
    }

    /// Appends the next chunk of the stream. Call [`next_record`](Self::next_record) until it
    /// returns `None` before pushing more; the buffer then never holds more than one record and one
    /// chunk.
    pub fn push(&mut self, chunk: &[u8]) {
        if self.error.is_none() {
            self.buffer.extend_from_slice(chunk);
        }
    }

    /// Returns the next complete record, or `None` if more input is needed.
    ///
    /// # Errors
    /// Fails if the stream is not RecordIO or a record is too long. All later calls return the same
    /// error.
    pub fn next_record(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        self.advance().inspect_err(|error| {
            self.error = Some(error.clone());
            self.buffer = BytesMut::new();
        })
    }

    /// Returns whether the stream may end here, that is, no record is partially received.
    #[must_use]
    pub fn is_between_records(&self) -> bool {
        self.pending_len.is_none() && self.buffer.is_empty() && self.error.is_none()
    }

    fn advance(&mut self) -> Result<Option<Bytes>, Error> {
        let record_len = match self.pending_len {
            Some(record_len) => record_len,
            None => match self.parse_header()? {
                Some(record_len) => record_len,
                None => return Ok(None),
            },
        };
        if self.buffer.len() < record_len {
            self.pending_len = Some(record_len);
            return Ok(None);
        }
        self.pending_len = None;
        Ok(Some(self.buffer.split_to(record_len).freeze()))
    }

    /// Consumes a header and returns the record length, or `None` if the header is incomplete.
    fn parse_header(&mut self) -> Result<Option<usize>, Error> {
        let mut length: u64 = 0;
        for (index, &byte) in self.buffer.iter().enumerate() {
            match byte {
                b'\n' if index == 0 => return Err(Error::Empty),
                b'\n' => {
                    let short = usize::try_from(length).ok();
                    let record_len = short.filter(|it| *it <= self.max_len);
                    let record_len = record_len.ok_or(Error::TooLong {
                        length,
                        maximum: self.max_len,
                    })?;
                    let _ = self.buffer.split_to(index + 1);
                    return Ok(Some(record_len));
                }
                _ if index == MAX_DIGITS => return Err(Error::TooManyDigits),
                // Saturate instead of overflowing: such a length exceeds any limit.
                b'0'..=b'9' => {
                    length = length
                        .saturating_mul(10)
                        .saturating_add(u64::from(byte - b'0'));
                }
                other => return Err(Error::NotADigit(other)),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_all(input: &[u8], maximum: usize) -> Result<Vec<Bytes>, Error> {
        let mut decoder = Decoder::new(maximum);
        decoder.push(input);
        let mut records = Vec::new();
        while let Some(record) = decoder.next_record()? {
            records.push(record);
        }
        Ok(records)
    }

    #[test]
    fn record_is_length_newline_payload() {
        assert_eq!(&encode(b"abc")[..], b"3\nabc");
        assert_eq!(&encode(b"")[..], b"0\n");
    }

    #[test]
    fn decodes_consecutive_records() {
        let records = decode_all(b"2\nab0\n1\n\n", 10).unwrap();
        assert_eq!(records, [&b"ab"[..], b"", b"\n"]);
    }

    #[test]
    fn invalid_length_is_rejected() {
        assert_eq!(decode_all(b"-1\n", 10), Err(Error::NotADigit(b'-')));
        assert_eq!(decode_all(b" 1\n", 10), Err(Error::NotADigit(b' ')));
        assert_eq!(decode_all(b"{}", 10), Err(Error::NotADigit(b'{')));
        assert_eq!(decode_all(b"\n", 10), Err(Error::Empty));
        assert_eq!(decode_all(&[b'1'; 21], 10), Err(Error::TooManyDigits));
        let (length, maximum) = (u64::MAX, usize::MAX - 1);
        let rejected = Err(Error::TooLong { length, maximum });
        assert_eq!(decode_all(b"99999999999999999999\n", maximum), rejected);
        let (length, maximum) = (11, 10);
        let rejected = Err(Error::TooLong { length, maximum });
        assert_eq!(decode_all(b"11\n", maximum), rejected);
    }

    #[test]
    fn errors_are_permanent() {
        let mut decoder = Decoder::new(10);
        decoder.push(b"x");
        assert!(decoder.next_record().is_err());
        decoder.push(b"1\na");
        assert_eq!(decoder.next_record(), Err(Error::NotADigit(b'x')));
        assert!(!decoder.is_between_records());
    }

    #[test]
    fn detects_end_of_stream_inside_a_record() {
        let mut decoder = Decoder::new(10);
        assert!(decoder.is_between_records());
        decoder.push(b"2");
        assert_eq!(decoder.next_record(), Ok(None));
        assert!(!decoder.is_between_records());
        decoder.push(b"\na");
        assert_eq!(decoder.next_record(), Ok(None));
        assert!(!decoder.is_between_records());
        decoder.push(b"b");
        assert!(decoder.next_record().unwrap().is_some());
        assert!(decoder.is_between_records());
    }
}
