//! Low-level reader for the protobuf wire format, independent of the generated types. Yields
//! records one by one, or collects those of a message in declaration order.

use crate::descriptor::{Field, Kind, Message};

/// Maximum nesting depth of messages; the same limit as in prost.
pub(crate) const MAX_DEPTH: usize = 100;

/// Maximum total size of a nested message that is split over several records. Merging copies it
/// once per nesting level.
pub(crate) const MAX_MERGED_BYTES: usize = 1 << 20;

/// A violation of the protobuf wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The input ends inside a record.
    #[error("unexpected end of input inside a field")]
    Truncated,
    /// A varint has more than 64 bits.
    #[error("a varint is longer than 64 bits")]
    Varint,
    /// The field number is 0 or too large, or the wire type does not exist.
    #[error("invalid field number or wire type")]
    Key,
    /// Start-group and end-group markers do not match.
    #[error("unmatched start or end of a group")]
    Group,
    /// The wire type does not match the declared type of the field.
    #[error("the wire type does not match the field type")]
    WireType,
    /// A string is not valid UTF-8.
    #[error("a string is not valid UTF-8")]
    Utf8,
    /// A message that is split over several records is too large to merge.
    #[error(
        "a non-repeated field is split into several parts that total more than \
         {MAX_MERGED_BYTES} bytes"
    )]
    Parts,
    /// Messages or groups are nested too deeply.
    #[error("nested deeper than {MAX_DEPTH} levels")]
    Depth,
}

/// The undecoded value of a record.
#[derive(Debug, Clone, Copy)]
pub enum Raw<'a> {
    /// Integers, booleans and enums.
    Varint(u64),
    /// `double`, `fixed64` and `sfixed64`.
    Fixed64(u64),
    /// `float`, `fixed32` and `sfixed32`.
    Fixed32(u32),
    /// Strings, bytes, messages and packed numbers.
    Bytes(&'a [u8]),
    /// A skipped group. It is always an unknown field, because no message in this crate has groups.
    Group,
}

impl<'a> Raw<'a> {
    /// Returns whether this value has the wire type of a single, unpacked `kind`.
    fn matches_kind(self, kind: Kind) -> bool {
        matches!(
            (self, kind.wire_type()),
            (Self::Varint(_), WireType::Varint)
                | (Self::Fixed64(_), WireType::Fixed64)
                | (Self::Fixed32(_), WireType::Fixed32)
                | (Self::Bytes(_), WireType::Bytes)
        )
    }

    /// Returns the payload of a length-delimited record, or an empty slice for any other.
    pub(crate) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            _ => &[],
        }
    }

    /// Returns the bits of a numeric record, or 0 for any other.
    pub(crate) fn bits(self) -> u64 {
        match self {
            Self::Varint(bits) | Self::Fixed64(bits) => bits,
            Self::Fixed32(bits) => u64::from(bits),
            Self::Bytes(_) | Self::Group => 0,
        }
    }
}

/// A protobuf wire type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Bytes = 2,
    Fixed32 = 5,
}

/// Iterator over the records of an encoded message, as pairs of field number and value. Ends after
/// the first error.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    /// Creates an iterator over the encoded message `bytes`.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the number of unread bytes.
    #[inline]
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    fn read_varint(&mut self) -> Result<u64, Malformed> {
        if let [byte @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(u64::from(*byte));
        }
        self.read_long_varint()
    }

    fn read_long_varint(&mut self) -> Result<u64, Malformed> {
        let mut value = 0;
        for (index, byte) in self.rest.iter().take(10).enumerate() {
            // The tenth byte may contain only the 64th bit.
            if index == 9 && *byte > 1 {
                return Err(Malformed::Varint);
            }
            value |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.rest = &self.rest[index + 1..];
                return Ok(value);
            }
        }
        Err(if self.rest.len() < 10 {
            Malformed::Truncated
        } else {
            Malformed::Varint
        })
    }

    #[inline]
    fn read_bytes(&mut self, count: u64) -> Result<&'a [u8], Malformed> {
        let count = usize::try_from(count).map_err(|_| Malformed::Truncated)?;
        let (taken, rest) = self
            .rest
            .split_at_checked(count)
            .ok_or(Malformed::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    fn read_key(&mut self) -> Result<(u32, u8), Malformed> {
        let key = u32::try_from(self.read_varint()?).map_err(|_| Malformed::Key)?;
        match key >> 3 {
            0 => Err(Malformed::Key),
            number => Ok((number, (key & 7) as u8)),
        }
    }

    // Returning the value through memory would cost more than reading it.
    #[inline(always)]
    fn read_value(&mut self, number: u32, wire_type: u8) -> Result<Raw<'a>, Malformed> {
        Ok(match wire_type {
            0 => Raw::Varint(self.read_varint()?),
            1 => Raw::Fixed64(u64::from_le_bytes(self.read_array()?)),
            2 => {
                let length = self.read_varint()?;
                Raw::Bytes(self.read_bytes(length)?)
            }
            3 => {
                self.skip_group(number)?;
                Raw::Group
            }
            5 => Raw::Fixed32(u32::from_le_bytes(self.read_array()?)),
            4 => return Err(Malformed::Group),
            _ => return Err(Malformed::Key),
        })
    }

    /// Skips past the end of the group `number`, without recursion.
    #[cold]
    fn skip_group(&mut self, number: u32) -> Result<(), Malformed> {
        let mut open_groups = vec![number];
        while let Some(&innermost) = open_groups.last() {
            match self.read_key()? {
                (number, 3) if open_groups.len() < MAX_DEPTH => open_groups.push(number),
                (_, 3) => return Err(Malformed::Depth),
                (number, 4) if number == innermost => {
                    open_groups.pop();
                }
                (number, wire_type) => {
                    self.read_value(number, wire_type)?;
                }
            }
        }
        Ok(())
    }

    /// Reads the next element of a packed field.
    fn read_packed_element(&mut self, wire_type: WireType) -> Result<Raw<'a>, Malformed> {
        self.read_value(0, wire_type as u8)
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<(u32, Raw<'a>), Malformed>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let record = self
            .read_key()
            .and_then(|(number, wire_type)| Ok((number, self.read_value(number, wire_type)?)));
        if record.is_err() {
            self.rest = &[];
        }
        Some(record)
    }
}

/// A record of a known field.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldRecord<'a> {
    /// Index of the field in declaration order.
    pub(crate) field: u16,
    pub(crate) raw: Raw<'a>,
}

/// Pushes the records of a message's known fields onto `records`, in declaration order. Records of
/// the same field stay in wire order. Packed fields are unpacked, only the last member of each
/// oneof is kept, and unknown fields are skipped.
///
/// `records` is used as a stack: existing entries are kept, and the caller truncates it afterwards.
pub(crate) fn collect_records<'a>(
    message: &Message,
    bytes: &'a [u8],
    records: &mut Vec<FieldRecord<'a>>,
) -> Result<(), (Option<u16>, Malformed)> {
    let base = records.len();
    let mut sorted = true;
    let mut oneof_members = 0;
    let mut previous = 0;
    for record in Records::new(bytes) {
        let (number, raw) = record.map_err(|cause| (None, cause))?;
        let Some(index) = message.position(number) else {
            continue;
        };
        let field = &message.fields[usize::from(index)];
        if raw.matches_kind(field.kind) {
            records.push(FieldRecord { field: index, raw });
        } else {
            unpack(field, index, raw, records).map_err(|cause| (Some(index), cause))?;
        }
        sorted &= previous <= index;
        previous = index;
        oneof_members += usize::from(field.oneof.is_some());
    }
    if oneof_members > 1 {
        drop_replaced_oneof_members(message, base, records);
    }
    if !sorted {
        records[base..].sort_by_key(|span| span.field);
    }
    Ok(())
}

/// Pushes the elements of a packed field.
fn unpack<'a>(
    field: &Field,
    index: u16,
    raw: Raw<'a>,
    records: &mut Vec<FieldRecord<'a>>,
) -> Result<(), Malformed> {
    let Raw::Bytes(bytes) = raw else {
        return Err(Malformed::WireType);
    };
    if !field.is_repeated() {
        return Err(Malformed::WireType);
    }
    let mut elements = Records::new(bytes);
    while !elements.rest.is_empty() {
        let raw = elements.read_packed_element(field.kind.wire_type())?;
        records.push(FieldRecord { field: index, raw });
    }
    Ok(())
}

/// Removes the records of oneof members that a later member replaces.
fn drop_replaced_oneof_members(message: &Message, base: usize, records: &mut Vec<FieldRecord<'_>>) {
    struct OneofState {
        oneof: u16,
        member: u16,
        /// Whether the backward scan has met another member, which unsets all earlier records.
        is_superseded: bool,
    }
    let mut oneofs: Vec<OneofState> = Vec::new();
    // Entries below `base` belong to the enclosing messages and may be many, so leave them alone.
    let mut message_records = records.split_off(base);
    let mut keep = vec![true; message_records.len()];
    for (index, record) in message_records.iter().enumerate().rev() {
        let Some(oneof) = message.fields[usize::from(record.field)].oneof else {
            continue;
        };
        match oneofs.iter_mut().find(|state| state.oneof == oneof) {
            None => oneofs.push(OneofState {
                oneof,
                member: record.field,
                is_superseded: false,
            }),
            Some(state) => {
                state.is_superseded |= state.member != record.field;
                keep[index] = !state.is_superseded;
            }
        }
    }
    let mut keep = keep.into_iter();
    message_records.retain(|_| keep.next().unwrap_or(true));
    records.append(&mut message_records);
}

/// Concatenates the records of a singular message field, which is how protobuf merges them.
pub(crate) fn merge_parts(records: &[FieldRecord<'_>]) -> Vec<u8> {
    let parts: Vec<&[u8]> = records.iter().map(|record| record.raw.bytes()).collect();
    parts.concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::registry;

    fn decode_values(message: &str, bytes: &[u8]) -> Result<Vec<(String, u64)>, Malformed> {
        let message = registry().message(message).unwrap();
        let mut records = Vec::new();
        collect_records(message, bytes, &mut records).map_err(|(_, cause)| cause)?;
        let name = |span: &FieldRecord<'_>| message.fields[usize::from(span.field)].name.clone();
        Ok(records.iter().map(|it| (name(it), it.raw.bits())).collect())
    }

    #[test]
    fn records_are_sorted_by_declaration_order() {
        // `Value.Range { begin = 1; end = 2 }` in reverse order, with an unknown field 9 and a
        // group 3 in between.
        let bytes = [0x10, 7, 0x48, 1, 0x1b, 0x08, 1, 0x1c, 0x08, 5];
        let found = decode_values("mesos.v1.Value.Range", &bytes).unwrap();
        assert_eq!(found, [("begin".to_owned(), 5), ("end".to_owned(), 7)]);
    }

    #[test]
    fn malformed_protobuf_is_rejected() {
        let cases: [(&[u8], Malformed); 10] = [
            (&[0x08], Malformed::Truncated),
            (&[0x08, 0x80], Malformed::Truncated),
            (&[0x0a, 5, 1], Malformed::Truncated),
            (&[0x09, 0], Malformed::Truncated),
            (&[0x00, 0], Malformed::Key),
            (&[0x0f, 0], Malformed::Key),
            (&[0x0c], Malformed::Group),
            (&[0x1b, 0x24], Malformed::Group),
            (&[0x0d, 0, 0, 0, 0], Malformed::WireType),
            (&[0x0a, 1, 1], Malformed::WireType),
        ];
        for (bytes, cause) in cases {
            assert_eq!(
                decode_values("mesos.v1.Value.Range", bytes),
                Err(cause),
                "{bytes:?}"
            );
        }
        let long = [&[0x08][..], &[0xff; 9], &[0x02]].concat();
        let cause = Err(Malformed::Varint);
        assert_eq!(decode_values("mesos.v1.Value.Range", &long), cause);
        let deep = vec![0x1b; 100_000];
        let cause = Err(Malformed::Depth);
        assert_eq!(decode_values("mesos.v1.Value.Range", &deep), cause);
    }

    #[test]
    fn reads_largest_varint() {
        let bytes = [&[0x08][..], &[0xff; 9], &[0x01]].concat();
        let found = decode_values("mesos.v1.Value.Range", &bytes).unwrap();
        assert_eq!(found, [("begin".to_owned(), u64::MAX)]);
    }

    #[test]
    fn last_oneof_member_wins() {
        let message = registry()
            .message("mesos.v1.scheduler.AttributeConstraint.Predicate")
            .unwrap();
        let member = |index: usize| &message.fields[index];
        let key = |index: usize| u8::try_from(member(index).number << 3 | 2).unwrap();
        assert_eq!(member(0).oneof, member(1).oneof);
        let bytes = [key(0), 0, key(1), 0, key(0), 0, key(0), 0];
        let mut records = Vec::new();
        collect_records(message, &bytes, &mut records).unwrap();
        let found: Vec<u16> = records.iter().map(|span| span.field).collect();
        assert_eq!(found, [0, 0]);
    }
}
