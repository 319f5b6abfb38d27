//! Finds the host names that two teams may both route.

use super::Directory;

/// The most warnings for one team.
const MAX_WARNINGS: usize = 10;

/// Returns whether a grant, which may be a wildcard, includes all that `other` does.
fn covers(grant: &str, other: &str) -> bool {
    match grant.strip_prefix('*') {
        Some(suffix) => other.ends_with(suffix),
        None => grant == other,
    }
}

impl Directory {
    /// Returns a warning for each other team that may route some of this team's host names.
    pub fn host_warnings(&self, team: &str) -> Vec<String> {
        let Some(own) = self.teams.get(team) else {
            return Vec::new();
        };
        let others = self.teams.iter().filter(|(name, _)| *name != team);
        let warnings = others.filter_map(|(name, other)| {
            let (host, overlapping) = own.hosts.iter().find_map(|host| {
                let overlaps = |grant: &&String| covers(grant, host) || covers(host, grant);
                Some((host, other.hosts.iter().find(overlaps)?))
            })?;
            Some(format!(
                "{host} overlaps {overlapping} of team '{name}', so either team can take the \
                 other's requests; narrow one of them with `tepui team update TEAM --hosts`"
            ))
        });
        warnings.take(MAX_WARNINGS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::teams::Team;

    #[test]
    fn wider_narrower_and_equal_host_names_overlap() {
        let team = |host: &str| Team {
            hosts: [host.to_owned()].into(),
            ..Team::default()
        };
        let mut directory = Directory::default();
        let shop = team("*.shop.example.org");
        directory.teams.insert("shop".to_owned(), shop);
        for (host, overlaps) in [
            ("*.example.org", true),
            ("*.shop.example.org", true),
            ("*.eu.shop.example.org", true),
            ("www.shop.example.org", true),
            ("shop.example.org", false),
            ("*.workshop.example.org", false),
        ] {
            directory.teams.insert("lab".to_owned(), team(host));
            for name in ["lab", "shop"] {
                let warnings = directory.host_warnings(name);
                assert_eq!(warnings.len(), usize::from(overlaps), "{name}: {host}");
            }
        }
    }
}
