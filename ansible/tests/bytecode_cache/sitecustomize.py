"""Ansible sends each module as a zip file of sources, and compiling those takes most of a test's time.

This keeps the bytecode beside this file, by the digest of its source.
"""

import contextlib
import hashlib
import marshal
import os
import sys
import zipimport

compile_source = zipimport._compile_source


def compile_cached(name, source):
    path = f"{os.path.dirname(__file__)}/{hashlib.sha256(source).hexdigest()}.{sys.implementation.cache_tag}"
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return marshal.loads(file.read())
    code = compile_source(name, source)
    with contextlib.suppress(OSError):
        with open(f"{path}.{os.getpid()}", "wb") as file:
            marshal.dump(code, file)
        os.replace(file.name, path)
    return code


zipimport._compile_source = compile_cached
