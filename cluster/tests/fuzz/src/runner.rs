//! The fuzzing loop. It has no coverage instrumentation: an input joins the corpus when its outcome is of a new kind.

use std::collections::{BTreeMap, HashSet};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{env, fs};

use crate::mutate::{INPUT_BYTES_MAX, mutate};

const SHORT_RUN_INPUTS: u64 = 1_000;
const CORPUS_MAX: usize = 4_096;
const INPUT_TIMEOUT: Duration = Duration::from_secs(120);
const RESIDENT_KIB_MAX: u64 = 2 << 20;

/// A description of what was parsed, or why the input was refused.
pub type Outcome = Result<String, Box<dyn std::error::Error>>;

pub fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

/// The contents of the files below `folder` whose extension starts with `extension`, in name order.
pub fn read_files(folder: &Path, extension: &str) -> Vec<Vec<u8>> {
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let read = |path: &PathBuf| match path.extension() {
        _ if path.is_dir() => read_files(path, extension),
        Some(found) if found.to_string_lossy().starts_with(extension) && !path.ends_with("case.json") => {
            vec![fs::read(path).unwrap()]
        }
        _ => Vec::new(),
    };
    paths.iter().flat_map(read).collect()
}

fn setting(name: &str) -> Option<u64> {
    env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

/// The lower-case words of a message, which leaves out most of what it quotes from the input.
fn kind(message: &str) -> String {
    message.split(' ').filter(|word| word.bytes().all(|byte| byte.is_ascii_lowercase())).take(16).collect()
}

fn peak_resident_kib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse().unwrap()
}

/// Aborts the process if the sender is silent for too long.
fn watchdog(input: PathBuf) -> mpsc::Sender<()> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        if std::iter::repeat_with(|| receiver.recv_timeout(INPUT_TIMEOUT)).find_map(Result::err)
            == Some(RecvTimeoutError::Timeout)
        {
            eprintln!("parsing {} takes more than {INPUT_TIMEOUT:?}", input.display());
            std::process::abort();
        }
    });
    sender
}

/// Fails if `parse` panics, hangs or exhausts memory. It gets each input both as bytes and as a file.
pub fn fuzz(target: &str, mut corpus: Vec<Vec<u8>>, words: &[&str], mut parse: impl FnMut(&[u8], &Path) -> Outcome) {
    corpus.retain(|input| input.len() <= INPUT_BYTES_MAX);
    corpus.extend(read_files(&path("regressions"), target));
    let (seed, seconds) = (setting("GAMAY_FUZZ_SEED").unwrap_or(1), setting("GAMAY_FUZZ_SECONDS"));
    // The file outlives an abort, such as a stack overflow.
    let current = tempfile::NamedTempFile::with_prefix(format!("gamay-fuzz-{target}-")).unwrap();
    let heartbeat = watchdog(current.path().to_owned());
    let (mut rng, start, initial) = (fastrand::Rng::with_seed(seed), Instant::now(), corpus.len());
    let (mut kinds, mut failures, mut inputs, mut accepted) = (HashSet::new(), BTreeMap::new(), 0, 0);
    while seconds.map_or(inputs < initial as u64 + SHORT_RUN_INPUTS, |seconds| start.elapsed().as_secs() < seconds) {
        let input = corpus[..initial].get(inputs as usize).cloned().unwrap_or_else(|| {
            let among = if rng.bool() { initial } else { corpus.len() };
            let (mut input, other) = (corpus[rng.usize(..among)].clone(), &corpus[rng.usize(..among)]);
            (0..1 << rng.u32(..3)).for_each(|_| mutate(&mut rng, &mut input, other, words));
            input
        });
        inputs += 1;
        current.as_file().write_all_at(&input, 0).unwrap();
        current.as_file().set_len(input.len() as u64).unwrap();
        heartbeat.send(()).unwrap();
        let keep = || {
            let kept = env::temp_dir().join(format!("gamay-fuzz-{seed}-{inputs}.{target}"));
            fs::write(&kept, &input).unwrap();
            kept
        };
        let began = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| parse(&input, current.path())));
        if began.elapsed() > Duration::from_millis(100) {
            assert!(peak_resident_kib() < RESIDENT_KIB_MAX, "too much memory for {}", keep().display());
        }
        match outcome {
            Ok(outcome) => {
                accepted += u64::from(outcome.is_ok());
                let found = outcome.unwrap_or_else(|error| kind(&error.to_string()));
                if corpus.len() < CORPUS_MAX && input.len() < INPUT_BYTES_MAX / 8 && kinds.insert(found) {
                    corpus.push(input);
                }
            }
            Err(panic) => {
                let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
                failures.entry(kind(message.unwrap_or_default())).or_insert_with(keep);
            }
        }
    }
    println!("{target}: seed {seed}, {inputs} inputs, {accepted} accepted, {} kinds of outcome", kinds.len());
    assert!(failures.is_empty(), "copy these inputs to cluster/tests/fuzz/regressions to replay them: {failures:#?}");
    assert!(0 < accepted && accepted < inputs, "the target must see both valid and invalid inputs");
}
