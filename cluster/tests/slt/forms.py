"""SQL that stands for other SQL: grouping sets, USING and NATURAL, quantified comparisons, rows in IN, subqueries in ON,
correlation by more than equality. Each entry is a query, or a query and the same in DuckDB's words."""

GROUPING = [
    "SELECT k, COUNT(*), GROUPING(k) FROM jl GROUP BY ROLLUP(k)",
    "SELECT origin, month, COUNT(*) AS c, GROUPING(origin) AS a, GROUPING(month) AS b FROM flights WHERE month < 3 GROUP BY CUBE(origin, month)",
    "SELECT origin, month, GROUPING(month, origin) AS g, SUM(distance) AS d FROM flights WHERE month < 3 GROUP BY ROLLUP(origin, month)",
    "SELECT origin, carrier, COUNT(*) AS c FROM flights WHERE carrier < 'B' GROUP BY GROUPING SETS ((origin, carrier), (carrier), ())",
    ("SELECT origin, carrier, COUNT(*) AS c FROM flights WHERE carrier < 'B' GROUP BY origin, carrier WITH ROLLUP",
     "SELECT origin, carrier, COUNT(*) AS c FROM flights WHERE carrier < 'B' GROUP BY ROLLUP(origin, carrier)"),
    ("SELECT origin, month, COUNT(*) AS c FROM flights WHERE month > 11 GROUP BY 1, 2 WITH CUBE",
     "SELECT origin, month, COUNT(*) AS c FROM flights WHERE month > 11 GROUP BY CUBE(origin, month)"),
    "SELECT month % 2 AS m, COUNT(*) AS c, GROUPING(month % 2) AS g FROM flights GROUP BY ROLLUP(month % 2)",
    "SELECT k, SUM(v) AS s FROM jl GROUP BY ROLLUP(k) HAVING GROUPING(k) = 1 OR SUM(v) > 20",
    "SELECT k, GROUPING(k) AS g FROM jl GROUP BY k ORDER BY k NULLS LAST",
    "SELECT CASE WHEN GROUPING(k) = 1 THEN 'all' ELSE k END AS k, COUNT(*) AS c FROM jl GROUP BY ROLLUP(k)",
    "SELECT l.k, COUNT(*) AS c FROM jl l JOIN jr r ON l.k = r.k GROUP BY ROLLUP(l.k)",
    # A key twice.
    "SELECT k, COUNT(*) AS c FROM jl GROUP BY ROLLUP(k, k)",
    "SELECT k, v, COUNT(*) AS c, COUNT(v) AS n, SUM(v) AS s, AVG(v) AS a FROM nulls WHERE v < -1000 GROUP BY ROLLUP(k, v)",
    "SELECT origin, month, SUM(arr_delay) AS s, AVG(arr_delay) AS a, COUNT(arr_delay) AS c, COUNT(*) FILTER (WHERE arr_delay > 60) AS late FROM flights WHERE month < 3 GROUP BY CUBE(origin, month)",
    "SELECT origin, upper(carrier) AS u, MIN(dep_delay) AS a, COUNT(*) AS c FROM flights GROUP BY GROUPING SETS ((origin), (upper(carrier)))",
    "SELECT k, v, COUNT(*) AS c, GROUPING(k) AS g FROM nulls GROUP BY CUBE(k, v, k)",
    "SELECT l.k, SUM(r.w) AS s FROM jl l JOIN jr r ON l.k = r.k GROUP BY GROUPING SETS ((l.k, l.k), (l.k), ())",
]

# Subqueries of one value run first, and are a parameter of the query around them.
VALUES = [
    "SELECT COUNT(*) FROM flights WHERE distance > (SELECT AVG(distance) FROM flights)",
    "SELECT origin, COUNT(*) AS c FROM flights WHERE distance = (SELECT MAX(distance) FROM flights WHERE month = 3) GROUP BY origin ORDER BY 1",
    "SELECT id FROM jl WHERE v = (SELECT MIN(v) FROM jl WHERE id > (SELECT MIN(rid) FROM jr)) ORDER BY id",
    "SELECT COUNT(*) FROM jl WHERE id < (SELECT MAX(rid) FROM jr WHERE rid > 100000)",
    "SELECT COUNT(*) FROM jl WHERE id > (SELECT COUNT(*) FROM jr WHERE rid > 100000)",
    "SELECT id, (SELECT SUM(w) FROM jr) AS s, id * (SELECT COUNT(*) FROM jr) AS t FROM jl ORDER BY id",
    "SELECT k, SUM(v) AS s FROM jl GROUP BY k HAVING SUM(v) > (SELECT AVG(v) FROM jl) ORDER BY k",
    "SELECT SUM(v) FILTER (WHERE id > (SELECT MIN(rid) FROM jr)) AS s, COUNT(*) AS c FROM jl",
    "SELECT id FROM jl WHERE k = (SELECT MAX(k) FROM jr WHERE w > 1) OR v IS NULL ORDER BY id",
    "SELECT MAX(id) - (SELECT MIN(id) FROM jl) AS d FROM jl",
]

USING = [
    "SELECT k, id, rid FROM jl NATURAL JOIN jr",
    "SELECT k, id, rid FROM jl NATURAL LEFT JOIN jr",
    "SELECT * FROM jl NATURAL JOIN jr",
    ("SELECT COUNT(*) FROM jl NATURAL JOIN (SELECT w FROM jr) r", "SELECT COUNT(*) FROM jl CROSS JOIN jr"),
    "SELECT k, id, rid FROM jl FULL JOIN jr USING (k)",
    "SELECT * FROM jl FULL JOIN jr USING (k)",
    "SELECT k, COUNT(*) AS c FROM jl FULL JOIN jr USING (k) GROUP BY k ORDER BY k NULLS LAST",
    "SELECT k, l.k AS a, r.k AS b FROM jl l FULL JOIN jr r USING (k) WHERE k > 'a'",
    "SELECT k, id, rid, n.w FROM jl FULL JOIN jr USING (k) LEFT JOIN nulls n USING (k) WHERE k IS NOT NULL",
    "SELECT r.*, l.id FROM jl l JOIN jr r USING (k)",
    "SELECT k, id, rid FROM jl RIGHT JOIN jr USING (k)",
    "SELECT COUNT(*) FROM flights NATURAL JOIN airlines",
]

CORRELATED = [
    "SELECT id, (SELECT SUM(r.w) FROM jr r WHERE r.w > l.v) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT COUNT(*) FROM jr r WHERE r.w > l.v) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT COUNT(*) FROM jr r WHERE r.k <> l.k) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT COUNT(*) FROM jr r WHERE r.k = l.k AND r.w > l.v) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT SUM(r.w) + COUNT(*) FROM jr r WHERE r.w >= l.v AND r.rid <> l.id) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT SUM(r.w * l.v) FROM jr r WHERE r.k = l.k) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT MAX(r.w) FILTER (WHERE r.rid < 4) FROM jr r WHERE r.w < l.v * 10) AS s FROM jl l ORDER BY id",
    "SELECT id FROM jl l WHERE l.v < (SELECT MAX(r.w) FROM jr r WHERE r.rid <> l.id) ORDER BY id",
    "SELECT id FROM jl l WHERE l.v * 5 > (SELECT AVG(r.w) FROM jr r WHERE r.rid > l.id) OR id = 3 ORDER BY id",
    "SELECT id, EXISTS (SELECT 1 FROM jr r WHERE r.w < l.v) AS f FROM jl l ORDER BY id",
    "SELECT id, (SELECT COUNT(*) FROM (SELECT rid + 1 AS x, w FROM jr) r WHERE r.x > l.id AND r.w IS NOT NULL) AS s FROM jl l ORDER BY id",
    "SELECT id, (SELECT COUNT(*) FROM jr r JOIN nulls n ON n.k = r.k WHERE r.rid > l.id) AS s FROM jl l ORDER BY id",
    "SELECT COUNT(*) FROM groups g WHERE g.id < 60 AND g.v > (SELECT AVG(h.v) FROM groups h WHERE h.id < g.id AND h.h = g.h)",
]

DERIVED = [
    # Two conditions on the one row of an aggregation; neither may move to its input, which would leave a row of zeros.
    "SELECT COUNT(*) FROM (SELECT COUNT(id) AS a, COUNT(*) AS b FROM jl) d JOIN (SELECT COUNT(*) AS a FROM jr WHERE w > 1000000) e ON d.a = e.a WHERE d.b BETWEEN -1 AND CAST(NULL AS INT)",
    "SELECT id FROM jl WHERE EXISTS (SELECT 1 FROM jr WHERE jr.k = jl.k ORDER BY jr.w LIMIT 1) ORDER BY id",
    "SELECT id FROM jl WHERE EXISTS (SELECT 1 FROM jr WHERE jr.k = jl.k LIMIT 0) OR id = 2 ORDER BY id",
    "SELECT id FROM jl l WHERE EXISTS (SELECT 1 FROM (SELECT k AS x, w AS y FROM jr r WHERE r.k = l.k) q WHERE q.y > 100) ORDER BY id",
    "SELECT id FROM jl l WHERE id IN (SELECT q.x + 1 FROM (SELECT rid AS x FROM jr r WHERE r.w > l.v) q) ORDER BY id",
    "SELECT id, (SELECT SUM(q.y) FROM (SELECT w AS y FROM jr r WHERE r.k = l.k) q) AS s FROM jl l ORDER BY id",
]

NULL_KEYS = [
    "SELECT a.k, a.v, b.v AS w FROM nulls a JOIN nulls b ON a.k IS NOT DISTINCT FROM b.k WHERE a.v = b.v",
    "SELECT a.k, a.v, b.w FROM nulls a JOIN nulls b ON a.k IS NOT DISTINCT FROM b.k",
    "SELECT a.k, a.v, c.v AS w FROM nulls a JOIN nulls b ON a.k IS NOT DISTINCT FROM b.k JOIN nulls c ON b.v = c.v",
    "SELECT t.id FROM types t LEFT JOIN jl l ON t.id = l.id + 100 WHERE l.id = (SELECT MAX(v) FROM jl m WHERE m.v <> l.v)",
    "SELECT l.id FROM jl l WHERE l.id NOT IN (SELECT CAST(r.rid AS BIGINT) FROM jr r WHERE r.rid = l.id + 1)",
]

# Conditions above aggregations that have a row without input.
TOTALS = [
    "SELECT -20 AS c FROM (SELECT MIN(l.id) AS m FROM jl l JOIN jr r ON l.k = r.k) d WHERE 1 = (SELECT SUM(rid) FROM jr)",
    "SELECT d.m FROM (SELECT MIN(id) AS m FROM jl) d WHERE 28 = (SELECT SUM(rid) FROM jr)",
    "SELECT k, c FROM (SELECT k, COUNT(*) AS c FROM jl GROUP BY ROLLUP(k)) q WHERE k IS NULL",
    "SELECT k, c FROM (SELECT k, COUNT(*) AS c FROM jl GROUP BY ROLLUP(k)) q WHERE 1 = (SELECT SUM(rid) FROM jr)",
    # The type of an outer column that is computed.
    "SELECT d.x FROM (SELECT CASE WHEN true THEN 1 END AS x, id FROM jl) d JOIN jr r ON d.id = r.rid WHERE d.id IN (SELECT rid FROM jr s WHERE s.w > d.x) OR d.x = 2",
]

# Lists above a join: with a NULL, of a column that may be NULL, and of more than literals.
LISTS = [
    "SELECT l.id, l.id IN (1, 5) AND l.id NOT IN (2, NULL) AS a, l.id IN (1, 2) AND l.id IN (2, NULL) AS b FROM jl l JOIN jr r ON l.id = r.rid",
    "SELECT l.id FROM jl l JOIN jr r ON l.id = r.rid WHERE l.id IN (1, 5) AND l.id NOT IN (2, NULL)",
    "SELECT l.id FROM jl l JOIN jr r ON l.id = r.rid WHERE l.id IN (1, NULL) OR l.v IN (NULL)",
    "SELECT n.w, r.rid FROM nulls n JOIN jr r ON r.rid < 3 WHERE NOT (n.v IN (1, 2) AND n.v IN (3, 4))",
    "SELECT n.w, n.v IN (1, 2, 5, 6) AND n.v IN (3, 4, 7, 8) AS f, r.rid FROM nulls n JOIN jr r ON r.rid < 3",
    "SELECT n.w, (n.v = 1 OR n.v = 5) AND (n.v = 3 OR n.v = 4) AS f, r.rid FROM nulls n JOIN jr r ON r.rid < 3",
    "SELECT n.w, r.rid FROM nulls n JOIN jr r ON r.rid < 3 WHERE n.v NOT IN (1, 2, 3, 4) OR n.v NOT IN (5, 6, 7, 8) OR n.w = 1",
    "SELECT q.w FROM (SELECT n.w, n.v, n.v IN (1, 2) AS f FROM nulls n JOIN jr r ON r.rid = 1) q WHERE NOT (q.f AND q.v IN (3, 4))",
    "SELECT n.v, r.rid FROM nulls n JOIN jr r ON n.v IN (r.rid, 9) AND n.v IN (8, r.rid + 0)",
    "SELECT l.id, r.rid FROM jl l JOIN jr r ON l.id IN (r.rid, 1) WHERE l.id IN (r.rid + 1, 1, 2)",
]

# A text literal beside a number, and names that are a column's and the answer's.
NAMES = [
    "SELECT 10 > '9' AS a, '9' < 10 AS b, 10 IN ('9', '10') AS c, 5 BETWEEN '1' AND '10' AS d",
    "SELECT l.id, r.rid FROM jl l JOIN jr r ON l.k = r.k AND l.v + r.w > '99'",
    "SELECT g, SUM(v) AS v FROM groups GROUP BY g HAVING SUM(v) > '900' ORDER BY SUM(v), g",
    "SELECT -id AS id FROM jl ORDER BY -id",
    "SELECT 10 - id AS id, k FROM jl ORDER BY id % 3, jl.id",
    "SELECT id, SUM(v) OVER (w ORDER BY id) AS s FROM jl WINDOW w AS (PARTITION BY k) ORDER BY id",
    "SELECT * FROM jl RIGHT JOIN jr USING (k)",
    "SELECT * EXCLUDE (v) FROM jl ORDER BY id",
    "SELECT DISTINCT ON (k) k, id FROM jl ORDER BY k NULLS LAST, id DESC",
    "SELECT DISTINCT ON (a) k AS a, v FROM jl WHERE v IS NOT NULL ORDER BY 1 NULLS FIRST, v LIMIT 2",
    "SELECT id FROM jl WHERE id IN (VALUES (1), (3)) ORDER BY id",
    "SELECT id, CAST(CAST(v AS VARCHAR) AS DECIMAL(5,1)) AS d FROM jl ORDER BY id",
    "SELECT id, t + INTERVAL '1 month 2 days' AS t FROM types WHERE t < '2200-01-01' ORDER BY id",
]

IN_ON = [
    "SELECT l.id, r.rid FROM jl l JOIN jr r ON l.k = r.k AND EXISTS (SELECT 1 FROM nulls n WHERE n.k = r.k AND n.v IS NOT NULL)",
    "SELECT l.id, r.rid FROM jl l LEFT JOIN jr r ON l.k = r.k AND r.w IN (SELECT v * 100 FROM nulls)",
    "SELECT l.id, r.rid FROM jl l LEFT JOIN jr r ON l.k = r.k AND l.id IN (SELECT v FROM nulls WHERE v IS NOT NULL)",
    "SELECT l.id, r.rid FROM jl l FULL JOIN jr r ON l.k = r.k AND l.id NOT IN (SELECT v FROM nulls WHERE v IS NOT NULL)",
    "SELECT l.id, r.rid FROM jl l JOIN jr r ON l.k = r.k AND r.w > (SELECT AVG(v) FROM jl)",
    "SELECT l.id, r.rid FROM jl l JOIN jr r ON l.k = r.k AND EXISTS (SELECT 1 FROM nulls n WHERE n.k = l.k AND n.v < r.rid)",
]

ROWS = [
    "SELECT id FROM jl WHERE (k, id) IN (SELECT k, rid FROM jr) ORDER BY id",
    "SELECT id FROM jl WHERE (k, v) NOT IN (SELECT k, w FROM jr WHERE w IS NOT NULL) ORDER BY id",
    "SELECT id FROM jl WHERE NOT ((k, v * 10) IN (SELECT k, w FROM jr)) OR id = 2 ORDER BY id",
    "SELECT id FROM jl WHERE (k, id) NOT IN (SELECT k, rid FROM jr WHERE w > 1000) ORDER BY id",
    "SELECT id, (k, v * 10) IN (SELECT k, w FROM jr) AS f FROM jl ORDER BY id",
    ("SELECT id FROM jl l WHERE (k, id) IN (SELECT r.k, r.rid FROM jr r WHERE r.w > l.v) ORDER BY id",
     "SELECT id FROM jl l WHERE EXISTS (SELECT 1 FROM jr r WHERE r.w > l.v AND r.k = l.k AND r.rid = l.id) ORDER BY id"),
    ("SELECT id FROM jl l WHERE (k, v) NOT IN (SELECT r.k, r.w FROM jr r WHERE r.k = l.k) ORDER BY id",
     "SELECT id FROM jl l WHERE NOT EXISTS (SELECT 1 FROM jr r WHERE r.k = l.k AND (r.w = l.v) IS NOT FALSE) ORDER BY id"),
    "SELECT id, (k, v) NOT IN (SELECT k, w FROM jr WHERE k IS NOT NULL) AS f FROM jl ORDER BY id",
]

QUANTIFIED = [
    f"SELECT id, v {op} {quantifier} (SELECT w FROM jr{where}) AS f FROM jl ORDER BY id"
    for op in ("<", "<=", ">", ">=", "=", "<>")
    for quantifier in ("ANY", "ALL")
    for where in ("", " WHERE w IS NOT NULL", " WHERE w > 1000", " WHERE w = 15 OR w = 5", " WHERE w = 100")
] + [
    "SELECT id FROM jl l WHERE l.v > ALL (SELECT w FROM jr r WHERE r.k = l.k) ORDER BY id",
    "SELECT id FROM jl l WHERE NOT l.v <= ANY (SELECT w FROM jr r WHERE r.k = l.k AND w IS NOT NULL) ORDER BY id",
    "SELECT k FROM jl WHERE k >= ALL (SELECT k FROM jr WHERE k IS NOT NULL) OR k < ANY (SELECT k FROM jr)",
]

# What functions make of a text is known by the dictionary's entries.
OF_TEXTS = [
    "SELECT COUNT(DISTINCT length(tailnum)) AS a, COUNT(DISTINCT length(replace(tailnum, '1', ''))) AS b FROM flights",
    "SELECT carrier, COUNT(DISTINCT length(replace(tailnum, '1', ''))) AS c, SUM(length(tailnum)) AS s FROM flights GROUP BY carrier ORDER BY carrier",
    "SELECT month, COUNT(DISTINCT CASE WHEN tailnum > 'N5' THEN length(replace(tailnum, '0', '')) END) AS c, COUNT(CASE WHEN tailnum > 'N5' THEN 1 END) AS n FROM flights GROUP BY month ORDER BY month",
    "SELECT origin, STDDEV_POP(length(replace(tailnum, '2', ''))) AS d, VAR_SAMP(CASE WHEN dest < 'M' THEN 1.5 ELSE length(dest) END) AS v FROM flights GROUP BY origin ORDER BY origin",
    "SELECT origin, COUNT(DISTINCT length(replace(tailnum, '1', ''))) FILTER (WHERE month = 1) AS c, COUNT(DISTINCT length(tailnum) * 1.5) AS d FROM flights WHERE dest <> 'ORD' GROUP BY origin ORDER BY origin",
    "SELECT COUNT(DISTINCT length(s)) AS a, COUNT(length(s)) AS b, COUNT(DISTINCT CASE WHEN s > 'b' THEN length(s) * 3 END) AS c FROM types",
]

# Subqueries whose values are a list for the query around them.
IN_ONE_TABLE = [
    "SELECT COUNT(*) AS c, SUM(distance) AS d FROM flights WHERE tailnum IN (SELECT tailnum FROM planes WHERE engines > 2)",
    "SELECT carrier, COUNT(*) AS c FROM flights WHERE dest IN (SELECT faa FROM airports WHERE alt > 2000) GROUP BY carrier ORDER BY carrier",
    "SELECT COUNT(*) AS c FROM flights WHERE dest IN (SELECT dest FROM flights GROUP BY dest HAVING COUNT(*) > 8000) OR origin IN (SELECT faa FROM airports WHERE name LIKE 'Newark%')",
    "SELECT dest, COUNT(*) AS c FROM flights GROUP BY dest HAVING dest IN (SELECT faa FROM airports WHERE alt > 5000) ORDER BY dest",
    "SELECT COUNT(*) AS c FROM flights WHERE tailnum IN (SELECT tailnum FROM planes) AND distance > (SELECT AVG(distance) FROM flights WHERE month = 1)",
    "SELECT COUNT(*) AS c FROM flights WHERE tailnum IN (SELECT tailnum FROM planes WHERE year IN (SELECT MIN(year) FROM planes))",
    "SELECT COUNT(*) AS c FROM flights WHERE arr_delay IN (SELECT dep_delay FROM flights WHERE month = 2 AND day = 3)",
    "SELECT id FROM jl WHERE k IN (SELECT k FROM jr WHERE w > 100000) ORDER BY id",
    "SELECT id FROM jl WHERE v IN (SELECT v FROM nulls) OR id = 3 ORDER BY id",
    "SELECT id FROM jl WHERE id IN (SELECT CAST(rid AS BIGINT) FROM jr WHERE w IS NOT NULL) ORDER BY id",
    "SELECT id FROM jl WHERE id IN (SELECT rid * 0.5 FROM jr) ORDER BY id",
    "SELECT id FROM jl WHERE id + 1 IN (SELECT rid FROM jr ORDER BY rid DESC LIMIT 3) ORDER BY id",
    "SELECT id FROM jl WHERE id IN (SELECT MAX(rid) FROM jr) OR id < (SELECT MAX(rid) FROM jr) - 4 ORDER BY id",
    "SELECT COUNT(*) AS c FROM flights WHERE tailnum NOT IN (SELECT tailnum FROM planes WHERE engines > 1)",
    "SELECT id FROM jl WHERE k NOT IN (SELECT k FROM jr WHERE w > 100000) ORDER BY id",
    "SELECT id FROM jl WHERE k NOT IN (SELECT k FROM jr WHERE k IS NOT NULL) AND id NOT IN (SELECT rid FROM jr WHERE w > 150) ORDER BY id",
    "SELECT id FROM jl WHERE upper(k) NOT IN (SELECT k FROM jr WHERE w > 100000) ORDER BY id",
    "SELECT k, COUNT(*) AS c FROM jl GROUP BY k HAVING k NOT IN (SELECT k FROM jr WHERE w < 0) ORDER BY k NULLS LAST",
    "SELECT id FROM types WHERE s IN (SELECT s FROM types WHERE id < 5) ORDER BY id",
    "SELECT COUNT(*) AS c FROM flights f WHERE EXISTS (SELECT 1 FROM planes p WHERE p.tailnum = f.tailnum AND p.engines > 2)",
    "SELECT id FROM jl WHERE EXISTS (SELECT * FROM jr WHERE jr.k = jl.k) ORDER BY id",
    "SELECT id FROM jl WHERE NOT EXISTS (SELECT 1 FROM jr WHERE jl.k = jr.k AND w > 100) ORDER BY id",
    "SELECT id FROM jl WHERE NOT EXISTS (SELECT 1 FROM jr WHERE jr.rid = jl.id + 1) OR v IS NULL ORDER BY id",
    "SELECT id FROM jl WHERE EXISTS (SELECT k, COUNT(*) FROM jr WHERE jr.k = jl.k GROUP BY k HAVING COUNT(*) > 1) ORDER BY id",
    "SELECT id FROM jl WHERE EXISTS (SELECT 1 FROM jr WHERE jr.k = jl.k LIMIT 1) ORDER BY id",
    "SELECT SUM(CASE WHEN k IN (SELECT k FROM jr) THEN 1 ELSE 0 END) AS c, COUNT(*) FILTER (WHERE id IN (SELECT rid FROM jr)) AS f FROM jl",
]

# Comparisons of columns with each other; delays are NULL where a flight was cancelled.
ARITHMETIC = [
    "SELECT COUNT(*) FROM flights WHERE arr_delay > dep_delay + 30",
    "SELECT COUNT(*) FROM flights WHERE NOT (arr_delay > dep_delay + 30)",
    "SELECT COUNT(*) FROM flights WHERE arr_delay <> dep_delay",
    "SELECT COUNT(*) FROM flights WHERE arr_delay = dep_delay OR distance * 2 < 300 OR carrier = 'AS'",
    "SELECT origin, COUNT(*) AS c, SUM(ABS(arr_delay - dep_delay)) AS s FROM flights WHERE ABS(arr_delay - dep_delay) >= 60 GROUP BY origin ORDER BY origin",
    "SELECT COUNT(*) FROM flights WHERE 3 * month - 2 <= day AND day < month * month - month",
    "SELECT SUM(distance) FILTER (WHERE air_time * 8 > distance) AS a, SUM(CASE WHEN arr_delay < dep_delay THEN 1 ELSE 0 END) AS b FROM flights",
    "SELECT id FROM jl WHERE id - 2 > v OR id * id = 4 ORDER BY id",
    "SELECT COUNT(*), SUM(v) FROM nulls WHERE ABS(v) > v",
    "SELECT origin, COUNT(*) AS c FROM flights WHERE dest < origin GROUP BY origin ORDER BY origin",
    "SELECT COUNT(*) AS c, COUNT(*) FILTER (WHERE dest >= tailnum) AS a, COUNT(*) FILTER (WHERE NOT tailnum > dest) AS b FROM flights WHERE origin <> dest",
    "SELECT COUNT(*) FROM flights WHERE carrier = dest OR carrier <= origin",
]

OTHER = [
    ("SELECT id, k FROM jl ORDER BY k NULLS LAST FETCH FIRST 1 ROW WITH TIES",
     "SELECT id, k FROM jl QUALIFY RANK() OVER (ORDER BY k NULLS LAST) <= 1"),
    ("SELECT carrier, COUNT(*) / 10000 AS n FROM flights GROUP BY carrier ORDER BY 2 DESC FETCH FIRST 4 ROWS WITH TIES",
     "SELECT carrier, n FROM (SELECT carrier, COUNT(*) // 10000 AS n FROM flights GROUP BY carrier) QUALIFY RANK() OVER (ORDER BY n DESC) <= 4"),
    ("SELECT g, PERCENTILE_CONT(0.3) WITHIN GROUP (ORDER BY w) AS a, PERCENTILE_DISC(0.3) WITHIN GROUP (ORDER BY w DESC) AS b FROM groups GROUP BY g ORDER BY g LIMIT 20", None),
    ("SELECT g, PERCENTILE_CONT(0.3) WITHIN GROUP (ORDER BY w DESC) AS a, PERCENTILE_CONT(0.85) WITHIN GROUP (ORDER BY v DESC) AS b FROM groups GROUP BY g ORDER BY g LIMIT 20", None),
    "SELECT PERCENTILE_CONT(0.95) WITHIN GROUP (ORDER BY arr_delay DESC) AS a FROM flights",
    ("SELECT PERCENTILE_DISC(0.5) WITHIN GROUP (ORDER BY dep_delay) AS a FROM flights",
     "SELECT CAST(PERCENTILE_DISC(0.5) WITHIN GROUP (ORDER BY dep_delay) AS DOUBLE) AS a FROM flights"),
    "SELECT id, TRY_CAST(s AS DECIMAL(5,2)) AS d FROM types ORDER BY id",
    "SELECT id, TRY_CAST(l AS DECIMAL(10,2)) AS d FROM types ORDER BY id",
    "SELECT TRY_CAST('12.345' AS DECIMAL(5,2)) AS a, TRY_CAST('12345.6' AS DECIMAL(5,2)) AS b, TRY_CAST('x' AS DECIMAL(5,2)) AS c",
]


def add(file):
    for group in (GROUPING, VALUES, USING, CORRELATED, DERIVED, TOTALS, LISTS, NAMES, NULL_KEYS, IN_ON, ROWS, QUANTIFIED, OF_TEXTS, IN_ONE_TABLE, ARITHMETIC, OTHER):
        for entry in group:
            sql, oracle = entry if isinstance(entry, tuple) else (entry, None)
            file.add(sql, oracle, sort="rowsort" if "WITH TIES" in sql else None)
