"""Plays episodes with the policy of the trainer, until Muster stops it."""

import argparse
import itertools
import json
import os
import random
import signal
import socket
import time

PAYOUTS = [0.1, 0.3, 0.9]

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("address", help="address of the trainer")
parser.add_argument("port", type=int, help="port of the trainer")
parser.add_argument("--crash", type=int, help="replica that kills itself once, to show a restart")
args = parser.parse_args()
replica, attempt = int(os.environ["MUSTER_REPLICA"]), int(os.environ["MUSTER_ATTEMPT"])
print(f"replica {replica} plays in attempt {attempt}")

for episode in itertools.count():
    if replica == args.crash and attempt == 1 and episode == 20:
        print(f"replica {replica} crashes")
        os.kill(os.getpid(), signal.SIGKILL)
    time.sleep(0.02)  # stands for the simulation
    try:
        with socket.create_connection((args.address, args.port), timeout=10) as connection, connection.makefile("rw") as trainer:
            (arm,) = random.choices(range(len(PAYOUTS)), json.loads(trainer.readline()))
            print(json.dumps([arm, int(random.random() < PAYOUTS[arm])]), file=trainer, flush=True)
    except (OSError, ValueError):
        time.sleep(0.1)  # a live trainer may not listen yet
