use std::sync::Arc;

use cluster_catalog::records::PutRecord;
use cluster_catalog::{Body, Command, State};
use cluster_deepstore::SharedStore;
use cluster_types::{ClusterId, OperationId};

use super::Archive;

/// `states[i]` has applied `commands[..i]`.
fn history(length: u64) -> (Vec<State>, Vec<Vec<u8>>) {
    let (mut states, mut commands) = (vec![State::new(ClusterId([7; 16]))], Vec::new());
    for sequence in 0..length {
        let (key, value) = ((sequence % 5).to_string(), Some(sequence.to_string()));
        let body = Body::PutRecord(PutRecord { namespace: "test".to_owned(), key, value, if_version: None });
        let command = Command::new(OperationId { session: 1, sequence }, body);
        let mut state = states[sequence as usize].clone();
        state.apply(sequence + 1, 0, &command).unwrap();
        states.push(state);
        commands.push(command.encode(0).unwrap());
    }
    (states, commands)
}

#[tokio::test]
async fn overlapping_and_damaged_files_give_a_state_of_the_history() {
    let (states, commands) = history(24);
    for seed in 0..20 {
        let (mut rng, dir) = (fastrand::Rng::with_seed(seed), tempfile::tempdir().unwrap());
        let archive = Archive::of(SharedStore::open(&format!("file://{}", dir.path().display())).unwrap(), "c");
        for state in &states[1..3] {
            archive.write_snapshot(Arc::new(state.clone())).await.unwrap();
        }
        let mut end = 1_usize;
        while end < commands.len() {
            let after = end.saturating_sub(rng.usize(..3));
            end = commands.len().min(end + rng.usize(1..6));
            archive.append(0, after as u64, commands[after..end].to_vec()).await.unwrap();
            if rng.u8(..3) == 0 {
                archive.write_snapshot(Arc::new(states[rng.usize(after..=end)].clone())).await.unwrap();
                archive.prune().await.unwrap();
            }
        }
        assert_eq!(archive.read(&mut Vec::new()).await.unwrap().unwrap().digest(), states[end].digest());
        for file in std::fs::read_dir(dir.path().join("catalog/c")).unwrap() {
            let (path, mut warnings) = (file.unwrap().path(), Vec::new());
            let intact = std::fs::read(&path).unwrap();
            let (mut damaged, at) = (intact.clone(), rng.usize(..intact.len()));
            if rng.bool() {
                damaged.truncate(at)
            } else {
                damaged[at] ^= 4
            }
            std::fs::write(&path, damaged).unwrap();
            let state = archive.read(&mut warnings).await.unwrap().unwrap();
            let index = state.applied_index() as usize;
            assert_eq!(state.digest(), states[index].digest(), "seed {seed}");
            assert!(index == end || (path.extension().unwrap() == "log" && !warnings.is_empty()), "seed {seed}");
            std::fs::write(&path, intact).unwrap();
        }
    }
}

#[test]
fn only_nodes_ahead_of_the_recovered_copy_roll_back() {
    let (states, _) = history(3);
    let recovered = states[2].recovered(1, &Default::default(), &[]).unwrap();
    assert!(recovered.is_frozen() && !recovered.rolls_back(&recovered));
    assert_eq!(states.iter().map(|state| recovered.rolls_back(state)).collect::<Vec<_>>(), [false, false, false, true]);
}
