"""best.py DIRECTORY prints the trial with the least loss."""

import sys
from pathlib import Path

TRIALS = 100

results = [[float(word) for word in path.read_text().split()] for path in Path(sys.argv[1]).glob("*.loss")]
print(f"{len(results)} of {TRIALS} trials completed")
if results:
    loss, rate, momentum = min(results)
    print(f"best: rate {rate}, momentum {momentum}, loss {loss:.1e}")
sys.exit(len(results) < TRIALS)
