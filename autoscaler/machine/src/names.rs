//! Node names: the pool's name, a hyphen, the cluster's token, and a random suffix.

/// The length of the token and of the suffix.
const PART_LENGTH: usize = 6;
/// It has no vowels, so that names spell no words.
const ALPHABET: &[u8] = b"0123456789bcdfghjklmnpqrstvwxz";

/// Generates node names, and recognizes those of this cluster.
#[derive(Debug)]
pub(crate) struct NodeNames {
    pub token: String,
    random_state: u64,
}

impl NodeNames {
    /// Uses the stored token, or generates one.
    pub fn new(token: Option<String>, seed: u64) -> NodeNames {
        let mut random_state = seed;
        NodeNames {
            token: token.unwrap_or_else(|| random_part(&mut random_state)),
            random_state,
        }
    }

    pub fn generate(&mut self, pool: &str) -> String {
        let suffix = random_part(&mut self.random_state);
        format!("{pool}-{}{suffix}", self.token)
    }

    /// Returns whether [`NodeNames::generate`] could have returned `name` for `pool`.
    pub fn is_own(&self, pool: &str, name: &str) -> bool {
        let rest = name.strip_prefix(pool).and_then(|it| it.strip_prefix('-'));
        let suffix = rest.and_then(|it| it.strip_prefix(&self.token));
        suffix
            .is_some_and(|it| it.len() == PART_LENGTH && it.bytes().all(|c| ALPHABET.contains(&c)))
    }
}

/// Advances a SplitMix64 generator and encodes its output.
fn random_part(state: &mut u64) -> String {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let bits = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    let bits = bits ^ (bits >> 31);
    let characters =
        (0..PART_LENGTH).map(|it| ALPHABET[(bits >> (8 * it)) as usize % ALPHABET.len()]);
    characters.map(char::from).collect()
}
