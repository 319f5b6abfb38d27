//! How the name of a framework becomes its zone in DNS, by the rules of mesos-dns. The masters use
//! them too, to keep two teams out of one zone.

const MAX_LABEL: usize = 63;
const MAX_RFC952_LABEL: usize = 24;

/// The top labels under which DNS has names of every framework: the two views, and the
/// [short names](crate::short_names).
pub const SHARED_LABELS: [&str; 3] = ["all", "slave", crate::short_names::SUFFIX];

/// Turns any text into one label, which may be empty. `is_rfc952` is the DNS setting `enforceRFC952`.
pub fn label(text: &str, is_rfc952: bool) -> String {
    let clean = |letter: char| match letter {
        '-' | '.' | '_' => Some('-'),
        _ => letter
            .is_ascii_alphanumeric()
            .then(|| letter.to_ascii_lowercase()),
    };
    let text: String = text.chars().filter_map(clean).collect();
    let (text, limit) = if is_rfc952 {
        let from_letter = text.trim_start_matches(|letter: char| !letter.is_ascii_alphabetic());
        (from_letter, MAX_RFC952_LABEL)
    } else {
        (text.trim_start_matches('-'), MAX_LABEL)
    };
    // Dashes before the cut give way to the characters that follow them.
    let (head, tail) = text.split_at(text.len().min(limit));
    let head = head.trim_end_matches('-').chars();
    head.chain(tail.trim_start_matches('-').chars())
        .take(limit)
        .collect()
}

/// Returns the zone of a framework, relative to the cluster's domain. The name's dots are kept.
pub fn of_framework(name: &str, is_rfc952: bool) -> String {
    let labels = name.split('.').map(|part| label(part, is_rfc952));
    let labels: Vec<String> = labels.filter(|label| !label.is_empty()).collect();
    labels.join(".")
}

/// A framework's zone with either setting, since the masters do not know that of the DNS servers.
#[derive(Debug)]
pub struct Zone([String; 2]);

impl Zone {
    /// Returns the zone of the framework with this name.
    pub fn of(name: &str) -> Zone {
        Zone([false, true].map(|is_rfc952| of_framework(name, is_rfc952)))
    }

    /// Returns its last label with each setting.
    pub fn top_labels(&self) -> [&str; 2] {
        let zones = self.0.each_ref();
        zones.map(|zone| zone.rsplit('.').next().unwrap_or_default())
    }

    /// Returns whether one zone is within the other. A task's name may have dots, so the outer zone's
    /// framework can make any name of the inner one.
    pub fn overlaps(&self, other: &Zone) -> bool {
        self.0.iter().zip(&other.0).any(|(own, other)| {
            let mut labels = own.rsplit('.').zip(other.rsplit('.'));
            !own.is_empty() && labels.all(|(own, other)| own == other)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_overlap_as_dns_spells_them() {
        for (one, other, overlaps) in [
            ("spark", "Spark ", true),
            ("my_fw", "my-fw", true),
            ("a.spark", "spark", true),
            ("spark.7", "spark", true),
            ("spark.lab", "spark", false),
            ("spark.lab", "spark.shop", false),
            ("myspark", "spark", false),
            ("?", "!", false),
        ] {
            let (one, other) = (Zone::of(one), Zone::of(other));
            assert_eq!(one.overlaps(&other), overlaps, "{one:?} {other:?}");
            assert_eq!(other.overlaps(&one), overlaps, "{one:?} {other:?}");
        }
    }
}
