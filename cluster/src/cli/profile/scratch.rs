//! The tuner's table: segments in unnamed files, which disappear however the process ends.

use anyhow::{Context, Result, ensure};
use segfmt::{Codec, ColumnInput, ColumnSpec, DataType, EncodingHint, SegmentInfo, SegmentWriter, Values};
use shard_plan::{AggregateCall, ColumnRef, CompareOp, Expr, LeafPlan, Output, Registry, Scalar, Type};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const COLUMNS: u32 = 4;
const ROWS: usize = 1 << 20;
const DISK_RESERVE: u64 = 256 << 20;

pub(super) struct Scratch {
    files: Vec<File>,
    pub segment_bytes: u64,
}

impl Scratch {
    /// Writes up to `bytes`. On a slow disk it stops after `time`.
    pub fn write(dir: &Path, bytes: u64, time: Duration) -> Result<Scratch> {
        let stat = rustix::fs::statvfs(dir)?;
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        ensure!(
            free >= bytes + DISK_RESERVE,
            "only {} MiB are free; lower --size-mib or use another --dir",
            free >> 20
        );
        let (segment, mut files) = (segment()?, Vec::new());
        let (segment_bytes, deadline) = (segment.len() as u64, Instant::now() + time);
        while files.len() < 2 || ((files.len() as u64) < bytes / segment_bytes && Instant::now() < deadline) {
            let mut file = tempfile::tempfile_in(dir)?;
            file.write_all(&segment)?;
            file.sync_data()?;
            files.push(file);
        }
        let scratch = Scratch { files, segment_bytes };
        scratch.evict()?;
        Ok(scratch)
    }

    pub fn bytes(&self) -> u64 {
        self.segment_bytes * self.files.len() as u64
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.files.iter().map(|file| format!("/proc/self/fd/{}", file.as_raw_fd()).into()).collect()
    }

    /// Drops these files, and nothing else, from the page cache.
    pub fn evict(&self) -> Result<()> {
        Ok(self.files.iter().try_for_each(|file| rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed))?)
    }
}

fn segment() -> Result<Vec<u8>> {
    let mut writer = SegmentWriter::new(Vec::new(), SegmentInfo { rows: ROWS as u64, ..SegmentInfo::default() })?;
    let (mut random, encoding) = (fastrand::Rng::with_seed(1), EncodingHint::Raw { codec: Codec::Lz4 });
    for column in 0..COLUMNS {
        let values: Vec<i64> = (0..ROWS).map(|_| random.i32(..).into()).collect();
        let spec = ColumnSpec { encoding, ..ColumnSpec::new(format!("c{column}"), DataType::Long) };
        writer.write_column(&spec, ColumnInput { values: Values::I64(&values), nulls: None, lists: None })?;
    }
    Ok(writer.finish_into()?.1)
}

/// Filters on the first column and sums the others, so that every page is read.
pub(super) fn scan_plan(registry: &Registry) -> Result<LeafPlan> {
    let sum = registry.aggregate("sum").context("there is no sum function")?;
    let column = |index| Expr::Column { index, ty: Type::LONG };
    let call = |index| AggregateCall {
        function: "sum".to_owned(),
        version: sum.state_version(),
        args: vec![column(index)],
        params: Vec::new(),
        filter: None,
        ty: Type::LONG,
    };
    let reference =
        |index| ColumnRef { name: format!("c{index}"), ty: Type::LONG, nulls: false, default: Scalar::Long(0) };
    Ok(LeafPlan {
        table: "scratch".to_owned(),
        columns: (0..COLUMNS).map(reference).collect(),
        filter: Some(Expr::Compare {
            op: CompareOp::Gt,
            left: column(0).into(),
            right: Expr::Literal(Scalar::Long(0)).into(),
        }),
        output: Output::Groups { keys: Vec::new(), aggregates: (1..COLUMNS).map(call).collect(), limit: None },
        options: Default::default(),
        made: Default::default(),
    })
}
