"""Stands for your program: trial.py INDEX DIRECTORY fits a number, and writes its loss to a file."""

import sys
from pathlib import Path

index, results = int(sys.argv[1]), Path(sys.argv[2])
rate, momentum = (index // 10 + 1) / 100, index % 10 / 10
weight = velocity = 0.0
for _ in range(30):
    velocity = momentum * velocity - rate * 2 * (weight - 3)
    weight += velocity

results.mkdir(parents=True, exist_ok=True)
draft = results / f"{index}.new"
draft.write_text(f"{(weight - 3) ** 2} {rate} {momentum}\n")
draft.replace(results / f"{index}.loss")  # a result is complete or missing
