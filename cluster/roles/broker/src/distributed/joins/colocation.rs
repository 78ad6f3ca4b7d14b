//! Chooses one server for each partition, the same for as many equally partitioned tables as possible.

use cluster_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The partitions of one table.
#[derive(Debug, Clone)]
pub(super) struct Partitions {
    /// The partition function and the number of partitions.
    pub scheme: (String, u32),
    /// By partition: its rows, and the servers that have all of its segments.
    pub holders: BTreeMap<u32, (u64, BTreeSet<NodeId>)>,
}

impl Partitions {
    /// `None` if a partition has no server.
    fn with(&self, other: &Partitions) -> Option<Partitions> {
        let mut both = self.clone();
        for (partition, (rows, servers)) in &other.holders {
            let common = both.holders.entry(*partition).or_insert_with(|| (0, servers.clone()));
            *common = (common.0 + rows, &common.1 & servers);
        }
        (self.scheme == other.scheme && both.are_served()).then_some(both)
    }

    pub fn are_served(&self) -> bool {
        self.holders.values().all(|(_, servers)| !servers.is_empty())
    }
}

/// Tables whose equal partitions are on one server.
#[derive(Debug, Default)]
pub(super) struct Groups(Vec<Partitions>);

impl Groups {
    /// Adds a table whose partitions [are served](Partitions::are_served) to the first group that it fits, and returns that.
    pub fn add(&mut self, table: Partitions) -> usize {
        let fitting = self.0.iter().enumerate().find_map(|(group, known)| Some((group, known.with(&table)?)));
        let Some((group, merged)) = fitting else {
            self.0.push(table);
            return self.0.len() - 1;
        };
        self.0[group] = merged;
        group
    }

    /// For each group, the server of each partition. Balances rows.
    pub fn servers(&self) -> Vec<BTreeMap<u32, NodeId>> {
        let balance = |group: &Partitions| {
            let (mut load, mut chosen) = (BTreeMap::<NodeId, u64>::new(), BTreeMap::new());
            for (partition, (rows, servers)) in &group.holders {
                let lightest = servers.iter().min_by_key(|node| load.get(node).copied().unwrap_or(0));
                let node = *lightest.expect("every partition of a group is served");
                *load.entry(node).or_default() += rows;
                chosen.insert(*partition, node);
            }
            chosen
        };
        self.0.iter().map(balance).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(function: &str, holders: &[&[u64]]) -> Partitions {
        let partition = |servers: &&[u64]| (10, servers.iter().copied().map(NodeId).collect());
        Partitions { scheme: (function.to_owned(), 2), holders: (0..).zip(holders.iter().map(partition)).collect() }
    }

    #[test]
    fn tables_share_a_group_only_with_the_same_scheme_and_a_common_server_for_each_partition() {
        let mut groups = Groups::default();
        assert_eq!(groups.add(table("murmur", &[&[1, 2], &[2, 3]])), 0);
        assert_eq!(groups.add(table("murmur", &[&[2, 3], &[1, 3]])), 0);
        assert_eq!(groups.add(table("murmur", &[&[1], &[3]])), 1);
        assert_eq!(groups.add(table("modulo", &[&[2, 3], &[2, 3]])), 2);
        let servers = |group: &BTreeMap<u32, NodeId>| group.values().map(|node| node.0).collect::<Vec<_>>();
        assert_eq!(groups.servers().iter().map(servers).collect::<Vec<_>>(), [[2, 3], [1, 3], [2, 3]]);
    }
}
