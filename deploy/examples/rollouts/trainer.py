"""Learns which arm of a bandit pays best, from the episodes of rollout workers.

For each episode, a worker connects, reads the policy, and sends the arm that it chose and its reward.
"""

import json
import math
import os
import socket

EPISODES, RATE = 600, 0.1

address = os.environ["MASTER_ADDR"]
family = socket.AF_INET6 if ":" in address else socket.AF_INET
preferences, baseline, episode = [0.0, 0.0, 0.0], 0.0, 0
with socket.create_server((address, int(os.environ["MASTER_PORT"])), family=family) as server:
    while episode < EPISODES:
        weights = [math.exp(preference) for preference in preferences]
        policy = [weight / sum(weights) for weight in weights]
        connection, _ = server.accept()
        connection.settimeout(10)
        try:
            with connection, connection.makefile("rw") as worker:
                print(json.dumps(policy), file=worker, flush=True)
                chosen, reward = json.loads(worker.readline())
        except (OSError, ValueError):
            continue  # a lost worker costs one episode
        episode += 1
        for arm, probability in enumerate(policy):
            preferences[arm] += RATE * (reward - baseline) * ((arm == chosen) - probability)
        baseline += (reward - baseline) / episode
        if episode % 100 == 0:
            print(f"episode {episode}: mean reward {baseline:.2f}")
print(f"the best arm is {preferences.index(max(preferences))}")
