"""Runs a hundred trials on the pool, and prints the best one.

Each trial is a world of one rank, which waits until a host has room. A second run with the same
directory only runs the trials that have no result. All hosts must share that directory and this one.
"""

import argparse
import itertools
import sys
from pathlib import Path

import muster

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("results", type=Path, help="directory for the results")
parser.add_argument("--name", default="sweep", help="prefix and label of the worlds")
args = parser.parse_args()
results = args.results.resolve()
results.mkdir(parents=True, exist_ok=True)
program = str(Path(__file__).resolve().with_name("trial.py"))

grid = itertools.product([n / 100 for n in range(1, 11)], [n / 10 for n in range(10)])
trials = {f"{args.name}-{number}": values for number, values in enumerate(grid)}
missing = [world for world in trials if not (results / world).exists()]

with muster.Client() as cluster:
    for world in missing:
        command = [sys.executable, program, *map(str, trials[world]), str(results / world)]
        cluster.create_world(world, command, labels={"sweep": args.name}, restart="all", replace=True)
    print(f"queued {len(missing)} trials", flush=True)
    for world in missing:
        try:
            cluster.wait(world)
        except muster.WorldEnded as error:
            print(error, file=sys.stderr)

losses = {world: float((results / world).read_text()) for world in trials if (results / world).exists()}
print(f"{len(losses)} of {len(trials)} trials completed")
if losses:
    best = min(losses, key=lambda world: losses[world])
    print("best: rate {}, momentum {}, loss {:.1e}".format(*trials[best], losses[best]))
sys.exit(len(losses) < len(trials))
