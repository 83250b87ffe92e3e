"""Stands for your program: trial.py RATE MOMENTUM FILE fits a number, and writes its loss to FILE."""

import os
import sys

rate, momentum, result = float(sys.argv[1]), float(sys.argv[2]), sys.argv[3]
weight = velocity = 0.0
for _ in range(30):
    velocity = momentum * velocity - rate * 2 * (weight - 3)
    weight += velocity

with open(result + ".new", "w") as file:
    print((weight - 3) ** 2, file=file)
os.replace(result + ".new", result)  # a result is complete or missing
