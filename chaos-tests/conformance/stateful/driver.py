"""Runs, in parallel, applications that keep state in compacted topics: driver.py BOOTSTRAP SOURCE_KAFKA JAVA_CLASS_PATH REST_PORT [TEST]."""
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import connect
import mirror_maker
import word_count
from harness import Test

bootstrap, source_kafka, class_path, rest_port, *only = sys.argv[1:]
TESTS = {
    "connect": partial(connect.run, rest_port=rest_port),
    "word_count": word_count.run,
    "mirror_maker": partial(mirror_maker.run, source_bootstrap=source_kafka),
}


def run(name):
    test = Test(name, bootstrap, class_path)
    try:
        TESTS[name](test)
        return f"PASS {name}"
    except Exception as error:  # The other tests continue.
        traceback.print_exc()
        return f"FAIL {name}\n# {error}"
    finally:
        test.kill()


with ThreadPoolExecutor(len(TESTS)) as pool:
    for result in pool.map(run, [name for name in TESTS if not only or name in only]):
        print(result, flush=True)
