//! The keys of the directory's records, and the changes to them.

use crate::log::{
    ChangeDirectory, DirectoryKey, DirectoryRecord, DirectoryTable, directory_record::Kind,
};

impl Kind {
    /// Returns the table that has records of this kind.
    pub fn table(&self) -> DirectoryTable {
        match self {
            Kind::Access(_) => DirectoryTable::Access,
            Kind::Provider(_) => DirectoryTable::Provider,
            Kind::Team(_) => DirectoryTable::Team,
            Kind::RemovedTeam(_) => DirectoryTable::RemovedTeam,
            Kind::User(_) => DirectoryTable::User,
            Kind::Token(_) => DirectoryTable::Token,
            Kind::HostSettings(_) => DirectoryTable::HostSettings,
            Kind::Host(_) => DirectoryTable::Host,
            Kind::JoinToken(_) => DirectoryTable::JoinToken,
            Kind::NetworkSettings(_) => DirectoryTable::NetworkSettings,
            Kind::Network(_) => DirectoryTable::Network,
            Kind::NetworkHost(_) => DirectoryTable::NetworkHost,
        }
    }
}

impl DirectoryRecord {
    /// Creates a record.
    pub fn new(name: impl Into<String>, kind: Kind) -> DirectoryRecord {
        DirectoryRecord {
            name: name.into(),
            kind: Some(kind),
        }
    }

    /// Returns its table, which is unspecified for a kind of a later release.
    pub fn table(&self) -> DirectoryTable {
        let kind = self.kind.as_ref();
        kind.map_or(DirectoryTable::Unspecified, Kind::table)
    }
}

impl ChangeDirectory {
    /// Adds the removal of a record.
    pub fn remove(&mut self, table: DirectoryTable, name: impl Into<String>) {
        self.removed.push(DirectoryKey {
            table: table.into(),
            name: name.into(),
        });
    }

    /// Returns whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.put.is_empty() && self.removed.is_empty()
    }
}
