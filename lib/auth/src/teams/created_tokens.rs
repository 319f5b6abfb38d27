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

    pub(super) fn revoke_created(&mut self, created: &CreatedTokens) {
        for name in &created.names {
            self.tokens.remove(name);
        }
        for id in &created.join_tokens {
            Arc::make_mut(&mut self.hosts).tokens.remove(id);
        }
    }
}
