//! POSIX access control lists, in the format of the attribute `system.posix_acl_access`.

use super::Account;
use std::collections::BTreeMap;

pub(super) const READ: u16 = 4;
pub(super) const WRITE: u16 = 2;
pub(super) const SEARCH: u16 = 1;

const VERSION: u32 = 2;
const NO_ID: u32 = u32::MAX;
const OWNER: (u16, u32) = (0x01, NO_ID);
const USER_TAG: u16 = 0x02;
const OWNING_GROUP: (u16, u32) = (0x04, NO_ID);
const GROUP_TAG: u16 = 0x08;
const MASK: (u16, u32) = (0x10, NO_ID);
const OTHERS: (u16, u32) = (0x20, NO_ID);

/// Who may do what with a file.
#[derive(Debug)]
pub(super) struct Acl {
    uid: u32,
    gid: u32,
    /// The permissions in effect, by tag and ID, which is the order that the kernel requires. The
    /// mask has been applied, so a wider one later gives nobody more.
    entries: BTreeMap<(u16, u32), u16>,
}

impl Acl {
    /// `attribute` is empty for a file that has only a mode.
    pub(super) fn new(uid: u32, gid: u32, mode: u32, attribute: &[u8]) -> Acl {
        let bits = |shift: u32| (mode >> shift & 7) as u16;
        let mut entries = BTreeMap::from([(OWNING_GROUP, bits(3))]);
        let (stored, _) = attribute.get(4..).unwrap_or_default().as_chunks::<8>();
        for &[t0, t1, p0, p1, id @ ..] in stored {
            let key = (u16::from_le_bytes([t0, t1]), u32::from_le_bytes(id));
            // With a list, the mode's group bits are the mask.
            entries.insert(key, u16::from_le_bytes([p0, p1]) & bits(3));
        }
        entries.remove(&MASK);
        entries.extend([(OWNER, bits(6)), (OTHERS, bits(0))]);
        Acl { uid, gid, entries }
    }

    pub(super) fn permits(&self, account: &Account, wanted: u16) -> bool {
        self.matching(account)
            .iter()
            .any(|it| it & wanted == wanted)
    }

    /// Returns the permissions of the entries that decide for `account`.
    fn matching(&self, account: &Account) -> Vec<u16> {
        let owner = (account.uid == self.uid).then_some(OWNER);
        let named_groups = account.groups.iter().map(|it| (GROUP_TAG, *it));
        let owning_group = account.groups.contains(&self.gid).then_some(OWNING_GROUP);
        let classes: [Vec<_>; 4] = [
            owner.into_iter().collect(),
            vec![(USER_TAG, account.uid)],
            named_groups.chain(owning_group).collect(),
            vec![OTHERS],
        ];
        let lookup = |keys: &Vec<_>| -> Vec<u16> {
            let found = keys.iter().filter_map(|it| self.entries.get(it));
            found.copied().collect()
        };
        (classes.iter().map(lookup).find(|it| !it.is_empty())).unwrap_or_default()
    }

    /// Returns the attribute that adds `wanted` for `account`, and changes nothing for others.
    pub(super) fn with_grant(mut self, account: &Account, wanted: u16) -> Vec<u8> {
        let granted = self
            .matching(account)
            .iter()
            .fold(wanted, |all, it| all | it);
        self.entries.insert((USER_TAG, account.uid), granted);
        let masked = (self.entries.iter()).filter(|(key, _)| ![OWNER, OTHERS].contains(key));
        let mask = masked.fold(0, |all, (_, it)| all | it);
        self.entries.insert(MASK, mask);
        let mut attribute = VERSION.to_le_bytes().to_vec();
        for ((tag, id), permissions) in self.entries {
            attribute.extend(tag.to_le_bytes());
            attribute.extend(permissions.to_le_bytes());
            attribute.extend(id.to_le_bytes());
        }
        attribute
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(uid: u32, gid: u32) -> Account {
        let groups = vec![gid];
        Account { uid, gid, groups }
    }

    #[test]
    fn the_mode_decides_without_a_list() {
        let acl = Acl::new(1, 10, 0o604, &[]);
        assert!(acl.permits(&account(1, 10), READ | WRITE));
        assert!(!acl.permits(&account(2, 10), READ));
        assert!(acl.permits(&account(2, 20), READ));
    }

    #[test]
    fn a_grant_gives_nothing_to_others() {
        let (first, second) = (account(1, 10), account(2, 20));
        let attribute = Acl::new(0, 0, 0o600, &[]).with_grant(&first, READ);
        let acl = Acl::new(0, 0, 0o640, &attribute);
        assert!(acl.permits(&first, READ) && !acl.permits(&first, WRITE));
        assert!(!acl.permits(&account(3, 0), READ));
        // `chmod 600` has masked the first grant.
        let attribute = Acl::new(0, 0, 0o600, &attribute).with_grant(&second, READ);
        let acl = Acl::new(0, 0, 0o640, &attribute);
        assert!(acl.permits(&second, READ) && !acl.permits(&first, READ));
    }
}
