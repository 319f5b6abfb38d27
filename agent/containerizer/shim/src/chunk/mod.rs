//! Runs several indexes of an array in turn, as the task's main process.
//!
//! The process is set up like any task's, and runs this code instead of executing a program. It therefore
//! has only the task's rights, and needs nothing of its image.
//!
//! Each index runs as if the task were its own. If it succeeds quickly, its output and its new files go to
//! a folder in the sandbox ([`results`]), and the next one starts. Otherwise it is the last, and the task's
//! output, files and exit status are that index's. The agent learns which one from the file `chunk`.

mod index;
mod results;

use crate::{child, protocol::ShimSpec, restrictions, sys};
use index::{IndexEnd, Signals};
use libc::c_int;
use results::GivenFiles;
use std::{
    ffi::{CStr, CString},
    fs::File,
    io,
    os::{
        fd::{AsRawFd, FromRawFd, RawFd},
        unix::fs::FileExt,
    },
};

/// No further index starts after this time, so that the scheduler can share out the rest.
const MAX_CHUNK_MS: u64 = 2000;
const INDEX_VARIABLE: &str = "TEPUI_TASK_INDEX";
/// The first descriptor after the standard streams.
const JOURNAL_FD: RawFd = 3;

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
pub struct Journal {
    file: File,
    index: u32,
    started_ms: u64,
}

impl Journal {
    /// Creates the file in the container's runtime directory. Later writes need no further space.
    pub fn create(runtime_dir_fd: RawFd, chunk: &Chunk<'_>) -> io::Result<Journal> {
        let flags = libc::O_WRONLY | libc::O_CREAT;
        let mut journal = Journal {
            file: sys::openat(runtime_dir_fd, c"chunk", flags, 0o600)?.into(),
            index: 0,
            started_ms: 0,
        };
        journal.start(chunk.first)?;
        Ok(journal)
    }

    fn start(&mut self, index: u32) -> io::Result<()> {
        (self.index, self.started_ms) = (index, sys::wall_ms());
        self.write("open")
    }

    /// Records that no further index will start.
    fn close(&self) -> io::Result<()> {
        self.write("last")
    }

    fn write(&self, state: &str) -> io::Result<()> {
        let line = format!("{:10} {:20} {state}\n", self.index, self.started_ms);
        self.file.write_all_at(line.as_bytes(), 0)
    }

    /// Closes every other descriptor of the shim, as an exec would. That tells the shim of the start.
    fn keep_alone(&self) -> io::Result<Journal> {
        let fd = self.file.as_raw_fd();
        // SAFETY: this process never returns to the owners of the descriptors that it closes or replaces.
        let file = unsafe {
            if fd != JOURNAL_FD {
                sys::check_errno(libc::dup3(fd, JOURNAL_FD, libc::O_CLOEXEC))?;
            }
            File::from_raw_fd(JOURNAL_FD)
        };
        sys::close_fds_from(JOURNAL_FD + 1);
        Ok(Journal { file, ..*self })
    }
}

/// Runs the indexes in a process that [`child::prepare_task`] has set up, and returns its exit code.
pub fn run(spec: &ShimSpec<'_>, chunk: &Chunk<'_>, journal: &Journal) -> c_int {
    run_indexes(spec, chunk, journal).unwrap_or_else(|error| {
        eprintln!("tepui: cannot go on with the indexes of this task: {error}");
        1
    })
}

fn run_indexes(spec: &ShimSpec<'_>, chunk: &Chunk<'_>, journal: &Journal) -> io::Result<c_int> {
    // The indexes have the same user, and must not reach the journal through `/proc`.
    sys::set_option(libc::PR_SET_DUMPABLE, 0)?;
    restrictions::after_filter(spec)?;
    let mut journal = journal.keep_alone()?;
    let deadline_ms = sys::monotonic_ms() + MAX_CHUNK_MS;
    let given = GivenFiles::find(spec, chunk);
    let signals = Signals::block_all()?;
    sys::set_option(libc::PR_SET_CHILD_SUBREAPER, 1)?;
    loop {
        let own = chunk.variables_of(journal.index);
        let environment = override_variables(&spec.env, &own);
        let has_successor = journal.index < chunk.last && sys::monotonic_ms() < deadline_ms;
        let Some(given) = given.as_ref().filter(|_| has_successor) else {
            journal.close()?;
            sys::set_option(libc::PR_SET_CHILD_SUBREAPER, 0)?;
            return Ok(index::execute(spec, &environment));
        };
        let output = match index::run(spec, chunk, &environment, &signals, &journal)? {
            IndexEnd::Last(status) => return Ok(index::end_like(status)),
            IndexEnd::Succeeded(output) => output,
        };
        if !given.set_aside(spec, journal.index, &output)? {
            output.pass_on();
            return Ok(0);
        }
        journal.start(journal.index + 1)?;
    }
}

fn override_variables<'a>(of_task: &[&'a CStr], own: &'a [CString]) -> Vec<&'a CStr> {
    let kept = of_task.iter().copied().filter(|line| {
        let name = child::variable_name(line);
        !own.iter().any(|other| child::variable_name(other) == name)
    });
    kept.chain(own.iter().map(CString::as_c_str)).collect()
}
