"""Has Pinot's own libraries build segments. Writes NAME.tar.gz, and the rows that went in as NAME.json.gz."""

import argparse
import gzip
import json
import shutil
import struct
import tempfile
from pathlib import Path
from random import Random

from system.fleet.pinot_fixture import FETCH, OPENS
from system.streams.kafka_fixture import JAVA, install, run

from pinot_segments import cases

RELEASES = ["0.11.0", "1.5.1"]
# Maven would otherwise pick a commons-lang3 that is too old for Pinot 1.5.
POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>test</groupId><artifactId>pinot-segments</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-segment-local</artifactId>
<version>{}</version></dependency>
<dependency><groupId>org.apache.commons</groupId><artifactId>commons-lang3</artifactId>
<version>3.18.0</version></dependency>
</dependencies></project>"""


def field_config(case, column, is_new):
    config = {"name": column.name, "encodingType": "RAW" if column.version else "DICTIONARY"}
    codec = {"compressionCodec": column.encoding}
    if column.text is not None:
        return config | {"indexTypes": ["TEXT"], "properties": column.text} | (codec if column.version else {})
    if column.encoding == "disabled":
        return config | {"indexes": {"forward": {"disabled": True}}}
    if not column.encoding.isupper():
        return config
    if not is_new or column.encoding.startswith("CLP"):
        return config | codec | {"properties": {"rawIndexWriterVersion": str(column.version)}}
    chunks = {"rawIndexWriterVersion": column.version, "targetDocsPerChunk": case.chunk_rows}
    return config | {"indexes": {"forward": codec | chunks}}


def table(case, is_new):
    return {
        "tableName": "t",
        "tableType": "OFFLINE",
        "segmentsConfig": {"replication": "1"},
        "tenants": {},
        "metadata": {},
        "fieldConfigList": [field_config(case, column, is_new) for column in case.columns],
        "tableIndexConfig": {
            "nullHandlingEnabled": True,
            "segmentFormatVersion": case.format,
            "varLengthDictionaryColumns": [column.name for column in case.columns if column.encoding == "variable"],
        },
    }


def contents(case):
    return {"rows": len(case.columns[0].values), "columns": [vars(column) for column in case.columns]}


def read_index(directory, column, kind, pattern):
    if directory.name != "v3":
        (path,) = directory.glob(f"{column.name}.{pattern}")
        return path.read_bytes()
    offsets = dict(line.split(" = ") for line in (directory / "index_map").read_text("utf-8").splitlines())
    start, size = (int(offsets[f"{column.name}.{kind}.{key}"]) for key in ("startOffset", "size"))
    return (directory / "columns.psf").read_bytes()[start + 8 : start + size]


def check_encoding(directory, column):
    """Pinot ignores settings that it does not know, which would leave an encoding untested."""
    index, place = read_index(directory, column, "forward_index", "*.fwd"), (directory, column.name)
    if column.version:
        header = struct.unpack_from(">6i", index)
        by_size = column.version >= 4 and (column.multi_value or column.type not in cases.FIXED_WIDTH)
        assert header[0] == column.version, (place, header)
        assert header[2 if by_size else 5] in (cases.CODECS | cases.NEW_CODECS)[column.encoding], (place, header)
    elif column.encoding == "sorted":
        assert f"{column.name}.isSorted = true".encode() in (directory / "metadata.properties").read_bytes(), place
    elif column.encoding == "MV_ENTRY_DICT":
        assert index.startswith(b"\xff\xab\xcd\xef"), place
    elif column.encoding == "variable":
        assert read_index(directory, column, "dictionary", "dict").startswith(b".vl;"), place


def build(release, seed, out):
    libraries = install(f"pinot-segments-{release}", FETCH, pom=POM.format(release)) / "lib"
    is_new = release != "0.11.0"
    chosen = list(cases.fixed_cases(Random(1), is_new))
    if seed is not None:
        chosen += cases.random_cases(Random(seed), is_new)
    named = {f"{release}-{case.name}": case for case in chosen}
    with tempfile.TemporaryDirectory() as folder:
        for name, case in named.items():
            documents = {"schema": cases.schema(case), "table": table(case, is_new)}
            Path(folder, f"{name}.json").write_text(json.dumps(documents | contents(case)))
        source = Path(__file__).resolve().with_name("Build.java")
        run(["env", "LC_ALL=C.UTF-8", *JAVA, *OPENS, "-cp", f"{libraries}/*", source, *named], folder)
        for name, case in named.items():
            for column in case.columns:
                if column.values and not column.refused and column.text is None:
                    check_encoding(Path(folder, name, "v3" if case.format == "v3" else ""), column)
            shutil.copy(Path(folder, f"{name}.tar.gz"), out)
            (out / f"{name}.json.gz").write_bytes(gzip.compress(json.dumps(contents(case)).encode(), 6, mtime=0))
    print(f"Pinot {release} built {len(named)} segments, seed {seed}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path)
    parser.add_argument("--seed", type=int, help="add random schemas to the fixed ones")
    parser.add_argument("--release", choices=RELEASES, action="append")
    args = parser.parse_args()
    args.out.mkdir(parents=True, exist_ok=True)
    for release in args.release or RELEASES:
        build(release, args.seed, args.out)


if __name__ == "__main__":
    main()
