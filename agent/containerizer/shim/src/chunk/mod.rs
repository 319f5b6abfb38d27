//! Runs several indexes of an array in turn, as the task's main process.
//!
//! The process is set up like any task's, and runs this code instead of executing a program. It therefore
//! has only the task's rights, and needs nothing of its image.
//!
//! Each index runs as if the task were its own. If it succeeds quickly, its output and its new files go to
//! a folder in the sandbox ([`results`]), and the next one starts. Otherwise it is the last, and the task's
//! output, files and exit status are that index's. The agent learns which one from the file `chunk`.

mod held_output;
mod index;
mod results;

use crate::{cgroup_view::path, child, protocol::ShimSpec, restrictions, sys};
use held_output::HeldOutput;
use index::{IndexEnd, Signals};
use libc::c_int;
use results::GivenFiles;
use std::{
    cell::Cell,
    ffi::{CStr, CString},
    fs::File,
    io,
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::FileExt,
    },
};

/// No further index starts after this time, so that the scheduler can share out the rest.
const MAX_CHUNK_MS: u64 = 2000;
const INDEX_VARIABLE: &str = "TEPUI_TASK_INDEX";
/// The first descriptor after the standard streams.
const FIRST_FREE_FD: RawFd = 3;

/// The indexes of a task.
#[derive(Default)]
pub struct Chunk<'a> {
    pub first: u32,
    pub last: u32,
    /// An index that has run for this long is the last.
    pub long_index_ms: u64,
    /// Where the task finds the directory for the results, which is in its sandbox.
    pub dir: Option<&'a CStr>,
    /// The patterns of the results in an image's working directory.
    pub outputs: Vec<&'a CStr>,
    /// `INDEX:NAME=value` for each variable in which an index differs from the first.
    pub variables: Vec<&'a CStr>,
}

impl Chunk<'_> {
    /// Returns the variables that an index has in place of the task's.
    fn variables_of(&self, index: u32) -> Vec<CString> {
        let prefix = format!("{index}:");
        let own = self.variables.iter();
        let own = own.filter_map(|line| line.to_bytes().strip_prefix(prefix.as_bytes()));
        let number = format!("{INDEX_VARIABLE}={index}");
        let lines = own.chain([number.as_bytes()]);
        lines.filter_map(|line| CString::new(line).ok()).collect()
    }
}

/// The file `chunk`, with the index that was started last.
struct Journal {
    file: File,
    index: Cell<u32>,
    started_ms: Cell<u64>,
}

impl Journal {
    /// Creates the file in the container's runtime directory. Later writes need no further space.
    fn create(runtime_dir_fd: RawFd, chunk: &Chunk<'_>) -> io::Result<Journal> {
        let flags = libc::O_WRONLY | libc::O_CREAT;
        let journal = Journal {
            file: sys::openat(runtime_dir_fd, c"chunk", flags, 0o600)?.into(),
            index: Cell::default(),
            started_ms: Cell::default(),
        };
        journal.start(chunk.first)?;
        Ok(journal)
    }

    fn start(&self, index: u32) -> io::Result<()> {
        self.index.set(index);
        self.started_ms.set(sys::wall_ms());
        self.write("open")
    }

    /// Records that no further index will start.
    fn close(&self) -> io::Result<()> {
        self.write("last")
    }

    fn write(&self, state: &str) -> io::Result<()> {
        let line = format!(
            "{:10} {:20} {state}\n",
            self.index.get(),
            self.started_ms.get()
        );
        self.file.write_all_at(line.as_bytes(), 0)
    }
}

/// What the shim opens for the process that runs the indexes, which has only the task's rights.
pub struct ChunkFiles {
    journal: Journal,
    pub held: HeldOutput,
    /// The file of the task's memory cgroup that has its `oom_kill` count.
    memory_events: Option<File>,
}

impl ChunkFiles {
    pub fn create(
        spec: &ShimSpec<'_>,
        runtime_dir_fd: RawFd,
        chunk: &Chunk<'_>,
    ) -> io::Result<ChunkFiles> {
        let mut counters = spec.cgroups.iter().flat_map(|join_file| {
            ["memory.events", "memory.oom_control"].map(|name| path(join_file).with_file_name(name))
        });
        Ok(ChunkFiles {
            journal: Journal::create(runtime_dir_fd, chunk)?,
            held: HeldOutput::create()?,
            memory_events: counters.find_map(|file| File::open(file).ok()),
        })
    }

    /// The agent fails the task for such a kill, so no other index may be its last.
    fn has_oom_kill(&self) -> bool {
        let mut text = [0; 256];
        let length = self
            .memory_events
            .as_ref()
            .and_then(|file| file.read_at(&mut text, 0).ok());
        let mut lines = text[..length.unwrap_or(0)].split(|byte| *byte == b'\n');
        lines.any(|line| line.starts_with(b"oom_kill ") && line != b"oom_kill 0")
    }

    /// Closes every other descriptor of the shim, as an exec would. That tells the shim of the start.
    fn close_others(&self) {
        let files = [&self.journal.file, &self.held.0]
            .into_iter()
            .chain(&self.memory_events);
        let mut kept = Vec::from_iter(files.map(File::as_raw_fd));
        kept.sort_unstable();
        let end = kept.last().map_or(FIRST_FREE_FD, |last| last + 1);
        for other in (FIRST_FREE_FD..end).filter(|fd| !kept.contains(fd)) {
            // SAFETY: this process never returns to the owners of the descriptors.
            unsafe { libc::close(other) };
        }
        sys::close_fds_from(end);
    }
}

/// Runs the indexes in a process that [`child::prepare_task`] has set up, and returns its exit code.
pub fn run(spec: &ShimSpec<'_>, chunk: &Chunk<'_>, files: &ChunkFiles) -> c_int {
    run_indexes(spec, chunk, files).unwrap_or_else(|error| {
        eprintln!("tepui: cannot go on with the indexes of this task: {error}");
        1
    })
}

fn run_indexes(spec: &ShimSpec<'_>, chunk: &Chunk<'_>, files: &ChunkFiles) -> io::Result<c_int> {
    // The indexes have the same user, and must not reach the journal through `/proc`.
    sys::set_option(libc::PR_SET_DUMPABLE, 0)?;
    restrictions::after_filter(spec)?;
    files.close_others();
    let ChunkFiles { journal, held, .. } = files;
    let deadline_ms = sys::monotonic_ms() + MAX_CHUNK_MS;
    let given = GivenFiles::find(spec, chunk);
    let signals = Signals::block_all()?;
    sys::set_option(libc::PR_SET_CHILD_SUBREAPER, 1)?;
    loop {
        if let Some(signal) = signals.next_for_task() {
            // An index that started now would not get it.
            journal.close()?;
            return Ok(index::end_like(signal));
        }
        let current = journal.index.get();
        let own = chunk.variables_of(current);
        let environment = override_variables(&spec.env, &own);
        let has_successor = current < chunk.last && sys::monotonic_ms() < deadline_ms;
        let Some(given) = given.as_ref().filter(|_| has_successor) else {
            journal.close()?;
            sys::set_option(libc::PR_SET_CHILD_SUBREAPER, 0)?;
            return Ok(index::execute(spec, &environment));
        };
        if let IndexEnd::Last(status) = index::run(spec, chunk, &environment, &signals, files)? {
            return Ok(index::end_like(status));
        }
        if !given.set_aside(spec, current, &held.writes()?)? {
            index::pass_on(held)?;
            return Ok(0);
        }
        held.clear()?;
        journal.start(current + 1)?;
    }
}

fn override_variables<'a>(of_task: &[&'a CStr], own: &'a [CString]) -> Vec<&'a CStr> {
    let kept = of_task.iter().copied().filter(|line| {
        let name = child::variable_name(line);
        !own.iter().any(|other| child::variable_name(other) == name)
    });
    kept.chain(own.iter().map(CString::as_c_str)).collect()
}
