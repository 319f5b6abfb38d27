//! Steps that are larger than a commit: whole groups that come, or thousands of instances that go.
//!
//! All that a step writes is stored first as text in parts, then a seal. From the seal on the step has
//! happened, whoever leads: what is left of it is done again by the next leader. Then the rows
//! themselves are written, and parts and seal removed. Rows that go do so first, from the commit of the seal on: a step
//! that makes room has to be possible when there is none.

use super::batch::divide;
use crate::{BadRow, Row, Write};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};

/// Rows of a step that is under way. Nothing else may begin so.
const PARTS: &str = "~redo/";
/// Comes before its parts, and is written behind them.
const SEAL: &str = "~redo";
/// Of one part: a row has at most 1 MiB.
const PART: usize = 1_000_000;
/// In the place of a length: the row is removed.
const REMOVED: u32 = u32::MAX;

/// The commits of a large step, and how many of them are left when it is sealed.
pub(super) fn commits(writes: Vec<Write>) -> (VecDeque<Vec<Write>>, usize) {
    let text = encode(&writes);
    let parts = text.chunks(PART).enumerate().map(|(number, part)| Row {
        name: format!("{PARTS}{number:08}"),
        value: text.slice_ref(part),
    });
    let parts: Vec<Row> = parts.collect();
    let names: Vec<String> = parts.iter().map(|it| it.name.clone()).collect();
    let mut all: Vec<Write> = parts.into_iter().map(Write::Put).collect();
    all.push(Write::Put(Row {
        name: SEAL.to_owned(),
        value: names.len().to_string().into(),
    }));
    let until_sealed = divide(all.clone()).len();
    all.extend(rest(writes, names));
    let commits = divide(all);
    let left = commits.len() - until_sealed;
    (commits, left)
}

/// What does that which is sealed, and forgets it.
fn rest(writes: Vec<Write>, parts: Vec<String>) -> impl Iterator<Item = Write> {
    let is_removal = |it: &Write| matches!(it, Write::Remove(_));
    let (removals, puts): (Vec<Write>, Vec<Write>) = writes.into_iter().partition(is_removal);
    // The seal goes first: parts without one mean nothing.
    let forget = [SEAL.to_owned()].into_iter().chain(parts);
    let forget = forget.map(Write::Remove);
    removals.into_iter().chain(puts).chain(forget)
}

/// The rows as they are with everything that is sealed, and the commits that are left to do.
pub(super) fn recover(rows: Vec<Row>) -> Result<(Vec<Row>, VecDeque<Vec<Write>>), BadRow> {
    let is_part = |it: &Row| it.name.starts_with(PARTS);
    let (mut parts, rows): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(is_part);
    parts.sort_by(|one, other| one.name.cmp(&other.name));
    let names: Vec<String> = parts.iter().map(|it| it.name.clone()).collect();
    let (seal, mut rows): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(|it| it.name == SEAL);
    if seal.is_empty() {
        let forget = names.into_iter().map(Write::Remove);
        return Ok((rows, divide(forget.collect())));
    }
    let parts: Vec<Bytes> = parts.into_iter().map(|it| it.value).collect();
    let text = parts.concat();
    let writes = decode(text.into()).ok_or_else(|| BadRow {
        name: SEAL.to_owned(),
        problem: "its parts are not whole".to_owned(),
    })?;
    let mut known: BTreeMap<String, Bytes> = rows.drain(..).map(|it| (it.name, it.value)).collect();
    for write in &writes {
        match write {
            Write::Put(row) => drop(known.insert(row.name.clone(), row.value.clone())),
            Write::Remove(name) => drop(known.remove(name)),
        }
    }
    let rows = known.into_iter().map(|(name, value)| Row { name, value });
    Ok((rows.collect(), divide(rest(writes, names).collect())))
}

fn encode(writes: &[Write]) -> Bytes {
    let mut text = BytesMut::new();
    let put = |text: &mut BytesMut, bytes: &[u8]| {
        // Names and values are far below.
        text.put_u32(bytes.len() as u32);
        text.put_slice(bytes);
    };
    for write in writes {
        match write {
            Write::Put(row) => {
                put(&mut text, row.name.as_bytes());
                put(&mut text, &row.value);
            }
            Write::Remove(name) => {
                put(&mut text, name.as_bytes());
                text.put_u32(REMOVED);
            }
        }
    }
    text.freeze()
}

fn decode(mut text: Bytes) -> Option<Vec<Write>> {
    let mut writes = Vec::new();
    while !text.is_empty() {
        let name = match field(&mut text)? {
            Field::Bytes(name) => String::from_utf8(name.into()).ok()?,
            Field::Removed => return None,
        };
        writes.push(match field(&mut text)? {
            Field::Bytes(value) => Write::Put(Row { name, value }),
            Field::Removed => Write::Remove(name),
        });
    }
    Some(writes)
}

enum Field {
    Bytes(Bytes),
    Removed,
}

fn field(text: &mut Bytes) -> Option<Field> {
    let length = text.try_get_u32().ok()?;
    if length == REMOVED {
        return Some(Field::Removed);
    }
    let length = length as usize;
    (length <= text.len()).then(|| Field::Bytes(text.split_to(length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_unchanged() {
        let row = |name: &str, value: &'static [u8]| Row {
            name: name.to_owned(),
            value: value.into(),
        };
        let part = b"\0\0\0\x03new\0\0\0\x02{}\0\0\0\x03old\xff\xff\xff\xff";
        let log = [row("~redo/00000000", part), row("~redo", b"1")];
        let step = vec![Write::Put(row("new", b"{}")), Write::Remove("old".into())];
        assert_eq!(commits(step).0[0][..2], log.clone().map(Write::Put));
        let stored = [&log[..], &[row("old", b"{}")]].concat();
        assert_eq!(recover(stored).unwrap().0, [row("new", b"{}")]);
    }
}
