//! Sends and receives packets on Unix sockets, with file descriptor passing (`SCM_RIGHTS`).

use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
};

/// Ancillary data buffer for two descriptors, the most that any sender passes. It consists of
/// `u64`s for the alignment that the kernel requires.
type ControlBuffer = [u64; 4];

/// Maximum number of spec bytes per packet; at least as many as the agent sends.
const MAX_PACKET_LEN: usize = 16 << 10;

/// The last record of a spec, preceded by the terminator of the previous record.
const SPEC_END: &[u8] = b"\0end\0";

/// Receives a whole spec. Returns `None` if the agent hangs up first.
pub fn receive_spec(socket: RawFd) -> Option<Vec<u8>> {
    let mut spec = Vec::new();
    while !spec.ends_with(SPEC_END) {
        let previous_len = spec.len();
        receive(socket, &mut spec, MAX_PACKET_LEN).ok()?;
        if spec.len() == previous_len {
            return None;
        }
    }
    Some(spec)
}

/// Appends up to `max_len` bytes of the next packet to `buffer` and returns the descriptors passed
/// with it. Appends nothing at EOF.
pub fn receive(socket: RawFd, buffer: &mut Vec<u8>, max_len: usize) -> io::Result<Vec<OwnedFd>> {
    buffer.reserve(max_len);
    let mut iov = libc::iovec {
        iov_base: buffer.spare_capacity_mut().as_mut_ptr().cast(),
        iov_len: max_len,
    };
    let mut control: ControlBuffer = [0; 4];
    let mut descriptors = Vec::new();
    // SAFETY: an all-zero `msghdr` is valid, and it then points to `iov` and `control` with their
    // lengths. The kernel initializes `count` bytes of the reserved capacity, and the descriptors
    // that it reports have no other owner.
    unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = &mut iov;
        message.msg_iovlen = 1;
        message.msg_control = (&raw mut control).cast();
        message.msg_controllen = size_of::<ControlBuffer>();
        let count = libc::recvmsg(socket, &mut message, libc::MSG_CMSG_CLOEXEC);
        if count < 0 {
            return Err(io::Error::last_os_error());
        }
        buffer.set_len(buffer.len() + count as usize);
        let header = libc::CMSG_FIRSTHDR(&message);
        if !header.is_null() && (*header).cmsg_type == libc::SCM_RIGHTS {
            let bytes = (*header).cmsg_len - libc::CMSG_LEN(0) as usize;
            let first = libc::CMSG_DATA(header).cast::<RawFd>();
            for index in 0..bytes / size_of::<RawFd>() {
                let descriptor = first.add(index).read_unaligned();
                descriptors.push(OwnedFd::from_raw_fd(descriptor));
            }
        }
    }
    Ok(descriptors)
}

/// Sends a packet, optionally passing a descriptor with it.
pub fn send(socket: RawFd, bytes: &[u8], descriptor: Option<&OwnedFd>) -> io::Result<()> {
    let mut iov = libc::iovec {
        iov_base: bytes.as_ptr().cast_mut().cast(),
        iov_len: bytes.len(),
    };
    let mut control: ControlBuffer = [0; 4];
    // SAFETY: an all-zero `msghdr` is valid, and it then points to `iov` and to `control`, which is
    // large enough for one descriptor. The kernel only reads them.
    let count = unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = &mut iov;
        message.msg_iovlen = 1;
        if let Some(descriptor) = descriptor {
            let length = size_of::<RawFd>() as libc::c_uint;
            message.msg_control = (&raw mut control).cast();
            message.msg_controllen = libc::CMSG_SPACE(length) as usize;
            let header = libc::CMSG_FIRSTHDR(&message);
            (*header).cmsg_level = libc::SOL_SOCKET;
            (*header).cmsg_type = libc::SCM_RIGHTS;
            (*header).cmsg_len = libc::CMSG_LEN(length) as usize;
            let first = libc::CMSG_DATA(header).cast::<RawFd>();
            first.write_unaligned(descriptor.as_raw_fd());
        }
        libc::sendmsg(socket, &message, libc::MSG_NOSIGNAL)
    };
    if count < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs::File,
        io::{Read, Seek, Write},
        os::unix::net::UnixDatagram,
    };

    #[test]
    fn descriptor_is_received_with_its_packet() -> io::Result<()> {
        let (sender, receiver) = UnixDatagram::pair()?;
        let mut file = tempfile::tempfile()?;
        file.write_all(b"content")?;
        file.rewind()?;
        send(sender.as_raw_fd(), b"first", Some(&file.into()))?;
        send(sender.as_raw_fd(), b"second", None)?;
        let mut bytes = b"> ".to_vec();
        let mut descriptors = receive(receiver.as_raw_fd(), &mut bytes, 100)?;
        assert_eq!((bytes.as_slice(), descriptors.len()), (&b"> first"[..], 1));
        let mut text = String::new();
        let file = descriptors.pop().map(File::from);
        let mut file = file.ok_or(io::ErrorKind::NotFound)?;
        file.read_to_string(&mut text)?;
        assert_eq!(text, "content");
        // A longer packet is truncated.
        assert!(receive(receiver.as_raw_fd(), &mut bytes, 3)?.is_empty());
        assert_eq!(bytes, b"> firstsec");
        Ok(())
    }
}
