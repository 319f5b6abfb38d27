//! Jute, the ZooKeeper wire encoding. Numbers are big-endian. Strings, buffers and lists have a
//! 32-bit length prefix, which is -1 for null.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A server response could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed response from ZooKeeper")]
pub struct MalformedResponse;

/// Encodes a Jute message.
#[derive(Debug, Default)]
pub(super) struct JuteWriter(BytesMut);

impl JuteWriter {
    pub(super) fn int(mut self, value: i32) -> JuteWriter {
        self.0.put_i32(value);
        self
    }

    pub(super) fn long(mut self, value: i64) -> JuteWriter {
        self.0.put_i64(value);
        self
    }

    pub(super) fn bool(mut self, value: bool) -> JuteWriter {
        self.0.put_u8(value.into());
        self
    }

    pub(super) fn bytes(mut self, value: &[u8]) -> JuteWriter {
        // The cast cannot overflow: only small values are written.
        self.0.put_i32(value.len() as i32);
        self.0.put_slice(value);
        self
    }

    pub(super) fn string(self, value: &str) -> JuteWriter {
        self.bytes(value.as_bytes())
    }

    pub(super) fn raw(mut self, value: &[u8]) -> JuteWriter {
        self.0.put_slice(value);
        self
    }

    pub(super) fn finish(self) -> Bytes {
        self.0.freeze()
    }
}

/// Decodes a Jute message.
#[derive(Debug)]
pub(super) struct JuteReader(pub(super) Bytes);

impl JuteReader {
    pub(super) fn int(&mut self) -> Result<i32, MalformedResponse> {
        self.0.try_get_i32().map_err(|_| MalformedResponse)
    }

    pub(super) fn long(&mut self) -> Result<i64, MalformedResponse> {
        self.0.try_get_i64().map_err(|_| MalformedResponse)
    }

    pub(super) fn bool(&mut self) -> Result<bool, MalformedResponse> {
        self.0
            .try_get_u8()
            .map(|it| it != 0)
            .map_err(|_| MalformedResponse)
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes, MalformedResponse> {
        let length = self.int()?.max(0) as usize;
        if length <= self.0.len() {
            Ok(self.0.split_to(length))
        } else {
            Err(MalformedResponse)
        }
    }

    pub(super) fn string(&mut self) -> Result<String, MalformedResponse> {
        String::from_utf8(self.bytes()?.to_vec()).map_err(|_| MalformedResponse)
    }

    pub(super) fn strings(&mut self) -> Result<Vec<String>, MalformedResponse> {
        let count = self.int()?.max(0);
        (0..count).map(|_| self.string()).collect()
    }

    pub(super) fn stat(&mut self) -> Result<ZnodeStat, MalformedResponse> {
        for _ in 0..4 {
            self.long()?;
        }
        let version = self.int()?;
        self.int()?;
        self.int()?;
        let ephemeral_owner = self.long()?;
        self.int()?;
        self.int()?;
        self.long()?;
        Ok(ZnodeStat {
            version,
            ephemeral_owner,
        })
    }
}

/// The fields of ZooKeeper's `Stat` that Tepui uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ZnodeStat {
    /// Data version, incremented on every change.
    pub(super) version: i32,
    /// The session that owns an ephemeral znode; 0 for a persistent one.
    pub(super) ephemeral_owner: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip() {
        let bytes = JuteWriter::default()
            .int(-7)
            .long(1 << 40)
            .bool(true)
            .string("zoo")
            .int(2)
            .string("a")
            .string("b")
            .finish();
        let mut reader = JuteReader(bytes);
        assert_eq!(reader.int(), Ok(-7));
        assert_eq!(reader.long(), Ok(1 << 40));
        assert_eq!(reader.bool(), Ok(true));
        assert_eq!(reader.string(), Ok("zoo".to_owned()));
        assert_eq!(reader.strings(), Ok(vec!["a".to_owned(), "b".to_owned()]));
        assert_eq!(reader.int(), Err(MalformedResponse));
    }

    #[test]
    fn rejects_lengths_beyond_input() {
        let truncated = JuteWriter::default().int(1_000_000).raw(b"abc").finish();
        assert_eq!(
            JuteReader(truncated.clone()).bytes(),
            Err(MalformedResponse)
        );
        assert_eq!(JuteReader(truncated).strings(), Err(MalformedResponse));
        let null = JuteWriter::default().int(-1).finish();
        assert_eq!(JuteReader(null).bytes(), Ok(Bytes::new()));
    }
}
