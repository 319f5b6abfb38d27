//! Has shims started. To start a program costs more than all that a shim does for a short task, so one
//! of them waits ready and forks the others; its own `ready.rs` describes what it is told.

use crate::{runtime_dirs::Places, runtime::MAX_ID};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::{self, ffi::OsStrExt},
    },
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    io::Interest,
    net::UnixStream,
    process::{Child, Command},
    time::timeout,
};

/// Bytes of a spec that are sent in one go: less than any socket takes.
const PACKET: usize = 16 << 10;

/// Bytes of an answer that are looked at: more than a shim has to say.
const ANSWER: usize = 4 << 10;

/// Behind the path in an order for an init.
const INIT: &[u8] = b"\0init";

/// The shim that waits forks another one within microseconds; one that takes so long hangs.
const PATIENCE: Duration = Duration::from_secs(10);

/// Shims that wait, one after the other, before a launch fails.
const TRIES: usize = 3;

/// Starts shims for the containers of an agent.
pub(super) struct Starter {
    program: PathBuf,
    /// The longest path that leads to a container's folder.
    place: PathBuf,
    /// Started for the first task.
    ready: Mutex<Option<Arc<Ready>>>,
}

/// A shim that is wanted.
#[derive(Clone, Copy)]
pub(super) struct Order<'a> {
    /// Where the container's folder is.
    pub path: &'a Path,
    /// The same folder, open.
    pub folder: BorrowedFd<'a>,
    /// It is to be the init of a new pid namespace.
    pub is_init: bool,
}

/// The shim that waits. It ends when this is dropped.
struct Ready {
    orders: UnixStream,
    /// The runtime reaps it behind its end.
    child: Child,
}

/// A shim that waits to be told what to run.
pub(super) struct Forked {
    talk: UnixStream,
    /// Becomes readable when the shim has ended.
    pub pidfd: OwnedFd,
}

impl Starter {
    pub fn new(program: &Path, places: &Places) -> Starter {
        let longest = places.all().max_by_key(|it| it.as_os_str().len());
        Starter {
            program: program.to_owned(),
            place: longest.unwrap_or(places.disk()).to_owned(),
            ready: Mutex::default(),
        }
    }

    /// Has a shim forked. May be dropped at any time: a shim that is not told what to run ends.
    ///
    /// # Errors
    /// No shim can be started.
    pub async fn fork(&self, order: Order<'_>) -> io::Result<Forked> {
        for _ in 0..TRIES {
            let ready = self.ready()?;
            if let Ok(Ok(first)) = timeout(PATIENCE, ready.fork(order)).await {
                return first.forked();
            }
            // Somebody has killed it, with all orders that waited there, or it hangs.
            self.forget(&ready);
            ready.kill();
        }
        Err(io::Error::other("the shim that starts others dies at once"))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Ready>>> {
        // Nothing can panic half-way through a change.
        self.ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ready(&self) -> io::Result<Arc<Ready>> {
        let mut ready = self.lock();
        if let Some(ready) = &*ready {
            return Ok(ready.clone());
        }
        let new = Arc::new(Ready::start(&self.program, &self.place)?);
        *ready = Some(new.clone());
        Ok(new)
    }

    fn forget(&self, dead: &Arc<Ready>) {
        let mut ready = self.lock();
        if ready.as_ref().is_some_and(|it| Arc::ptr_eq(it, dead)) {
            *ready = None;
        }
    }
}

impl Ready {
    fn start(program: &Path, place: &Path) -> io::Result<Ready> {
        let (orders, its) = pair()?;
        // Forked shims show their folder where this argument is.
        let mut room = place.as_os_str().to_owned();
        room.push(" ".repeat(MAX_ID + 1));
        let child = Command::new(program)
            .arg("ready")
            .arg(room)
            .stdin(its)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .env_clear()
            .current_dir("/")
            .spawn()?;
        Ok(Ready { orders, child })
    }

    /// Orders a shim, and waits for its first word.
    async fn fork(&self, order: Order<'_>) -> io::Result<First> {
        let (talk, its) = pair()?;
        let mut text = order.path.as_os_str().as_bytes().to_vec();
        if order.is_init {
            text.extend_from_slice(INIT);
        }
        let (orders, beside) = (&self.orders, [order.folder, its.as_fd()]);
        orders
            .async_io(Interest::WRITABLE, || send(orders, &text, &beside))
            .await?;
        // With this end open we would not hear of its death.
        drop(its);
        let (text, pidfd) = hear(&talk).await?;
        match text.is_empty() {
            true => Err(io::ErrorKind::UnexpectedEof.into()),
            false => Ok(First { talk, text, pidfd }),
        }
    }

    fn kill(&self) {
        // Not reaped before this is dropped: the number is its own.
        let pid = self.child.id().and_then(|it| Pid::from_raw(it as i32));
        if let Some(pid) = pid {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// The first word of a shim, or that there is none.
struct First {
    talk: UnixStream,
    text: String,
    pidfd: Option<OwnedFd>,
}

impl First {
    fn forked(self) -> io::Result<Forked> {
        let First { talk, text, pidfd } = self;
        match (text.strip_prefix("failed "), pidfd) {
            (Some(why), _) => Err(io::Error::other(why.trim_end().to_owned())),
            (None, Some(pidfd)) => Ok(Forked { talk, pidfd }),
            // The kernel leaves descriptors out for which there is no room.
            (None, None) => Err(rustix::io::Errno::MFILE.into()),
        }
    }
}

impl Forked {
    /// Tells the shim what to run, and gives its answer; an empty one when it has died.
    ///
    /// # Errors
    /// It has died before it knew everything.
    pub async fn run(&self, spec: &[u8]) -> io::Result<String> {
        for part in spec.chunks(PACKET) {
            let talk = &self.talk;
            talk.async_io(Interest::WRITABLE, || send(talk, part, &[]))
                .await?;
        }
        Ok(hear(&self.talk).await?.0)
    }
}

async fn hear(talk: &UnixStream) -> io::Result<(String, Option<OwnedFd>)> {
    let mut text = vec![0; ANSWER];
    let heard = talk.async_io(Interest::READABLE, || receive(talk, &mut text));
    let (length, descriptor) = heard.await?;
    Ok((
        String::from_utf8_lossy(&text[..length]).into_owned(),
        descriptor,
    ))
}

/// A socket of packets: our end, and the other's.
fn pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (kind, flags) = (SocketType::SEQPACKET, SocketFlags::CLOEXEC);
    let (ours, its) = socketpair(AddressFamily::UNIX, kind, flags, None)?;
    let ours = unix::net::UnixStream::from(ours);
    ours.set_nonblocking(true)?;
    Ok((UnixStream::from_std(ours)?, its))
}

/// Sends a packet with at most two descriptors beside it.
fn send(to: &UnixStream, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut room = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut beside = SendAncillaryBuffer::new(&mut room);
    if !descriptors.is_empty() && !beside.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let parts = [IoSlice::new(bytes)];
    sendmsg(to, &parts, &mut beside, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives a packet: its length, 0 for the end, and a descriptor that came with it.
fn receive(from: &UnixStream, into: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let mut room = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut beside = RecvAncillaryBuffer::new(&mut room);
    let mut parts = [IoSliceMut::new(into)];
    let received = recvmsg(from, &mut parts, &mut beside, RecvFlags::CMSG_CLOEXEC)?;
    let descriptors = beside.drain().filter_map(|it| match it {
        RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors),
        _ => None,
    });
    let descriptor = descriptors.flatten().next();
    Ok((received.bytes, descriptor))
}
