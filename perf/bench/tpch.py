"""TPC-H as a workload: data from tpchgen-cli, and perf/queries/tpch.sql with seeded substitution parameters.

    suite = tpch.workload(0.01, folder)
    cluster = Deployment(gamay, controller_url, broker_url)
    workload.load(cluster, suite.tables)
    assert not list(workload.mismatches(cluster, suite.tables, suite.queries))
"""

import random
import re
import shutil
import subprocess
import sysconfig
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq

from .workload import Query, Table, Workload, distinct_statements

# Every engine stores a table in the order of its primary key, as it is generated.
PRIMARY_KEYS = {
    "lineitem": ("l_orderkey", "l_linenumber"),
    "orders": ("o_orderkey",),
    "partsupp": ("ps_partkey", "ps_suppkey"),
    "part": ("p_partkey",),
    "customer": ("c_custkey",),
    "supplier": ("s_suppkey",),
    "nation": ("n_nationkey",),
    "region": ("r_regionkey",),
}

# The domains of clauses 4.2.2.13 and 4.2.3 of the specification.
NATIONS = {
    "AFRICA": ("ALGERIA", "ETHIOPIA", "KENYA", "MOROCCO", "MOZAMBIQUE"),
    "AMERICA": ("ARGENTINA", "BRAZIL", "CANADA", "PERU", "UNITED STATES"),
    "ASIA": ("INDIA", "INDONESIA", "JAPAN", "CHINA", "VIETNAM"),
    "EUROPE": ("FRANCE", "GERMANY", "ROMANIA", "RUSSIA", "UNITED KINGDOM"),
    "MIDDLE EAST": ("EGYPT", "IRAN", "IRAQ", "JORDAN", "SAUDI ARABIA"),
}
TYPE_SYLLABLES = (
    ("STANDARD", "SMALL", "MEDIUM", "LARGE", "ECONOMY", "PROMO"),
    ("ANODIZED", "BURNISHED", "PLATED", "POLISHED", "BRUSHED"),
    ("TIN", "NICKEL", "BRASS", "STEEL", "COPPER"),
)
CONTAINER_SYLLABLES = (
    ("SM", "LG", "MED", "JUMBO", "WRAP"),
    ("CASE", "BOX", "BAG", "JAR", "PKG", "PACK", "CAN", "DRUM"),
)
SEGMENTS = ("AUTOMOBILE", "BUILDING", "FURNITURE", "MACHINERY", "HOUSEHOLD")
MODES = ("REG AIR", "AIR", "RAIL", "SHIP", "TRUCK", "MAIL", "FOB")
COLORS = """almond antique aquamarine azure beige bisque black blanched blue blush brown burlywood burnished chartreuse
    chiffon chocolate coral cornflower cornsilk cream cyan dark deep dim dodger drab firebrick floral forest frosted
    gainsboro ghost goldenrod green grey honeydew hot indian ivory khaki lace lavender lawn lemon light lime linen
    magenta maroon medium metallic midnight mint misty moccasin navajo navy olive orange orchid pale papaya peach peru
    pink plum powder puff purple red rose rosy royal saddle salmon sandy seashell sienna sky slate smoke snow spring
    steel tan thistle tomato turquoise violet wheat white yellow""".split()

Parameters = dict[str, dict[str, Any]]

# The specification's values for query validation.
VALIDATION: Parameters = {
    "q1": {"delta": 90},
    "q2": {"size": 15, "type": "BRASS", "region": "EUROPE"},
    "q3": {"segment": "BUILDING", "date": "1995-03-15"},
    "q4": {"date": "1993-07-01"},
    "q5": {"region": "ASIA", "date": "1994-01-01"},
    "q6": {"date": "1994-01-01", "discount_low": 0.05, "discount_high": 0.07, "quantity": 24},
    "q7": {"nation1": "FRANCE", "nation2": "GERMANY"},
    "q8": {"nation": "BRAZIL", "region": "AMERICA", "type": "ECONOMY ANODIZED STEEL"},
    "q9": {"color": "green"},
    "q10": {"date": "1993-10-01"},
    "q11": {"nation": "GERMANY"},
    "q12": {"shipmode1": "MAIL", "shipmode2": "SHIP", "date": "1994-01-01"},
    "q13": {"word1": "special", "word2": "requests"},
    "q14": {"date": "1995-09-01"},
    "q15": {"date": "1996-01-01"},
    "q16": {"brand": "Brand#45", "type": "MEDIUM POLISHED", "sizes": "49, 14, 23, 45, 19, 3, 36, 9"},
    "q17": {"brand": "Brand#23", "container": "MED BOX"},
    "q18": {"quantity": 300},
    "q19": {
        **{"brand1": "Brand#12", "brand2": "Brand#23", "brand3": "Brand#34"},
        **{"quantity1": 1, "quantity2": 10, "quantity3": 20},
    },
    "q20": {"color": "forest", "date": "1994-01-01", "nation": "CANADA"},
    "q21": {"nation": "SAUDI ARABIA"},
    "q22": {"codes": "'13', '31', '23', '29', '30', '18', '17'"},
}


def draw_parameters(rng: random.Random) -> Parameters:
    """Draws from the ranges that the specification gives with each query."""

    def month(first: int, last: int) -> str:
        """The first day of a month, counted from January 1993."""
        years, months = divmod(rng.randint(first, last), 12)
        return f"{1993 + years}-{months + 1:02}-01"

    def words(syllables: tuple[tuple[str, ...], ...]) -> str:
        return " ".join(map(rng.choice, syllables))

    def brand() -> str:
        return f"Brand#{rng.randint(1, 5)}{rng.randint(1, 5)}"

    year, region, discount = f"{rng.randint(1993, 1997)}-01-01", rng.choice(list(NATIONS)), rng.randint(2, 9)
    nation, other_nation = rng.sample([name for names in NATIONS.values() for name in names], 2)
    mode, other_mode = rng.sample(MODES, 2)
    return {
        "q1": {"delta": rng.randint(60, 120)},
        "q2": {"size": rng.randint(1, 50), "type": words(TYPE_SYLLABLES[2:]), "region": region},
        "q3": {"segment": rng.choice(SEGMENTS), "date": f"1995-03-{rng.randint(1, 31):02}"},
        "q4": {"date": month(0, 57)},
        "q5": {"region": region, "date": year},
        "q6": {
            **{"discount_low": (discount - 1) / 100, "discount_high": (discount + 1) / 100},
            **{"date": year, "quantity": rng.randint(24, 25)},
        },
        "q7": {"nation1": nation, "nation2": other_nation},
        "q8": {"nation": rng.choice(NATIONS[region]), "region": region, "type": words(TYPE_SYLLABLES)},
        "q9": {"color": rng.choice(COLORS)},
        "q10": {"date": month(1, 24)},
        "q11": {"nation": nation},
        "q12": {"shipmode1": mode, "shipmode2": other_mode, "date": year},
        "q13": {
            "word1": rng.choice(("special", "pending", "unusual", "express")),
            "word2": rng.choice(("packages", "requests", "accounts", "deposits")),
        },
        "q14": {"date": month(0, 59)},
        "q15": {"date": month(0, 57)},
        "q16": {"brand": brand(), "type": words(TYPE_SYLLABLES[:2]), "sizes": str(rng.sample(range(1, 51), 8))[1:-1]},
        "q17": {"brand": brand(), "container": words(CONTAINER_SYLLABLES)},
        "q18": {"quantity": rng.randint(312, 315)},
        "q19": {
            **{"brand1": brand(), "brand2": brand(), "brand3": brand()},
            **{"quantity1": rng.randint(1, 10), "quantity2": rng.randint(10, 20), "quantity3": rng.randint(20, 30)},
        },
        "q20": {"color": rng.choice(COLORS), "date": year, "nation": nation},
        "q21": {"nation": nation},
        "q22": {"codes": ", ".join(f"'{code}'" for code in rng.sample(range(10, 35), 7))},
    }


def queries(scale: float, seed: int = 0, statements: int = 1) -> tuple[Query, ...]:
    """With seed 0, each query's first statement has the validation parameters."""
    text = (Path(__file__).parent.parent / "queries/tpch.sql").read_text()

    def query(name: str, template: str) -> Query:
        rng, fixed = random.Random(f"{seed} {name}"), [VALIDATION] if seed == 0 else []

        def draw() -> str:
            parameters = fixed.pop() if fixed else draw_parameters(rng)
            return " ".join(template.split()).format(**parameters[name], fraction=f"{0.0001 / scale:.10f}".rstrip("0"))

        return Query(name, distinct_statements(draw, statements), joins=name not in ("q1", "q6"))

    return tuple(query(*found) for found in re.findall(r"/\* (\w+) \*/(.*?);", text, re.S))


def generate(scale: float, folder: Path, double: bool) -> None:
    program = shutil.which("tpchgen-cli", path=sysconfig.get_path("scripts")) or shutil.which("tpchgen-cli")
    if not program:
        raise FileNotFoundError("tpchgen-cli is not installed; run pip install -r perf/requirements.txt")
    subprocess.run([program, "parquet", "--quiet", f"--scale-factor={scale}", f"--output-dir={folder}"], check=True)
    for file in list(folder.iterdir()) if double else ():
        decimals = [field.name for field in pq.read_schema(file) if pa.types.is_decimal(field.type)]
        if decimals:
            casts = ", ".join(f"{name}::DOUBLE AS {name}" for name in decimals)
            converted = file.with_suffix(".double")
            duckdb.read_parquet(str(file)).select(f"* REPLACE ({casts})").write_parquet(str(converted))
            converted.replace(file)


def repeated_rows(file: Path, count: int) -> pa.Table:
    """Up to `count` of the file's first rows, so that they join with the other tables."""
    return pa.Table.from_batches([next(pq.ParquetFile(file).iter_batches(count))])


def workload(scale: float, cache: Path, *, double: bool = False, seed: int = 0, statements: int = 1) -> Workload:
    """Generates the data unless the cache has it. With `double`, the DECIMAL(15, 2) columns are DOUBLE."""
    folder = cache / f"tpch-{scale:g}{'-double' if double else ''}"
    if not folder.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as scratch:
            generate(scale, Path(scratch, "data"), double)
            Path(scratch, "data").rename(folder)
    tables = tuple(Table(name, folder / f"{name}.parquet", key) for name, key in PRIMARY_KEYS.items())
    return Workload(folder.name, tables, queries(scale, seed, statements), partial(repeated_rows, tables[0].file))
