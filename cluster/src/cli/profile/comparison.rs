//! Decides from interleaved runs whether a candidate beats the base profile.

const ROUNDS_MIN: usize = 5;
const GAIN_MIN: f64 = 1.05;
const LOSS_MAX: f64 = 0.97;

/// Bytes per second in each round of one workload.
#[derive(Debug, Default, serde::Serialize)]
pub(super) struct Comparison {
    /// The base profile's, whichever that is.
    pub generic: Vec<f64>,
    pub candidate: Vec<f64>,
}

impl Comparison {
    fn ratios(&self) -> Vec<f64> {
        self.candidate.iter().zip(&self.generic).map(|(candidate, generic)| candidate / generic).collect()
    }

    pub fn gain(&self) -> f64 {
        median(&self.ratios())
    }

    pub fn wins(&self) -> usize {
        self.ratios().iter().filter(|ratio| **ratio > 1.0).count()
    }

    /// Noise alone wins six rounds in seven only rarely.
    fn is_faster(&self) -> bool {
        let rounds = self.generic.len();
        rounds >= ROUNDS_MIN && self.gain() >= GAIN_MIN && self.wins() * 7 >= rounds * 6
    }
}

pub(super) fn is_conclusive(workload: &Comparison) -> bool {
    workload.generic.len() >= ROUNDS_MIN
}

pub(super) fn is_better(workloads: [&Comparison; 2]) -> bool {
    workloads.iter().any(|workload| workload.is_faster())
        && workloads.iter().all(|workload| workload.gain() >= LOSS_MAX)
}

pub(super) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consistent_gain_without_a_loss_counts() {
        let runs = |ratios: &[f64]| Comparison { generic: vec![1.0; ratios.len()], candidate: ratios.to_vec() };
        let (same, faster) = (runs(&[1.0; 7]), runs(&[1.2; 7]));
        assert!(is_better([&faster, &same]));
        assert!(!is_better([&faster, &runs(&[0.96; 7])]));
        for doubtful in [&[1.02; 7][..], &[1.5; 4], &[1.3, 0.9, 1.3, 0.9, 1.3, 1.3, 1.3]] {
            assert!(!is_better([&runs(doubtful), &same]), "{doubtful:?}");
        }
    }
}
