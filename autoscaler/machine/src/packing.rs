//! First-fit packing of instances into bins: the free resources of existing and planned agents.

use crate::{Amounts, Capacity};
use std::{borrow::Cow, ops::Range};
use tepui_workload::{
    constraint::{AgentFields, ConstraintOperator, ConstraintTracker},
    demand::WorkloadDemand,
};

/// The number of bins that a search skips at once if none of them has enough resources.
const BLOCK_SIZE: usize = 16;

/// What one instance of a workload needs, and where the workload's instances are.
#[derive(Clone)]
pub(crate) struct Request<'a> {
    pub workload: &'a WorkloadDemand,
    pub size: Amounts,
    pub constraints: ConstraintTracker,
    /// Whether a bin that the constraints have rejected may be acceptable for a later instance.
    pub spreads: bool,
}

impl<'a> Request<'a> {
    pub fn new(workload: &'a WorkloadDemand, constraints: ConstraintTracker) -> Request<'a> {
        let mut operators = workload.constraints.iter().filter_map(|it| it.get(1));
        Request {
            workload,
            size: size_of(workload),
            spreads: operators.any(|it| it.parse() == Ok(ConstraintOperator::GroupBy)),
            constraints,
        }
    }

    fn accepts_role(&self, role: &str) -> bool {
        match self.workload.accepted_roles.as_slice() {
            [] => role == "*" || is_within(&self.workload.role, role),
            accepted => accepted.iter().any(|it| it == role),
        }
    }
}

pub(crate) fn size_of(workload: &WorkloadDemand) -> Amounts {
    Amounts::new(workload.cpus, workload.mem, workload.disk, workload.gpus)
}

/// Returns whether `role` is `ancestor` or one of its descendants.
pub(crate) fn is_within(role: &str, ancestor: &str) -> bool {
    let rest = role.strip_prefix(ancestor);
    rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

/// The free resources of one agent.
#[derive(Clone)]
pub(crate) struct Bin<'a> {
    pub fields: Cow<'a, AgentFields>,
    pub total: Amounts,
    pub free: Capacity,
    /// Whether it is outside the masters' region.
    pub is_remote: bool,
    /// Whether only the number of its ports is known.
    pub ports_vary: bool,
    /// Ports that planned instances take, with 0 for any port.
    taken_ports: Vec<u16>,
}

impl<'a> Bin<'a> {
    pub fn new(fields: Cow<'a, AgentFields>, total: Amounts, free: Capacity) -> Bin<'a> {
        Bin {
            fields,
            total,
            free,
            is_remote: false,
            ports_vary: false,
            taken_ports: Vec::new(),
        }
    }

    /// Returns what keeps an instance from this bin.
    pub fn mismatch(&self, request: &Request<'_>) -> Option<Mismatch> {
        if !self.usable(request).covers(request.size) {
            return Some(if self.free.sum().covers(request.size) {
                Mismatch::Role
            } else {
                Mismatch::Size
            });
        }
        if self.total.has_gpus() && !request.size.has_gpus() && !request.workload.may_use_gpu_agents
        {
            return Some(Mismatch::Gpus);
        }
        if self.is_remote && !request.constraints.has_fault_domain_constraint() {
            return Some(Mismatch::Region);
        }
        if request.constraints.first_violated(&self.fields).is_some() {
            return Some(Mismatch::Constraint);
        }
        (!self.has_ports(&request.workload.ports)).then_some(Mismatch::Ports)
    }

    /// Takes an instance's resources, the reserved ones first.
    pub fn take(&mut self, request: &mut Request<'_>) {
        let mut rest = request.size;
        for (role, amounts) in &mut self.free.reserved {
            if request.accepts_role(role) {
                (*amounts, rest) = (*amounts - rest, rest - *amounts);
            }
        }
        self.free.unreserved = self.free.unreserved - rest;
        self.taken_ports.extend(&request.workload.ports);
        request.constraints.add(&self.fields);
    }

    fn usable(&self, request: &Request<'_>) -> Amounts {
        let reserved = self.free.reserved.iter();
        let reserved = reserved.map(|(role, amounts)| (role.as_str(), *amounts));
        let all = reserved.chain([("*", self.free.unreserved)]);
        let usable = all.filter(|(role, _)| request.accepts_role(role));
        usable.map(|it| it.1).sum()
    }

    fn has_ports(&self, wanted: &[u16]) -> bool {
        let ranges = || self.free.ports.iter().map(|(first, last)| *first..=*last);
        let is_free =
            |port| ranges().any(|it| it.contains(port)) && !self.taken_ports.contains(port);
        wanted.is_empty()
            || (self.taken_ports.len() + wanted.len() <= ranges().map(|it| it.len()).sum()
                && wanted
                    .iter()
                    .all(|port| *port == 0 || (!self.ports_vary && is_free(port))))
    }
}

/// Why an instance does not fit into a bin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    Size,
    Role,
    Gpus,
    Region,
    Constraint,
    Ports,
}

/// Bins in the order of preference.
#[derive(Default)]
pub(crate) struct Bins<'a> {
    bins: Vec<Bin<'a>>,
    /// The sum of each bin's free resources.
    sums: Vec<Amounts>,
    /// The maximum of `sums` over each block of bins.
    block_maxima: Vec<Amounts>,
}

impl<'a> Bins<'a> {
    pub fn len(&self) -> usize {
        self.bins.len()
    }

    pub fn get(&self, index: usize) -> &Bin<'a> {
        &self.bins[index]
    }

    /// Appends a bin and returns its index.
    pub fn push(&mut self, bin: Bin<'a>) -> usize {
        let index = self.bins.len();
        self.bins.push(bin);
        self.sums.push(Amounts::ZERO);
        self.block_maxima
            .resize(index / BLOCK_SIZE + 1, Amounts::ZERO);
        self.update(index, |_| {});
        index
    }

    /// Removes the bins from `len` on. The last block's maximum may stay too high, which is harmless.
    pub fn truncate(&mut self, len: usize) {
        self.bins.truncate(len);
        self.sums.truncate(len);
    }

    pub fn update(&mut self, index: usize, change: impl FnOnce(&mut Bin<'a>)) {
        change(&mut self.bins[index]);
        self.sums[index] = self.bins[index].free.sum();
        let block = index / BLOCK_SIZE;
        let sums = self.sums[block * BLOCK_SIZE..].iter().take(BLOCK_SIZE);
        self.block_maxima[block] = sums.fold(Amounts::ZERO, |max, it| max.max(*it));
    }

    /// Returns the first allowed bin in `range` that an instance fits into.
    pub fn find(
        &self,
        request: &Request<'_>,
        range: Range<usize>,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let blocks = range.start / BLOCK_SIZE..range.end.div_ceil(BLOCK_SIZE);
        let blocks = blocks.filter(|it| self.block_maxima[*it].covers(request.size));
        let mut candidates = blocks.flat_map(|block| {
            range.start.max(block * BLOCK_SIZE)..range.end.min((block + 1) * BLOCK_SIZE)
        });
        candidates.find(|it| {
            self.sums[*it].covers(request.size)
                && is_allowed(*it)
                && self.bins[*it].mismatch(request).is_none()
        })
    }
}
