"""driver.py SCHEDULER adds up squares on the workers of a Dask cluster."""

import sys

from distributed import Client  # type: ignore[import-not-found, unused-ignore]

with Client(sys.argv[1], timeout=120) as client:
    client.wait_for_workers(2)
    squares = client.map(lambda n: n * n, range(1000))
    print(f"the sum is {client.submit(sum, squares).result()}, from {len(client.nthreads())} workers")
