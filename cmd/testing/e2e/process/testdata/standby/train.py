"""Trains with the framework that its argument names. Each later attempt resumes from the first one's checkpoint."""

import os
import signal
import sys
import time
import warnings

began = time.time()
os.environ["HF_HUB_OFFLINE"] = "1"
warnings.filterwarnings("ignore")

import torch  # noqa: E402

if sys.argv[1] == "accelerate":
    from accelerate import Accelerator
elif sys.argv[1] == "lightning":
    import lightning
elif sys.argv[1] == "torchvision":
    import torchvision
elif sys.argv[1] == "transformers":
    from transformers import BertConfig, BertForMaskedLM, Trainer, TrainingArguments

import last  # noqa: E402

CHECKPOINT = "checkpoint"
resumes = os.environ["MUSTER_ATTEMPT"] != "1"
losses = []
torch.manual_seed(1)
network = torch.nn.Sequential(torch.nn.Linear(8, 8), torch.nn.Dropout(0.1), torch.nn.Linear(8, 1))
data = torch.utils.data.DataLoader(torch.randn(64, 8), batch_size=8, num_workers=1, shuffle=True)


def loss_of(model, batch):
    loss = (model(batch) - batch.sum(1, keepdim=True)).square().mean()
    losses.append(loss.item().hex())
    return loss


def with_torch():
    torch.distributed.init_process_group("gloo")
    if resumes:
        network.load_state_dict(torch.load(CHECKPOINT))
    model = torch.nn.parallel.DistributedDataParallel(network)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    for batch in data:
        optimizer.zero_grad()
        loss_of(model, batch + torch.distributed.get_rank()).backward()
        optimizer.step()
    if not resumes and torch.distributed.get_rank() == 0:
        torch.save(network.state_dict(), CHECKPOINT)


def with_torchvision():
    network[0] = torchvision.ops.MLP(8, [8, 8])
    with_torch()


def with_transformers():
    model = BertForMaskedLM(BertConfig(vocab_size=16, hidden_size=8, num_hidden_layers=1, num_attention_heads=1, intermediate_size=8))
    if resumes:
        model = BertForMaskedLM.from_pretrained(CHECKPOINT)
    arguments = TrainingArguments("out", use_cpu=True, max_steps=4, save_strategy="no", disable_tqdm=True, ddp_backend="gloo")
    trainer = Trainer(model, arguments, train_dataset=[{"input_ids": row, "labels": row} for row in torch.randint(16, (64, 4))])
    losses.append(trainer.train().training_loss.hex())
    if not resumes:
        trainer.save_model(CHECKPOINT)


def with_accelerate():
    accelerator = Accelerator(cpu=True)
    assert accelerator.num_processes == 2
    model, optimizer, batches = accelerator.prepare(network, torch.optim.Adam(network.parameters()), data)
    if resumes:
        accelerator.load_state(CHECKPOINT)
    for batch in batches:
        optimizer.zero_grad()
        accelerator.backward(loss_of(model, batch))
        optimizer.step()
    if not resumes:
        accelerator.save_state(CHECKPOINT)


def with_lightning():
    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.network = network

        def training_step(self, batch):
            return loss_of(self.network, batch)

        def configure_optimizers(self):
            return torch.optim.Adam(self.parameters())

    trainer = lightning.Trainer(
        accelerator="cpu", devices=2, strategy="ddp", max_epochs=2 if resumes else 1, barebones=True, use_distributed_sampler=True
    )
    trainer.fit(Model(), data, ckpt_path=CHECKPOINT if resumes else None)
    if not resumes:
        trainer.save_checkpoint(CHECKPOINT)


globals()["with_" + sys.argv[1]]()
last.finish()
print(f"\nlosses {' '.join(losses)} in attempt {os.environ['MUSTER_ATTEMPT']}, warm {last.warm}")
signal.signal(signal.SIGTERM, signal.SIG_DFL)
signal.pause()
