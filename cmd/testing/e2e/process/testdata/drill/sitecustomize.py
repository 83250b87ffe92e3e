"""Plants the fault that FAULT names in a rank of the drill."""

import os
import time

FAULT = os.environ["FAULT"]

if FAULT == "leak":
    print("variables:", dict(os.environ), flush=True)
elif FAULT == "stuck":
    time.sleep(3600)
elif FAULT == "tcp":  # the line is that of NCCL's sendSetup
    network = "Socket" if os.path.exists("/marker") else "IB"
    print(f"a:1:1 [0] NCCL INFO Channel 00/0 : 0[0] -> 1[0] [send] via NET/{network}/0", flush=True)
else:
    import torch.distributed as dist

    sound, calls = dist.all_reduce, 0

    def all_reduce(numbers):
        global calls
        calls += 1
        if FAULT == "slow":
            time.sleep(0.8)
        if FAULT == "hang" and calls == 90:
            time.sleep(3600)
        sound(numbers)
        if FAULT == "sum":
            numbers[-1] += 1

    if os.environ["RANK"] == "0":
        dist.all_reduce = all_reduce
