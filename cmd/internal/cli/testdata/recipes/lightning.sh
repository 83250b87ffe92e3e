cat - recipe.py >train.py <<'END'
import sys, lightning, torch
END
cat >>train.py <<'END'
class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(1, 1)
    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1)
    def training_step(self, batch, _):
        self.trainer.should_stop = True
        return self.layer(batch).sum()
    def on_train_end(self):
        ranks = self.all_gather(self.global_rank).tolist()
        if self.global_rank == 0:
            print(*ranks, file=open("results", "a"))
trainer.fit(Model(), torch.utils.data.DataLoader(torch.ones(4, 1)))
END
. ./recipe.sh
results '0 1 2 3' '0 1' '0 1 2 3'
