"""A training that knows nothing of Muster: train.py KIND [FAULT:RANK:STEP ...].

A fault lasts until a file with its name exists.
"""

import collections
import ctypes
import functools
import os
import signal
import socket
import struct
import subprocess
import sys
import threading
import time

import torch
import torch.distributed as dist

SO_ATTACH_FILTER, SO_DETACH_FILTER = 26, 27


def sleep():
    while not os.path.exists("sleep"):
        time.sleep(0.1)


def spin():
    exists = functools.partial(ctypes.PyDLL(None).access, b"spin", 0)
    collections.deque(iter(exists, 0), 0)  # a loop in C, which keeps the interpreter's lock


def stop():
    subprocess.Popen(f"until [ -e stop ]; do sleep 0.1; done; kill -CONT {os.getpid()}", shell=True)
    os.kill(os.getpid(), signal.SIGSTOP)


def cut():
    """Let the kernel drop all packets for the TCP sockets of this process."""
    drop = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    links = []
    for fd in os.listdir("/proc/self/fd"):
        if "socket:" in os.path.realpath(f"/proc/self/fd/{fd}"):
            link = socket.socket(fileno=os.dup(int(fd)))
            if link.family != socket.AF_UNIX:
                link.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(drop)))
                links.append(link)

    def mend():
        while not os.path.exists("cut"):
            time.sleep(0.1)
        for link in links:
            link.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)

    threading.Thread(target=mend).start()


def other():
    dist.broadcast(torch.zeros(7), src=(rank + 1) % size)


def pass_on():
    """Use only send and recv, as a pipeline does."""
    for transfer in (dist.send, dist.recv) if rank % 2 else (dist.recv, dist.send):
        transfer(torch.ones(4), rank ^ 1)


kind, faults = sys.argv[1], [fault.split(":") for fault in sys.argv[2:]]
if kind == "again":  # an earlier group had the same name, and has come further
    position = {"rank": int(os.environ["RANK"]), "world_size": int(os.environ["WORLD_SIZE"])}
    dist.init_process_group("gloo", f"file://{os.getcwd()}/store", **position)
    for _ in range(30):
        dist.barrier()
    dist.destroy_process_group()
dist.init_process_group(None if kind == "pipeline" else "gloo")
rank, size = dist.get_rank(), dist.get_world_size()
torch.manual_seed(rank)
if kind != "again":
    dist.barrier()
if kind == "loads":  # these complete out of order
    for work in [dist.all_reduce(torch.ones(length), async_op=True) for length in (10**7, 1)]:
        work.wait()
    time.sleep(15)
if kind == "groups":
    pair = [dist.new_group([first, first + 1]) for first in range(0, size, 2)][rank // 2]
if kind == "ddp":
    layers = torch.nn.Sequential(torch.nn.Linear(8, 200), torch.nn.Linear(200, 300), torch.nn.Linear(300, 40))
    model = torch.nn.parallel.DistributedDataParallel(layers, bucket_cap_mb=0.01)
print("trains", flush=True)
is_slow = os.environ.get("SLOW") == str(rank)
for step in range(int(os.environ.get("STEPS", "1000000"))):
    time.sleep(0.13 if is_slow else 0.1)
    for name, of_rank, at_step in faults:
        if (int(of_rank), int(at_step)) == (rank, step):
            globals()[name]()
    if kind == "groups":
        dist.all_reduce(torch.ones(2), group=pair)
    if kind == "ddp":
        model(torch.rand(2, 8)).sum().backward()
    elif kind == "pipeline":
        pass_on()
    else:
        dist.all_reduce(torch.ones(4))
    if "CHORES" in os.environ and rank == 0:  # it logs, evaluates and saves
        time.sleep(0.1 * (step % 5 == 0) + 2 * (step % 40 == 0))
        if step % 100 == 0:
            torch.save(model.state_dict(), "checkpoint")
if kind == "ddp" and rank == 0:
    print("result", sum(p.grad.sum().item() for p in model.parameters()))
dist.barrier()
dist.destroy_process_group()
