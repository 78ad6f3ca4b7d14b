//! Decides which controllers vote.

use std::collections::BTreeSet;

use cluster_types::NodeId;

/// A current voter, or a learner that is caught up.
pub struct Candidate<'a> {
    pub id: NodeId,
    pub zone: &'a str,
    pub host: &'a str,
    pub up: bool,
    /// Such a controller votes only where no other is as well placed.
    pub pinot_only: bool,
    pub leader: bool,
    pub voter: bool,
}

/// Picks 1, 3 or 5 voters, spread over zones and then hosts, changing as little as possible.
pub fn choose_voters(mut candidates: Vec<Candidate>) -> BTreeSet<NodeId> {
    let mut chosen: Vec<Candidate> = Vec::new();
    while chosen.len() < 5 && !candidates.is_empty() {
        candidates.sort_by_key(|next| {
            let in_zone = chosen.iter().filter(|other| other.zone == next.zone).count();
            let on_host = chosen.iter().filter(|other| other.host == next.host).count();
            (in_zone, on_host, !next.up, next.pinot_only, !next.leader, !next.voter, next.id)
        });
        chosen.push(candidates.remove(0));
    }
    let count = match chosen.len() {
        5 if survives_zone_loss(&chosen) || !survives_zone_loss(&chosen[..3]) => 5,
        3.. => 3,
        _ => 1,
    };
    chosen.iter().take(count).map(|voter| voter.id).collect()
}

fn survives_zone_loss(voters: &[Candidate]) -> bool {
    voters.iter().all(|voter| 2 * voters.iter().filter(|other| other.zone == voter.zone).count() < voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter per controller names its zone. Controller 0 leads.
    fn choose(zones: &str, voters: &[u64], down: &[u64]) -> Vec<u64> {
        let candidate = |i: usize| Candidate {
            id: NodeId(i as u64),
            zone: &zones[i..=i],
            host: &zones[i..],
            up: !down.contains(&(i as u64)),
            pinot_only: false,
            leader: i == 0,
            voter: voters.contains(&(i as u64)),
        };
        choose_voters((0..zones.len()).map(candidate).collect()).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn the_count_is_one_three_or_five() {
        let counts: Vec<usize> = (1..=7).map(|n| choose(&"abcabca"[..n], &[0], &[]).len()).collect();
        assert_eq!(counts, [1, 1, 3, 3, 5, 5, 5]);
        assert_eq!(choose("aaaaa", &[0], &[]).len(), 5);
    }

    #[test]
    fn no_zone_gets_a_majority_if_that_can_be_avoided() {
        assert_eq!(choose("aabc", &[0, 1, 2], &[]), [0, 2, 3]);
        assert_eq!(choose("aaabc", &[0, 1, 2], &[]), [0, 3, 4]);
    }

    #[test]
    fn a_voter_stays_until_it_is_down() {
        assert_eq!(choose("abcc", &[0, 1, 3], &[]), [0, 1, 3]);
        assert_eq!(choose("abcc", &[0, 1, 3], &[3]), [0, 1, 2]);
    }
}
