//! Joins under a budget (E-17): the smaller side is hashed, and two large ones are sorted on disk.

use crate::common::{World, column, rows, table_info};
use cluster_sql::{Profile, QueryResult, SpillDisk, SqlError};
use cluster_types::ErrorCode;
use shard_plan::memory::MemoryBudget;
use shard_plan::{Scalar, Type};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Rows of each large table; every text of it has 64 bytes.
const ROWS: i32 = 20_000;

#[derive(Debug, Default)]
struct Budget {
    limit: usize,
    used: AtomicUsize,
}

impl MemoryBudget for Budget {
    fn reserve(&self, bytes: usize) -> shard_plan::Result<()> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed);
        if used + bytes > self.limit {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
            return Err(shard_plan::Error::Memory(format!("more than {} bytes", self.limit)));
        }
        Ok(())
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn limit(&self) -> usize {
        self.limit
    }
}

fn world() -> Arc<World> {
    let mut world = World::new();
    let mut add = |name: &str, rows: i32, key: &dyn Fn(i32) -> Option<i32>| {
        let keys = (0..rows).map(|n| key(n).map_or(Scalar::Null(Type::INT), Scalar::Int)).collect();
        let texts = (0..rows).map(|n| Scalar::String(format!("{name}{n:063}").into())).collect();
        let numbers = (0..rows).map(Scalar::Int).collect();
        let columns = vec![column("k", Type::INT), column("s", Type::STRING), column("n", Type::INT)];
        world.add(table_info(name, columns), vec![keys, texts, numbers]);
    };
    // Keys 0..20,000 against the even ones up to 40,000, with a NULL in each hundred.
    add("a", ROWS, &|n| (n % 100 != 7).then_some(n));
    add("b", ROWS, &|n| (n % 100 != 9).then_some(n * 2));
    add("small", 10, &|n| Some(n * 1000));
    Arc::new(world)
}

fn join(world: &Arc<World>, sql: &str, limit: usize, disk: SpillDisk) -> Result<QueryResult, SqlError> {
    let planned = world.planner.plan(&world.request(sql, "", Profile::Mse), world.as_ref())?;
    let budget = Arc::new(Budget { limit, ..Budget::default() });
    let held = budget.clone();
    let result = world.run_within(&planned, |context| (context.budget, context.disk) = (budget, disk));
    assert_eq!(held.used.load(Ordering::Relaxed), 0, "everything is given back: {sql}");
    result
}

fn files(folder: &Path) -> usize {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    entries.map(|e| if e.file_type().unwrap().is_dir() { files(&e.path()) } else { 1 }).sum()
}

fn sorted(result: &QueryResult) -> Vec<String> {
    let mut rows: Vec<String> = rows(result).iter().map(|row| format!("{row:?}")).collect();
    rows.sort_unstable();
    rows
}

#[test]
fn a_join_larger_than_the_memory_goes_to_disk() {
    let world = world();
    let folder = tempfile::tempdir().unwrap();
    let disk = SpillDisk::new(folder.path(), 1 << 30).unwrap();
    let sql = "SELECT COUNT(*), SUM(a.n), SUM(b.n), MIN(a.s), MAX(b.s) FROM a JOIN b ON a.k = b.k";
    let result = join(&world, sql, 3 << 20, disk.clone()).unwrap();
    // By hand: even k below 20,000, k % 100 <> 7 (odd anyway) and (k / 2) % 100 <> 9.
    let matches: Vec<i32> = (0..ROWS).filter(|k| k % 2 == 0 && (k / 2) % 100 != 9).collect();
    let sum: i64 = matches.iter().map(|k| i64::from(*k)).sum();
    let text = |name: &str, n: i32| Scalar::String(format!("{name}{n:063}").into());
    let last = matches[matches.len() - 1] / 2;
    let expected =
        [Scalar::Long(matches.len() as i64), Scalar::Long(sum), Scalar::Long(sum / 2), text("a", 0), text("b", last)];
    assert_eq!(rows(&result), [expected]);
    let operators = result.operators.unwrap().to_string();
    assert!(operators.contains("sorted and merged"), "{operators}");
    assert!(!operators.contains("spill_count=0"), "{operators}");
    assert_eq!((disk.used(), files(folder.path())), (0, 0), "nothing is left behind");
}

#[test]
fn groups_above_a_join_go_to_disk() {
    let (world, folder) = (world(), tempfile::tempdir().unwrap());
    let groups = "SELECT a.n * 10 + small.n AS k, COUNT(*) AS c, SUM(small.n) AS s FROM small CROSS JOIN a GROUP BY 1";
    let sql = format!("SELECT COUNT(*), MAX(c), SUM(s), SUM(k) FROM ({groups}) g");
    let result = join(&world, &sql, 6 << 20, SpillDisk::new(folder.path(), 1 << 30).unwrap()).unwrap();
    let count = i64::from(ROWS) * 10;
    assert_eq!(rows(&result), [[count, 1, i64::from(ROWS) * 45, count * (count - 1) / 2].map(Scalar::Long)]);
    let error = join(&world, &sql, 6 << 20, SpillDisk::none().unwrap()).unwrap_err();
    assert_eq!(error.code, ErrorCode::ServerResourceLimitExceeded, "{error}");
}

#[test]
fn without_a_disk_the_error_says_what_to_change() {
    let sql = "SELECT COUNT(*), MAX(a.s), MAX(b.s) FROM a JOIN b ON a.k = b.k";
    let error = join(&world(), sql, 2 << 20, SpillDisk::none().unwrap()).unwrap_err();
    assert_eq!(error.code, ErrorCode::ServerResourceLimitExceeded, "{error}");
    assert!(error.message.contains("--spill-mib"), "{error}");
}

#[test]
fn the_values_of_a_subquery_are_a_list_where_they_are_few_and_joined_where_not() {
    let mut world = Arc::into_inner(world()).unwrap();
    let keys = (0..600_000).map(Scalar::Int).collect();
    world.add(table_info("many", vec![column("k", Type::INT)]), vec![keys]);
    // With statistics, so many values would be joined from the start.
    world.facts = false;
    let world = Arc::new(world);
    let run = |condition: &str| {
        let sql = format!("SELECT COUNT(*), SUM(n) FROM a WHERE k IN (SELECT k FROM many{condition})");
        let result = join(&world, &sql, usize::MAX, SpillDisk::none().unwrap()).unwrap();
        let keys = (0..i64::from(ROWS)).filter(|n| n % 100 != 7);
        assert_eq!(rows(&result), [[Scalar::Long(keys.clone().count() as i64), Scalar::Long(keys.sum())]], "{sql}");
        format!("{:?}", result.operators.unwrap())
    };
    let (list, joined) = (run(" WHERE k < 500000"), run(""));
    assert!(list.contains("k IN (0, 1, 2") && !list.contains("JOIN"), "{list}");
    assert!(joined.contains("JOIN"), "{joined}");
}

#[test]
fn the_side_that_ends_first_is_hashed() {
    let world = world();
    for (sql, way) in [
        ("SELECT COUNT(*), MAX(a.s) FROM a JOIN small ON a.k = small.k", "right side hashed"),
        ("SELECT COUNT(*), MAX(a.s) FROM small JOIN a ON a.k = small.k", "left side hashed"),
    ] {
        let result = join(&world, sql, 3 << 20, SpillDisk::none().unwrap()).unwrap();
        assert_eq!(rows(&result)[0][0], Scalar::Long(10));
        let operators = result.operators.unwrap().to_string();
        assert!(operators.contains(way), "{sql}:\n{operators}");
    }
}

#[test]
fn every_way_gives_the_same_rows() {
    let world = world();
    let folder = tempfile::tempdir().unwrap();
    for from in [
        "a LEFT JOIN b ON a.k = b.k",
        "a RIGHT JOIN b ON a.k = b.k AND a.n % 3 = 0",
        "a FULL JOIN b ON a.k = b.k AND a.n + b.n > 9000",
        "a WHERE EXISTS (SELECT 1 FROM b WHERE b.k = a.k AND b.n > a.n - 3000)",
        "a WHERE NOT EXISTS (SELECT 1 FROM b WHERE b.k = a.k AND b.s <> a.s)",
        "a WHERE EXISTS (SELECT 1 FROM b WHERE b.k = a.k AND b.s <> a.s) OR a.n < 100",
    ] {
        let columns = if from.contains("WHERE") { "a.k, a.n, a.s" } else { "a.k, a.n, b.n, a.s, b.s" };
        let sql =
            format!("SELECT * FROM (SELECT {columns} FROM {from}) q WHERE q.s < 'a' OR q.s LIKE '%4' OR q.k IS NULL");
        let sql = if from.contains("WHERE") { sql } else { sql.replace("b.s", "b.s AS t") };
        let disk = SpillDisk::new(folder.path(), 1 << 30).unwrap();
        let small = join(&world, &sql, 12 << 20, disk).unwrap_or_else(|e| panic!("{sql}: {e}"));
        let large = join(&world, &sql, usize::MAX, SpillDisk::none().unwrap()).unwrap();
        assert!(large.operators.as_ref().unwrap().to_string().contains("hashed"), "{sql}");
        assert!(!sorted(&large).is_empty(), "{sql}");
        assert_eq!(sorted(&small), sorted(&large), "{sql}");
    }
}

#[test]
fn few_keys_of_one_side_narrow_the_scan_of_the_other() {
    let world = world();
    // With `+ 0` the key is no column of a leaf, and the same rows are found without a narrower scan.
    for (sql, narrowed) in [
        ("SELECT a.n, b.n FROM a JOIN small b ON a.k = b.k WHERE b.n > 3", Some(6)),
        ("SELECT a.n, b.n FROM small b JOIN a ON a.k = b.k AND a.n > b.n + 5 WHERE b.n > 3", Some(6)),
        ("SELECT a.n, b.n FROM a JOIN small b ON a.k = b.k WHERE b.n > 300", Some(0)),
        ("SELECT a.n, b.n FROM small b LEFT JOIN a ON a.k = b.k WHERE b.n > 3", Some(6)),
        ("SELECT COUNT(*), COUNT(b.n) FROM a LEFT JOIN (SELECT k, n FROM small WHERE n > 3) b ON a.k = b.k", None),
        ("SELECT COUNT(*), COUNT(b.n) FROM a FULL JOIN (SELECT k, n FROM small WHERE n > 3) b ON a.k = b.k", None),
        ("SELECT n FROM a WHERE EXISTS (SELECT 1 FROM small b WHERE a.k = b.k AND a.s <> b.s)", Some(10)),
        ("SELECT COUNT(*) FROM a WHERE NOT EXISTS (SELECT 1 FROM small b WHERE a.k = b.k AND a.s <> b.s)", None),
        ("SELECT n FROM small b WHERE n < 8 AND NOT EXISTS (SELECT 1 FROM a WHERE a.k = b.k AND a.s <> b.s)", Some(8)),
        ("SELECT a.n, c.n FROM a JOIN b c ON a.k = c.k JOIN small b ON a.k = b.k WHERE b.n > 3", Some(6)),
        ("SELECT b.s, SUM(a.n) FROM a JOIN small b ON a.k = b.k WHERE b.n > 3 GROUP BY b.s", Some(6)),
        ("SELECT a.s FROM a JOIN (SELECT MAX(k) AS k FROM a GROUP BY MOD(k, 7)) b ON a.k = b.k", Some(7)),
        ("SELECT a.s FROM a JOIN (SELECT MOD(k, 7) AS k FROM a GROUP BY MOD(k, 7)) b ON a.k = b.k", Some(7)),
    ] {
        let found = join(&world, sql, 1 << 30, SpillDisk::none().unwrap()).unwrap();
        let plan = found.operators.as_ref().unwrap().to_string();
        match narrowed {
            Some(keys) => assert!(plan.contains(&format!("narrowed to {keys} keys")), "{sql}\n{plan}"),
            None => assert!(!plan.contains("narrowed"), "{sql}\n{plan}"),
        }
        let otherwise = sql.replace("a.k = b.k", "a.k + 0 = b.k + 0").replace("a.k = c.k", "a.k + 0 = c.k + 0");
        let wanted = join(&world, &otherwise, 1 << 30, SpillDisk::none().unwrap()).unwrap();
        assert!(!wanted.operators.as_ref().unwrap().to_string().contains("narrowed"), "{otherwise}");
        assert_eq!(sorted(&found), sorted(&wanted), "{sql}");
    }
}
