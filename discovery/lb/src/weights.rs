//! The server weights that give canaries their percentage of requests.

/// HAProxy's limit.
const MAX_WEIGHT: usize = 256;

/// Returns the weights of the canaries and of the other servers. Their sums have exactly the ratio
/// that `percent` asks for, so a side with a tiny share may leave some of its servers idle.
pub(crate) fn split(percent: u8, canaries: usize, others: usize) -> [Vec<u16>; 2] {
    let percent = usize::from(percent.min(100));
    let sides = [(percent, canaries), (100 - percent, others)];
    // The largest scale that HAProxy allows makes the servers of a side the most alike.
    let scales = sides.map(|(share, count)| (MAX_WEIGHT * count).checked_div(share));
    let scale = scales.into_iter().flatten().min().unwrap_or(1);
    sides.map(|(share, count)| {
        let sum = share * scale;
        let weight = |position| (sum / count + usize::from(position < sum % count)) as u16;
        (0..count).map(weight).collect()
    })
}

/// Returns the weight of a server with these options.
pub(crate) fn configured(server_options: &str) -> u16 {
    let words = Vec::from_iter(server_options.split_whitespace());
    let last = words.windows(2).rfind(|it| it[0] == "weight");
    last.and_then(|it| it[1].parse().ok()).unwrap_or(1)
}
