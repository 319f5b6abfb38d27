//! Lending: the unused guarantees of lenders are not withheld from borrowers.
//!
//! What borrowers hold can be preempted, so it counts as headroom for the lenders' guarantees.
//! Otherwise the roles that do not borrow would get nothing while any guarantee is lent.

use super::QuotaTracker;
use crate::{allocations::AllocationChange, amounts::ScalarAmounts, options::Lending};
use std::collections::BTreeMap;

/// The sums that lending needs.
#[derive(Clone, Debug, Default)]
pub(super) struct Loans {
    /// The accounts of the lenders.
    lenders: Vec<u32>,
    /// The headroom resources that are allocated to borrowers.
    held: ScalarAmounts,
    /// The guarantees of borrowers and of their ancestors, which preemption leaves alone.
    protected: ScalarAmounts,
}

impl Loans {
    /// Returns how much can be preempted from borrowers, beyond `preempted`.
    pub(super) fn reclaimable(&self, dimension: usize, preempted: i128) -> i128 {
        (self.held.get(dimension) - self.protected.get(dimension) - preempted).max(0)
    }
}

impl QuotaTracker {
    /// Starts the sums anew after quotas were set.
    pub(super) fn reset_loans(&mut self) {
        let (mut loans, mut protecting) = (Loans::default(), BTreeMap::new());
        for at in self.by_role.values().copied() {
            match self.account(at).lending {
                Lending::None => {}
                Lending::Lends => loans.lenders.push(at),
                Lending::Borrows => {
                    protecting.extend(self.ancestors(Some(at)).map(|it| (&it.role, it)));
                }
            }
        }
        for account in protecting.values() {
            loans.protected.add(&account.guarantees);
        }
        self.loans = loans;
    }

    pub(super) fn lending_of(&self, nearest: Option<u32>) -> Lending {
        nearest.map_or(Lending::None, |it| self.account(it).lending)
    }

    /// Returns the lenders' unused guarantees.
    pub(super) fn lendable(&self, dimension: usize) -> i128 {
        let lenders = self.loans.lenders.iter().map(|it| self.account(*it));
        lenders.map(|it| it.own_shortfall(dimension)).sum()
    }

    pub(super) fn track_loans(
        &mut self,
        nearest: Option<u32>,
        used: &ScalarAmounts,
        cause: AllocationChange,
    ) {
        if self.loans.lenders.is_empty() {
            return;
        }
        self.version += 1;
        match (self.lending_of(nearest), cause) {
            (Lending::Borrows, AllocationChange::Recovered) => self.loans.held.subtract(used),
            (Lending::Borrows, _) => self.loans.held.add(used),
            _ => {}
        }
    }
}
