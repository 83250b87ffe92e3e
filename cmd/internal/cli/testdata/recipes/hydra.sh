# The package is not installed. TestSubmitit and TestPythonPage show the installed one.
export PYTHONPATH=$PWD/deploy/python PYTHONDONTWRITEBYTECODE=1
cat >train.py <<'END'
import dataclasses, os, signal, sys, hydra, muster
from hydra.core.config_store import ConfigStore
from hydra.core.hydra_config import HydraConfig

@dataclasses.dataclass
class Config:
    lr: float = 1
    attempts: int = 1
ConfigStore.instance().store(name="config", node=Config)

@hydra.main(version_base=None, config_name="config")
def main(config):
    if muster.attempt() < config.attempts:
        signal.raise_signal(signal.SIGUSR2)
    gpus = len(os.environ["CUDA_VISIBLE_DEVICES"].split(","))
    line = f"run {HydraConfig.get().job.get('num', 0)}: {1 / config.lr:g}, rank {muster.rank()}, attempt {muster.attempt()}, {gpus} GPUs"
    print(line, file=open("results", "a"))
main()
END
. ./recipe.sh
results 'run 0: 10, rank 0, attempt 1, 1 GPUs' 'run 1: 100, rank 0, attempt 1, 1 GPUs' 'run 2: 1000, rank 0, attempt 1, 1 GPUs'
ls multirun/*/*/2/.hydra/config.yaml

sweep() { : >results && python3 train.py --multirun hydra/launcher=muster hydra.launcher.gpus_per_node=2 "$@"; }

echo '== A run on two hosts starts again after the checkpoint signal.'
sweep hydra.launcher.nodes=2 attempts=3
grep -x 'run 0: 1, rank 0, attempt 3, 2 GPUs' results
grep -x 'run 0: 1, rank 1, attempt 3, 2 GPUs' results

echo '== A failed run fails the sweep and its own task, but not the later runs.'
sweep hydra.launcher.name=partly hydra.launcher.array_parallelism=1 lr=0,2 2>errors && false
grep -F "Error executing job with overrides: ['lr=0']" errors
grep ZeroDivisionError errors
results 'run 1: 0.5, rank 0, attempt 1, 2 GPUs'
muster jobs | grep '^[0-9 ]*partly-.* 1 failed'

echo '== A sweep runs with the Python of an image, and its results outlast the container.'
mkdir -p image/usr/bin
ln -s "$CONDA/bin/python3" image/usr/bin/python3
software=$(printf "'%s:ro'," "$CONDA" /lib* "$(realpath deploy)")
sweep hydra.launcher.name=boxed hydra.launcher.image=./image "hydra.launcher.mounts=[${software%,}]" hydra.sweep.dir=boxed
results 'run 0: 1, rank 0, attempt 1, 2 GPUs'
ls boxed/0/.hydra/config.yaml
muster world get "$(muster jobs | grep -om1 'boxed-[0-9]*')" | grep "^Image: *$PWD/image"

echo '== Only a launch needs submitit.'
cat >without.py <<'END'
import runpy, sys
sys.modules["submitit"] = None
runpy.run_path("train.py", run_name="__main__")
END
CUDA_VISIBLE_DEVICES= python3 -W error::UserWarning without.py
python3 without.py --multirun hydra/launcher=muster 2>errors && false
grep 'install submitit' errors
