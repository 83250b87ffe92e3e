"""Trains for four epochs on two nodes. The first attempt waits in the third, so that a signal finds both ranks there."""

import os
import time

import lightning
import torch

RESTARTS = int(os.environ.get("SLURM_RESTART_COUNT", 0))


class Model(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(1, 1)

    def training_step(self, batch: torch.Tensor) -> torch.Tensor:
        return self.layer(batch).sum()

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.SGD(self.parameters(), lr=0.1)

    def on_train_epoch_start(self) -> None:
        print(f"restart {RESTARTS}: rank {self.global_rank} of {self.trainer.world_size} begins epoch {self.current_epoch}", flush=True)
        while RESTARTS == 0 and self.current_epoch == 2 and not self.trainer.received_sigterm:
            time.sleep(0.05)


trainer = lightning.Trainer(accelerator="cpu", devices=1, num_nodes=2, strategy="ddp", max_epochs=4, enable_progress_bar=False)
trainer.fit(Model(), torch.utils.data.DataLoader(torch.ones(2, 1)))
