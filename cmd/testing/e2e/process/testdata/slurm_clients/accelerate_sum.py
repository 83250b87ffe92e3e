"""Adds up the ranks with Accelerate."""

import socket

import torch
from accelerate import Accelerator

accelerator = Accelerator(cpu=True)
total = accelerator.reduce(torch.tensor(accelerator.process_index + 1)).item()
print(f"rank {accelerator.process_index} of {accelerator.num_processes} on {socket.gethostname()}: sum {total}")
accelerator.end_training()
