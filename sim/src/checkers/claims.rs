//! Checks that no claim or hold outlives its bound. The end of a run checks that none outlives its
//! demand.

use crate::clock::SECOND;
use std::collections::BTreeMap;
use tepui_master_machine::{ClaimKind, ClaimReport};

/// A leader removes expired claims once per second. A stalled one cannot, so the checker counts the
/// seconds in which it steps.
const MAX_SECONDS_EXPIRED: u32 = 5;

/// The time that the victims of preemption get.
pub const GRACE_SECONDS: u32 = 1;
/// The time that the balancers get to release a victim.
const DRAIN_SECONDS: u32 = 30;

/// Returns the longest life of a claim in seconds, as the manual states it.
pub fn max_lifetime(kind: ClaimKind) -> u32 {
    match kind {
        ClaimKind::Kept => 60,
        ClaimKind::Freed => 15,
        ClaimKind::Hold | ClaimKind::Gang => 32 * 3600,
    }
}

/// Detects claims that are too long or do not end.
#[derive(Debug, Default)]
pub struct ClaimChecker {
    // For each master that has expired claims, the last second in which it stepped, and the number
    // of such seconds.
    expired: BTreeMap<usize, (u64, u32)>,
    /// Whether a master has held room for a large task.
    pub has_seen_hold: bool,
    /// Whether a role may preempt. Freed room is then also claimed while its victims end.
    pub allows_preemption: bool,
}

impl ClaimChecker {
    /// Checks a master's claims after a step.
    ///
    /// # Errors
    /// A claim is longer than its bound, or remains after its end.
    pub fn check_step(
        &mut self,
        now: u64,
        master: usize,
        claims: &[ClaimReport],
    ) -> Result<(), String> {
        self.has_seen_hold |= claims.iter().any(|it| it.kind == ClaimKind::Hold);
        let is_too_long = |claim: &&ClaimReport| {
            let has_victims = self.allows_preemption && claim.kind == ClaimKind::Freed;
            let for_victims = if has_victims {
                DRAIN_SECONDS + GRACE_SECONDS
            } else {
                0
            };
            claim.expires_in_seconds > (max_lifetime(claim.kind) + for_victims).into()
        };
        if let Some(claim) = claims.iter().find(is_too_long) {
            return Err(format!("a claim is longer than its bound: {claim:?}"));
        }
        let Some(claim) = claims.iter().find(|it| it.expires_in_seconds <= 0.0) else {
            self.expired.remove(&master);
            return Ok(());
        };
        let (second, count) = self.expired.entry(master).or_default();
        *count += u32::from(*second != now / SECOND);
        *second = now / SECOND;
        if *count > MAX_SECONDS_EXPIRED {
            Err(format!("a claim remains after its end: {claim:?}"))
        } else {
            Ok(())
        }
    }
}
