//! Reads the members of a layer's tar archive.
//!
//! The crate `tar` decodes the fields of a header. Its own reader cannot be used: it takes a newline
//! in a PAX value for the end of the record, knows no sparse files in the PAX format, and needs the
//! padding after the last file, which some builders leave out.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::ffi::OsStringExt,
    path::PathBuf,
};
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

/// Maximum size of a member's headers, which are held in memory.
pub(super) const MAX_HEADER_BYTES: u64 = 2 << 20;
pub(super) const BUFFER_BYTES: usize = 128 << 10;
const BLOCK_BYTES: usize = 512;

/// A file, a directory or a link, with its extension headers applied.
pub(super) struct Member {
    /// Has the type, the mode, the time and the device numbers.
    pub header: Header,
    pub path: PathBuf,
    pub link_target: PathBuf,
    pub uid: u32,
    pub gid: u32,
    /// Includes the holes of a sparse file.
    pub size: u64,
    records: PaxRecords,
    /// The parts of the file that the archive stores, in order.
    extents: Vec<Extent>,
}

impl Member {
    /// Returns the names and values of the extended attributes.
    pub fn attributes(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let records = self.records.0.iter();
        records.filter_map(|(key, value)| Some((key.strip_prefix(b"SCHILY.xattr.")?, &value[..])))
    }
}

struct Extent {
    offset: u64,
    length: u64,
}

/// The keys and values of a PAX header, in order.
#[derive(Default)]
struct PaxRecords(Vec<(Vec<u8>, Vec<u8>)>);

impl PaxRecords {
    /// Each record is `LENGTH KEY=VALUE\n`, and its length counts all of that.
    fn parse(mut text: &[u8]) -> Option<PaxRecords> {
        let mut records = Vec::new();
        while !text.is_empty() {
            let space = text.iter().position(|byte| *byte == b' ')?;
            let length = usize::try_from(decimal(&text[..space]).ok()?).ok()?;
            let (record, rest) = text.split_at_checked(length)?;
            let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
            let equals = pair.iter().position(|byte| *byte == b'=')?;
            records.push((pair[..equals].to_vec(), pair[equals + 1..].to_vec()));
            text = rest;
        }
        Some(PaxRecords(records))
    }

    fn all<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let records = self.0.iter().filter(|(key, _)| key == wanted.as_bytes());
        records.map(|(_, value)| &value[..])
    }

    /// An empty value means that the header's own field applies.
    fn text<'a>(&'a self, key: &'a str) -> Option<&'a [u8]> {
        self.all(key).last().filter(|value| !value.is_empty())
    }

    fn number(&self, key: &str) -> io::Result<Option<u64>> {
        self.text(key).map(decimal).transpose()
    }
}

fn decimal(text: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| io::Error::other("a header has an invalid number"))
}

pub(super) fn too_large(limit: u64, unit: &str) -> io::Error {
    io::Error::other(format!("it has more than the limit of {limit} {unit}"))
}

/// An archive that is read once, from start to end.
pub(super) struct TarReader<R> {
    input: R,
    /// Number of unread bytes of the current member's content, and of the padding after it.
    content_left: u64,
    padding: u64,
    /// Number of bytes of headers that have been read for the current member.
    header_bytes: u64,
}

impl<R: Read> TarReader<R> {
    pub fn new(input: R) -> TarReader<R> {
        TarReader {
            input,
            content_left: 0,
            padding: 0,
            header_bytes: 0,
        }
    }

    /// Skips the rest of the current member, and returns the next one.
    pub fn next_member(&mut self) -> io::Result<Option<Member>> {
        self.header_bytes = 0;
        let (mut records, mut long_name, mut long_link) = (PaxRecords::default(), None, None);
        while let Some(header) = self.next_header()? {
            match header.entry_type() {
                EntryType::XHeader => {
                    let parsed = PaxRecords::parse(&self.read_extension(&header)?);
                    records = parsed.ok_or_else(|| io::Error::other("a PAX header is invalid"))?;
                }
                EntryType::XGlobalHeader => drop(self.read_extension(&header)?),
                EntryType::GNULongName => long_name = Some(self.read_long_name(&header)?),
                EntryType::GNULongLink => long_link = Some(self.read_long_name(&header)?),
                _ => return self.member(header, records, long_name, long_link).map(Some),
            }
        }
        Ok(None)
    }

    /// Writes the content of the current member to an empty file. Holes take no space.
    pub fn write_content(&mut self, member: &Member, file: File) -> io::Result<()> {
        let is_sparse = self.content_left < member.size;
        let capacity = self.content_left.min(BUFFER_BYTES as u64) as usize;
        let (mut file, mut position) = (BufWriter::with_capacity(capacity, file), 0);
        for extent in &member.extents {
            if extent.offset != position {
                file.seek(SeekFrom::Start(extent.offset))?;
            }
            self.copy_content(extent.length, &mut file)?;
            position = extent.offset + extent.length;
        }
        file.flush()?;
        if is_sparse {
            // It may end with a hole.
            file.get_ref().set_len(member.size)?;
        }
        Ok(())
    }

    fn copy_content(&mut self, length: u64, output: &mut impl Write) -> io::Result<()> {
        let left = self.content_left.checked_sub(length);
        self.content_left = left.ok_or_else(invalid_sparse_map)?;
        if io::copy(&mut self.input.by_ref().take(length), output)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    fn start_content(&mut self, size: u64) {
        self.content_left = size;
        self.padding = size.wrapping_neg() % BLOCK_BYTES as u64;
    }

    fn count_header_bytes(&mut self, count: u64) -> io::Result<()> {
        self.header_bytes = self.header_bytes.saturating_add(count);
        if self.header_bytes > MAX_HEADER_BYTES {
            return Err(too_large(MAX_HEADER_BYTES, "bytes of headers for one file"));
        }
        Ok(())
    }

    /// The archive ends with an empty block, or anywhere between a member's content and the next
    /// header. The layer's digest tells whether that was too early.
    fn next_header(&mut self) -> io::Result<Option<Header>> {
        self.copy_content(self.content_left, &mut io::sink())?;
        let padding = std::mem::take(&mut self.padding);
        io::copy(&mut self.input.by_ref().take(padding), &mut io::sink())?;
        self.count_header_bytes(BLOCK_BYTES as u64)?;
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        let mut input = self.input.by_ref().take(BLOCK_BYTES as u64);
        input.read_to_end(&mut block)?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        } else if block.len() < BLOCK_BYTES {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut header = Header::from_byte_slice(&block).clone();
        let stated = header.cksum()?;
        header.set_cksum();
        if header.cksum()? != stated {
            return Err(io::Error::other("a header does not match its checksum"));
        }
        Ok(Some(header))
    }

    /// Reads content that describes the member.
    fn read_metadata(&mut self, length: u64) -> io::Result<Vec<u8>> {
        self.count_header_bytes(length)?;
        let mut content = Vec::new();
        self.copy_content(length, &mut content)?;
        Ok(content)
    }

    fn read_extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        self.start_content(header.entry_size()?);
        self.read_metadata(self.content_left)
    }

    fn read_long_name(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let mut name = self.read_extension(header)?;
        let end = name.iter().position(|byte| *byte == 0);
        name.truncate(end.unwrap_or(name.len()));
        Ok(name)
    }

    fn member(
        &mut self,
        header: Header,
        records: PaxRecords,
        long_name: Option<Vec<u8>>,
        long_link: Option<Vec<u8>>,
    ) -> io::Result<Member> {
        let text = |key: &'static str| records.text(key).map(<[u8]>::to_vec);
        let path = text("GNU.sparse.name").or(long_name).or(text("path"));
        let path = path.unwrap_or_else(|| header.path_bytes().into_owned());
        let own_target = || header.link_name_bytes().unwrap_or_default().into_owned();
        let link_target = long_link.or(text("linkpath")).unwrap_or_else(own_target);
        let id = |key: &str, field: &[u8], own: io::Result<u64>| {
            let id = match records.number(key)? {
                Some(id) => id,
                // Some builders leave the fields blank for root.
                None if field.iter().all(|byte| b"\0 ".contains(byte)) => 0,
                None => own?,
            };
            u32::try_from(id).map_err(io::Error::other)
        };
        let uid = id("uid", &header.as_old().uid, header.uid())?;
        let gid = id("gid", &header.as_old().gid, header.gid())?;
        self.start_content(match records.number("size")? {
            Some(size) => size,
            None => header.entry_size()?,
        });
        let (size, extents) = self.read_layout(&header, &records)?;
        Ok(Member {
            header,
            path: OsString::from_vec(path).into(),
            link_target: OsString::from_vec(link_target).into(),
            uid,
            gid,
            size,
            records,
            extents,
        })
    }

    /// Returns a file's size and extents. GNU tar has four formats for sparse files.
    fn read_layout(
        &mut self,
        header: &Header,
        records: &PaxRecords,
    ) -> io::Result<(u64, Vec<Extent>)> {
        let (size, numbers) = if header.entry_type().is_gnu_sparse() {
            self.read_map_in_headers(header)?
        } else if let Some(size) = records.number("GNU.sparse.realsize")? {
            (size, self.read_map_in_content()?)
        } else if let Some(size) = records.number("GNU.sparse.size")? {
            (size, map_in_records(records)?)
        } else {
            (self.content_left, vec![0, self.content_left])
        };
        let (mut extents, mut end, mut stored) = (Vec::new(), 0, 0);
        for pair in numbers.chunks(2) {
            let &[offset, length] = pair else {
                return Err(invalid_sparse_map());
            };
            let next_end = offset.checked_add(length);
            let next_end = next_end.filter(|next_end| offset >= end && *next_end <= size);
            end = next_end.ok_or_else(invalid_sparse_map)?;
            stored += length;
            extents.push(Extent { offset, length });
        }
        if stored != self.content_left {
            return Err(invalid_sparse_map());
        }
        Ok((size, extents))
    }

    /// The format before PAX. Returns the size, and the offset and length of each extent.
    fn read_map_in_headers(&mut self, header: &Header) -> io::Result<(u64, Vec<u64>)> {
        let header = header.as_gnu().ok_or_else(invalid_sparse_map)?;
        let mut numbers = Vec::new();
        let mut add = |slots: &[GnuSparseHeader]| {
            for slot in slots.iter().filter(|slot| !slot.is_empty()) {
                numbers.extend([slot.offset()?, slot.length()?]);
            }
            io::Result::Ok(())
        };
        add(&header.sparse)?;
        let mut is_extended = header.is_extended();
        while is_extended {
            self.count_header_bytes(BLOCK_BYTES as u64)?;
            let mut block = GnuExtSparseHeader::new();
            self.input.read_exact(block.as_mut_bytes())?;
            add(block.sparse())?;
            is_extended = block.is_extended();
        }
        Ok((header.real_size()?, numbers))
    }

    /// Version 1.0: whole blocks with a number on each line, of which the first counts the extents.
    fn read_map_in_content(&mut self) -> io::Result<Vec<u64>> {
        let (mut count, mut numbers, mut digits) = (None, Vec::new(), Vec::new());
        loop {
            for byte in self.read_metadata(BLOCK_BYTES as u64)? {
                if byte != b'\n' {
                    digits.push(byte);
                    continue;
                }
                let number = decimal(&std::mem::take(&mut digits))?;
                match count {
                    None => count = Some(number.saturating_mul(2)),
                    Some(_) => numbers.push(number),
                }
                if count == Some(numbers.len() as u64) {
                    return Ok(numbers);
                }
            }
        }
    }
}

/// Version 0.1 has one record with all numbers, and version 0.0 a record for each.
fn map_in_records(records: &PaxRecords) -> io::Result<Vec<u64>> {
    if let Some(map) = records.text("GNU.sparse.map") {
        return map.split(|byte| *byte == b',').map(decimal).collect();
    }
    let offsets = records.all("GNU.sparse.offset");
    let pairs = offsets.zip(records.all("GNU.sparse.numbytes"));
    let numbers = pairs.flat_map(|(offset, length)| [offset, length]);
    numbers.map(decimal).collect()
}

fn invalid_sparse_map() -> io::Error {
    io::Error::other("the map of a sparse file is invalid")
}
