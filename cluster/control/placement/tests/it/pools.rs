//! Pinot's instance pools.

use cluster_placement::health::table_health;
use cluster_placement::pools::pool_tag;
use cluster_placement::rebalance::{Evacuation, Goal, Request, audit};

use super::rebalance::rebalance;
use super::*;

const TAG: &str = "DefaultTenant_OFFLINE";

fn pooled(id: usize, zone: usize, pool: usize) -> NodeSpec {
    NodeSpec { initial_tags: [TAG.to_owned(), pool_tag(TAG, pool as u32)].into(), ..server(id, zone) }
}

fn in_pools(mut config: Value, mut pools: Value) -> Value {
    pools["poolBased"] = json!(true);
    config["instanceAssignmentConfigMap"]["OFFLINE"]["tagPoolConfig"] = pools;
    config
}

/// The pools of a list, if server number N is in pool N modulo `pools`.
fn pools_of(servers: &[NodeId], pools: usize) -> BTreeSet<usize> {
    servers.iter().map(|id| (id.0 as usize - 1) % pools).collect()
}

impl Cluster {
    fn warnings(&self, table: TableIncarnation) -> Vec<String> {
        table_health(self.0.topology(), self.0.table(table).unwrap(), &|_, _, _, _| true).warnings
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn replicas_stay_in_different_pools_through_every_change(
        config in any_config(), pools in 2..5usize, per_pool in 3..5usize, replication in 2..4usize,
    ) {
        let count = pools * per_pool;
        let mut cluster = Cluster::new((0..count).map(|id| pooled(id, 0, id % pools)));
        let table = cluster.placed(replication, in_pools(config, json!({})), 24);
        let is_spread = |cluster: &Cluster| {
            let lists = cluster.replicas(table);
            lists.iter().all(|ids| ids.len() == replication && pools_of(ids, pools).len() == replication.min(pools))
        };
        prop_assert!(is_spread(&cluster) && cluster.warnings(table).is_empty());

        cluster.change(TopologyChange::RemoveNode(NodeId(1)));
        cluster.settle(table, &[]);
        prop_assert!(is_spread(&cluster), "after a repair");
        let evacuation = Evacuation { servers: [NodeId(2)].into(), ..Evacuation::default() };
        rebalance(&mut cluster, table, &Request { goal: Goal::Evacuate(evacuation), ..Request::default() }).unwrap();
        prop_assert!(is_spread(&cluster), "after an evacuation");
        (count..count + pools).for_each(|id| cluster.change(TopologyChange::RegisterNode(pooled(id, 0, id % pools))));
        rebalance(&mut cluster, table, &Request::default()).unwrap();
        prop_assert!(is_spread(&cluster), "after a rebalance");
    }

    #[test]
    fn pools_never_cost_a_zone(
        config in any_config(), places in prop::collection::vec((0..3usize, 0..3usize), 3..10), replication in 1..4usize,
    ) {
        let mut cluster = Cluster::new(places.iter().enumerate().map(|(id, (zone, pool))| pooled(id, *zone, *pool)));
        let table = cluster.placed(replication, in_pools(config, json!({})), 12);
        rebalance(&mut cluster, table, &Request::default()).unwrap();
        let count_pools = |ids: &[NodeId]| ids.iter().map(|id| places[id.0 as usize - 1].1).collect::<BTreeSet<_>>().len();
        let (zones, pools) = (cluster.zones(&cluster.ids()), count_pools(&cluster.ids()));
        for servers in cluster.replicas(table) {
            prop_assert_eq!(cluster.zones(&servers), replication.min(zones));
            prop_assert!(count_pools(&servers) == replication.min(pools) || !cluster.warnings(table).is_empty());
        }
    }
}

#[test]
fn a_table_uses_only_its_pools() {
    let mut cluster = Cluster::new((0..8).map(|id| pooled(id, 0, id % 4)).chain([server(8, 0)]));
    let listed = cluster.placed(2, in_pools(json!({}), json!({"pools": [1, "3"]})), 20);
    assert_eq!(cluster.loads(listed).into_keys().collect::<Vec<_>>(), [2, 4, 6, 8].map(NodeId));
    let mut used = BTreeSet::new();
    for _ in 0..8 {
        let table = cluster.placed(2, in_pools(json!({}), json!({"numPools": 2})), 20);
        let servers: Vec<_> = cluster.loads(table).into_keys().collect();
        assert_eq!((servers.len(), pools_of(&servers, 4).len()), (4, 2));
        used.extend(servers);
    }
    assert_eq!(used.len(), 8, "tables choose different pools, and never a server without one");
    let missing = cluster.placed(2, in_pools(json!({}), json!({"pools": [0, 1, 7]})), 1);
    assert!(cluster.warnings(missing)[0].contains("only 2 of the table's 3 pools"));
    let invalid = cluster.placed(2, in_pools(json!({}), json!({"pools": [-1]})), 1);
    assert!(cluster.warnings(invalid)[0].contains("a list of numbers"));
}

#[test]
fn mirrored_tables_choose_the_same_pools_and_sets() {
    let mut cluster = Cluster::new((0..16).map(|id| pooled(id, 0, id % 4)));
    let tables = [(); 4].map(|()| cluster.placed(2, in_pools(mirrored(), json!({"numPools": 2})), 8));
    assert!(tables.iter().all(|table| cluster.replicas(*table) == cluster.replicas(tables[0])));
}

#[test]
fn a_host_in_two_pools_is_reported() {
    let on_host = |id: usize| NodeSpec { host_id: format!("h{}", id / 2), ..pooled(id, 0, id % 2) };
    let mut cluster = Cluster::new((0..6).map(on_host));
    let table = cluster.placed(2, in_pools(json!({}), json!({})), 12);
    rebalance(&mut cluster, table, &Request::default()).unwrap();
    assert!(cluster.warnings(table)[0].contains("a host is in two pools"));
}

#[test]
fn pools_apply_once_they_have_enough_hosts() {
    let mut cluster = Cluster::even(4, 1);
    let assign = |cluster: &mut Cluster, id: usize| {
        cluster.change(TopologyChange::SetTags(vec![(server(id, 0).id, pooled(id, 0, id).initial_tags)]));
    };
    assign(&mut cluster, 0);
    let table = cluster.placed(2, in_pools(json!({}), json!({})), 8);
    assert_eq!(cluster.loads(table).len(), 4);
    assert!(cluster.warnings(table)[0].contains("too few hosts"));

    assign(&mut cluster, 1);
    assert_eq!(audit(&cluster.0, cluster.0.table(table).unwrap(), &Request::default(), None).misplaced.tenant, 8);
    rebalance(&mut cluster, table, &Request::default()).unwrap();
    assert_eq!(cluster.loads(table), [(NodeId(1), 8), (NodeId(2), 8)].into());
}
