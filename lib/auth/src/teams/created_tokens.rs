//! The tokens that a user or a token has created, and that would outlast it.

use super::{Change, Directory, change::is_token_of};
use std::{collections::BTreeSet, sync::Arc};

/// Tokens that have not expired.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CreatedTokens {
    /// The names of teams' and other users' tokens.
    pub names: BTreeSet<String>,
    /// The IDs of join tokens.
    pub join_tokens: BTreeSet<String>,
}

impl Directory {
    /// Returns the tokens that stem from the user or token that `change` ends, also by way of others.
    pub fn created_tokens(&self, change: &Change, now: u64) -> CreatedTokens {
        let (Change::RemoveUser { name, .. } | Change::RevokeToken { name, .. }) = change else {
            return CreatedTokens::default();
        };
        // A user also acts through tokens that are gone by now, as after `tepui logout`.
        let is_leaving = |principal: &str| principal == name || is_token_of(principal, name);
        let mut names = BTreeSet::new();
        loop {
            let added = self.tokens.iter().filter(|(own, token)| {
                (is_leaving(&token.created_by) || names.contains(&token.created_by))
                    && !is_leaving(own)
                    && !names.contains(*own)
            });
            let added = Vec::from_iter(added.map(|(own, _)| own.clone()));
            if added.is_empty() {
                break;
            }
            names.extend(added);
        }
        let join_tokens = self.hosts.tokens.iter().filter(|(_, token)| {
            token.expires > now
                && (is_leaving(&token.created_by) || names.contains(&token.created_by))
        });
        let join_tokens = join_tokens.map(|(id, _)| id.clone()).collect();
        names.retain(|own| self.tokens[own].expires > now);
        CreatedTokens { names, join_tokens }
    }

    /// Removes a token, and returns whether it existed. What a team's token has created passes to its own
    /// creator, and so is still found when that one leaves.
    pub(super) fn remove_token(&mut self, name: &str) -> bool {
        let Some(removed) = self.tokens.remove(name) else {
            return false;
        };
        let owner = name.rsplit_once('/').map_or("", |(owner, _)| owner);
        if !self.teams.contains_key(owner) {
            return true;
        }
        let created = self
            .tokens
            .iter()
            .filter(|(_, token)| token.created_by == name);
        let created: Vec<String> = created.map(|(own, _)| own.clone()).collect();
        for own in created {
            self.tokens[&own].created_by.clone_from(&removed.created_by);
        }
        true
    }

    pub(super) fn revoke_created(&mut self, created: &CreatedTokens) {
        for name in &created.names {
            self.tokens.remove(name);
        }
        for id in &created.join_tokens {
            Arc::make_mut(&mut self.hosts).tokens.remove(id);
        }
    }
}
