//! The block lists in the state directory, each with its networks in memory.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ipnet::IpNet;
use pangolin_core::{
    ClusterState, Timestamp,
    access::bans::{BlockLists, NetworkTable},
    model::{BlockListSpec, block_lists::BlockListVersion},
    values::{CollectMap, codec},
};
use pangolin_peer::MESSAGE_MAX;
use serde::{Deserialize, Serialize};

use super::ListId;
use crate::serving::shared_files::{Activation, FileContent, FileStore, PartialFile, StoreError};

pub(super) type BlockListStore = FileStore<StoredList>;
/// The lists that the settings name.
pub(super) type Wanted = BTreeMap<ListId, BlockListSpec>;

/// One version of a list. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct StoredList {
    pub(super) id: ListId,
    pub(super) version: BlockListVersion,
    networks: Arc<NetworkTable<()>>,
}

/// The form of a list in a file and between nodes. Its SHA-256 comes before it.
#[derive(Serialize, Deserialize)]
struct Encoded {
    id: ListId,
    version: BlockListVersion,
    networks: Vec<IpNet>,
}

impl StoredList {
    pub(super) fn new(id: ListId, number: u64, read_at: Timestamp, networks: NetworkTable<()>) -> Self {
        let version = BlockListVersion { number, read_at, networks: networks.len() as u64 };
        Self { id, version, networks: Arc::new(networks) }
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, StoreError> {
        let networks = self.networks.iter().map(|(network, ())| network).collect();
        let encoded = Encoded { id: self.id.clone(), version: self.version, networks };
        let bytes = codec::encode(&encoded).map_err(|error| StoreError::Content(error.into()))?;
        Ok([digest(&SHA256, &bytes).as_ref(), &bytes].concat())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let (checksum, bytes) = bytes.split_at_checked(SHA256_OUTPUT_LEN).ok_or(StoreError::Checksum)?;
        if digest(&SHA256, bytes).as_ref() != checksum {
            return Err(StoreError::Checksum);
        }
        let Encoded { id, version, networks } =
            codec::decode_grown(bytes, MESSAGE_MAX).map_err(|error| StoreError::Content(error.into()))?;
        Ok(Self {
            id,
            version,
            networks: Arc::new(networks.into_iter().map(|network| (network, ())).collect()),
        })
    }

    /// Writes the list to the store. Blocks.
    pub(super) fn add_to(self, store: &BlockListStore, activation: Activation) -> Result<(), StoreError> {
        let file = PartialFile::create(&store.directory)?;
        fs::write(file.path(), self.encode()?)?;
        Ok(store.add(&file, self, activation)?)
    }
}

impl FileContent for StoredList {
    type Wanted = Wanted;

    fn wanted_in(state: &ClusterState) -> Wanted {
        let lists = state.block_lists();
        lists
            .map(|(name, spec)| (ListId { name: name.clone(), source: spec.source() }, spec.clone()))
            .collect_map()
    }

    fn read(path: &Path, name: &str) -> Result<Self, StoreError> {
        let list = Self::decode(&fs::read(path)?)?;
        if list.file_name() == name { Ok(list) } else { Err(StoreError::Checksum) }
    }

    fn file_name(&self) -> String {
        self.id.file_name()
    }

    fn is_named_in(&self, wanted: &Wanted) -> bool {
        wanted.contains_key(&self.id)
    }

    fn select(wanted: &Wanted, stored: &[&Self]) -> Vec<Self> {
        let best = |id: &ListId| {
            let same_name = stored.iter().copied().filter(|list| list.id.name == id.name);
            same_name.max_by_key(|list| (list.id == *id, list.version.read_at)).cloned()
        };
        wanted.keys().filter_map(best).collect()
    }
}

/// Returns the lists that apply with these settings.
pub(super) fn lists_to_apply(store: &BlockListStore, wanted: &Wanted) -> BlockLists {
    BlockLists(store.select(wanted).into_iter().map(|list| (list.id.name, list.networks)).collect())
}

#[cfg(test)]
mod tests {
    use pangolin_core::{access::bans::read_block_list, model::record::Digest};

    use super::*;

    fn list(source: u8, text: &str) -> StoredList {
        let id = ListId { name: "drop".parse().expect("a name"), source: Digest([source; 32]) };
        StoredList::new(id, 1, Timestamp(0), read_block_list(text.as_bytes()).expect("a list"))
    }

    fn naming(list: &StoredList) -> Wanted {
        Wanted::from([(list.id.clone(), BlockListSpec::default())])
    }

    fn bans(store: &BlockListStore, wanted: &StoredList, client: [u8; 4]) -> bool {
        lists_to_apply(store, &naming(wanted)).ban(client.into()).is_some()
    }

    #[test]
    fn a_former_list_applies_until_its_replacement_has_arrived() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = BlockListStore::new(directory.path().to_owned());
        let [first, second, abandoned] = [list(1, "192.0.2.1"), list(2, "192.0.2.2"), list(3, "192.0.2.3")];
        first.clone().add_to(&store, Activation::Immediate).expect("stored");
        abandoned.add_to(&store, Activation::WhenNamed).expect("stored");
        assert!(store.unused(&naming(&second)).is_empty());
        assert!(bans(&store, &second, [192, 0, 2, 1]) && !bans(&store, &second, [192, 0, 2, 3]));
        second.clone().add_to(&store, Activation::WhenNamed).expect("stored");
        assert!(bans(&store, &second, [192, 0, 2, 2]) && !bans(&store, &second, [192, 0, 2, 1]));
        assert_eq!(store.unused(&naming(&second)), [first.file_name()]);
    }

    #[test]
    fn a_list_survives_a_restart_unless_its_file_is_damaged() {
        let directory = tempfile::tempdir().expect("a directory");
        let restarted = || {
            let store = BlockListStore::new(directory.path().to_owned());
            store.load();
            store
        };
        let stored = list(1, "192.0.2.0/24");
        stored.clone().add_to(&restarted(), Activation::Immediate).expect("stored");
        assert!(bans(&restarted(), &stored, [192, 0, 2, 1]));
        let path = directory.path().join(format!("drop.{}", "01".repeat(32)));
        let mut bytes = fs::read(&path).expect("a file");
        *bytes.last_mut().expect("a prefix") = 1;
        fs::write(&path, bytes).expect("written");
        assert!(restarted().get(&stored.file_name()).is_none() && !path.exists());
    }
}
