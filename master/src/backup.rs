//! The format of a backup: a header, length-delimited `tepui.raft.v1.RowsFrame` messages, and the
//! SHA-256 of all preceding bytes.
//!
//! The header of an encrypted backup continues with the key's ID and a random backup ID. Each frame
//! is encrypted with that ID and its number as the context, so none can be moved or left out.

use crate::shell::peers::{PeerContext, snapshot_transfer};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use prost::{Message as _, encoding::encode_varint};
use ring::digest::{Context, SHA256};
use std::{
    fs::File,
    io::{BufReader, Read, Seek},
    path::Path,
};
use tepui_protocol::peer::{RowsFrame, rows_frame::Kind};
use tepui_replication::{EncryptionKey, KeyId, Keyring, SnapshotOrigin};
use tepui_state::ClusterState;

const PLAIN_MAGIC: [u8; 8] = *b"TEPUIBK2";
const ENCRYPTED_MAGIC: [u8; 8] = *b"TEPUIBK3";

/// Maximum frame size in a backup. A larger length is treated as corruption.
const MAX_FRAME_BYTES: u64 = 1 << 30;
const TRUNCATED: &str = "the backup is truncated: unexpected end of file";

/// The encryption of one backup's frames.
struct FrameCipher {
    key: EncryptionKey,
    backup_id: [u8; 16],
    frames: u64,
}

impl FrameCipher {
    fn next_context(&mut self) -> Vec<u8> {
        self.frames += 1;
        [
            &ENCRYPTED_MAGIC[..],
            &self.backup_id,
            &self.frames.to_be_bytes(),
        ]
        .concat()
    }
}

/// Returns the bytes of a backup of this master's state, as they are read. After an error, the backup
/// is truncated and has no checksum.
pub(crate) fn stream(
    peers: &PeerContext,
) -> Result<impl Stream<Item = std::io::Result<Vec<u8>>> + use<>, String> {
    let member = peers
        .local_member
        .get()
        .ok_or("this master has no store yet")?;
    let chunks = snapshot_transfer::read_snapshot_chunks(&member.handle, 0)?;
    let no_guard = None::<snapshot_transfer::TransferOutcomeGuard<fn(bool)>>;
    let mut writer = BackupWriter::new(peers.keys.current.clone());
    let frames = snapshot_transfer::encode_frames(chunks, no_guard, false);
    Ok(frames.map(move |frame| {
        let frame = frame.map_err(|status| std::io::Error::other(status.message().to_owned()))?;
        Ok(writer.encode(&frame))
    }))
}

/// Encodes the frames of a snapshot as a backup.
struct BackupWriter {
    /// Empty once it is written.
    header: Vec<u8>,
    cipher: Option<FrameCipher>,
    digest: Context,
}

impl BackupWriter {
    fn new(key: Option<EncryptionKey>) -> BackupWriter {
        let cipher = key.map(|key| FrameCipher {
            key,
            backup_id: rand::random(),
            frames: 0,
        });
        let header = match &cipher {
            Some(it) => [&ENCRYPTED_MAGIC[..], &it.key.id().0, &it.backup_id].concat(),
            None => PLAIN_MAGIC.to_vec(),
        };
        BackupWriter {
            header,
            cipher,
            digest: Context::new(&SHA256),
        }
    }

    /// Returns the next bytes of the file. The header precedes the first frame, and the checksum
    /// follows the last.
    fn encode(&mut self, frame: &RowsFrame) -> Vec<u8> {
        let mut body = frame.encode_to_vec();
        if let Some(cipher) = &mut self.cipher {
            let context = cipher.next_context();
            body = cipher.key.encrypt(&context, &body);
        }
        let mut bytes = std::mem::take(&mut self.header);
        encode_varint(body.len() as u64, &mut bytes);
        bytes.extend(body);
        self.digest.update(&bytes);
        if matches!(frame.kind, Some(Kind::End(_))) {
            bytes.extend(self.digest.clone().finish().as_ref());
        }
        bytes
    }
}

/// Reads the frames of a backup file.
pub(crate) struct BackupReader {
    file: BufReader<File>,
    cipher: Option<FrameCipher>,
}

impl BackupReader {
    /// Opens a backup and verifies its checksum.
    pub(crate) fn open(path: &Path, keys: &Keyring) -> Result<BackupReader> {
        let unreadable = || format!("cannot read {}", path.display());
        let mut reader = BackupReader {
            file: BufReader::with_capacity(1 << 20, File::open(path).with_context(unreadable)?),
            cipher: None,
        };
        let Ok(magic @ (PLAIN_MAGIC | ENCRYPTED_MAGIC)) = reader.read_array() else {
            bail!(
                "{} is not a backup created by `tepui master backup`",
                path.display()
            );
        };
        // This comes first, so that a damaged key ID is not reported as a missing key.
        reader.verify_checksum()?;
        reader.file.seek_relative(magic.len() as i64)?;
        if magic == ENCRYPTED_MAGIC {
            let key = keys.find(KeyId(reader.read_array()?));
            reader.cipher = Some(FrameCipher {
                key: key.with_context(unreadable)?.clone(),
                backup_id: reader.read_array()?,
                frames: 0,
            });
        }
        Ok(reader)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes).context(TRUNCATED)?;
        Ok(bytes)
    }

    /// Reads the whole file, and returns to its start.
    fn verify_checksum(&mut self) -> Result<()> {
        self.file.rewind()?;
        let mut digest = Context::new(&SHA256);
        let length = self.file.get_ref().metadata()?.len();
        let mismatch = "the backup is truncated or corrupted: checksum mismatch";
        let mut remaining = (length.checked_sub(SHA256.output_len() as u64)).context(mismatch)?;
        let mut buffer = vec![0; 1 << 20];
        while remaining > 0 {
            let count = remaining.min(buffer.len() as u64) as usize;
            self.file.read_exact(&mut buffer[..count])?;
            digest.update(&buffer[..count]);
            remaining -= count as u64;
        }
        let expected: [u8; 32] = self.read_array()?;
        ensure!(digest.finish().as_ref() == expected, mismatch);
        Ok(self.file.rewind()?)
    }

    pub(crate) fn next_frame(&mut self) -> Result<Kind> {
        let mut length = 0_u64;
        for shift in (0..).step_by(7) {
            ensure!(shift < 64, "the backup is corrupted: invalid frame length");
            let [byte] = self.read_array()?;
            length |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                break;
            }
        }
        ensure!(
            length <= MAX_FRAME_BYTES,
            "the backup is corrupted: frame too large"
        );
        let mut bytes = vec![0; usize::try_from(length)?];
        self.file.read_exact(&mut bytes).context(TRUNCATED)?;
        if let Some(cipher) = &mut self.cipher {
            let context = cipher.next_context();
            let decrypted = cipher.key.decrypt(&context, &bytes);
            bytes = decrypted.context("the backup was modified: cannot decrypt a frame")?;
        }
        let frame = RowsFrame::decode(Bytes::from(bytes))
            .context("the backup is corrupted: cannot decode a frame")?;
        frame
            .kind
            .context("the backup is corrupted: empty or unknown frame")
    }

    /// Reads the whole backup, as a master would after a restore.
    pub(crate) fn load_state(mut self) -> Result<ClusterState> {
        self.read_origin()?;
        let mut records = Vec::new();
        loop {
            match self.next_frame()? {
                Kind::Rows(it) => records.extend(it.rows.into_iter().map(|it| (it.key, it.value))),
                Kind::End(_) => break,
                Kind::Origin(_) => bail!("the backup is corrupted: duplicate header"),
            }
        }
        ClusterState::load(records)
            .context("the backup was created by a newer release or is corrupted")
    }

    pub(crate) fn read_origin(&mut self) -> Result<SnapshotOrigin> {
        match self.next_frame()? {
            Kind::Origin(origin) => Ok(SnapshotOrigin::decode(&origin)?),
            _ => bail!("the backup is corrupted: the header is missing"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> Keyring {
        Keyring {
            current: Some(EncryptionKey::new(&[1; 32])),
            previous: Vec::new(),
        }
    }

    /// Gives the parts a valid checksum, and reads the second frame.
    fn second_frame(parts: &[&[u8]]) -> Result<Kind> {
        let mut bytes = parts.concat();
        bytes.extend(ring::digest::digest(&SHA256, &bytes).as_ref());
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        let mut reader = BackupReader::open(file.path(), &keys())?;
        reader.next_frame()?;
        reader.next_frame()
    }

    #[test]
    fn frames_cannot_be_left_out_or_taken_from_another_backup() {
        let kind = Kind::Origin("data".into());
        let frame = RowsFrame {
            kind: Some(kind.clone()),
        };
        let [own, other] = [(); 2].map(|()| {
            let mut writer = BackupWriter::new(keys().current);
            [(); 3].map(|()| writer.encode(&frame))
        });
        assert_eq!(second_frame(&[&own[0], &own[1]]).unwrap(), kind);
        for wrong in [&own[2], &other[1]] {
            let error = second_frame(&[&own[0], wrong]).unwrap_err();
            assert!(error.to_string().contains("was modified"), "{error}");
        }
    }
}
