//! How many bytes each node should hold: the same on all, as far as their zones and their disks allow.

/// The most replicas of a group that one zone needs to hold. `zones` has the number of nodes in each.
pub(super) fn zone_replicas_max(zones: impl Iterator<Item = usize> + Clone, replicas: usize) -> usize {
    let is_enough = |each: &usize| zones.clone().map(|nodes| nodes.min(*each)).sum::<usize>() >= replicas;
    (1..replicas).find(is_enough).unwrap_or(replicas)
}

/// The share of each node, if all hold `all` bytes and no zone more than `zone_max`. Both lists have the nodes of each zone, and
/// `limits` has the largest share of each node.
pub(super) fn shares(limits: &[Vec<i64>], all: i64, zone_max: i64) -> Vec<Vec<i64>> {
    let held = |zone: &[i64], level: i64| zone.iter().map(|limit| level.min(*limit)).sum::<i64>();
    let level = lowest_level(all, |level| limits.iter().map(|zone| held(zone, level).min(zone_max)).sum());
    let of_zone = |zone: &Vec<i64>| {
        let level = level.min(lowest_level(zone_max, |level| held(zone, level)));
        zone.iter().map(|limit| level.min(*limit)).collect()
    };
    limits.iter().map(of_zone).collect()
}

/// The fewest bytes for each node at which some nodes hold `bytes` together.
fn lowest_level(bytes: i64, held_at: impl Fn(i64) -> i64) -> i64 {
    let (mut low, mut high) = (0, bytes);
    while low < high {
        let middle = low + (high - low) / 2;
        (low, high) = if held_at(middle) >= bytes { (low, middle) } else { (middle + 1, high) };
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_holds_several_replicas_only_for_lack_of_others() {
        let most = |zones: &[usize], replicas| zone_replicas_max(zones.iter().copied(), replicas);
        assert_eq!([most(&[3, 3, 3], 3), most(&[3, 3], 3), most(&[9], 3)], [1, 2, 3]);
        assert_eq!([most(&[3, 3, 3], 5), most(&[9, 1, 1], 5)], [2, 3]);
    }

    #[test]
    fn what_a_zone_or_a_disk_cannot_hold_goes_to_the_others() {
        assert_eq!(shares(&[vec![60; 4]], 180, 180), [[45; 4]]);
        assert_eq!(shares(&[vec![60, 60, 60, 15]], 180, 180), [[55, 55, 55, 15]]);
        let zones = [vec![60; 6], vec![60; 2], vec![60], vec![60]];
        assert_eq!(shares(&zones, 180, 60), [vec![10; 6], vec![30; 2], vec![30], vec![30]]);
    }
}
