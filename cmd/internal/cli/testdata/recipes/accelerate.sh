cat >train.py <<'END'
import accelerate, torch
accelerator = accelerate.Accelerator()
ranks = accelerator.gather(torch.tensor([accelerator.process_index])).tolist()
if accelerator.is_main_process:
    print(*ranks, accelerator.mixed_precision, file=open("results", "a"))
accelerator.end_training()
END
export ACCELERATE_USE_CPU=true HF_HUB_OFFLINE=1 HF_HUB_DISABLE_TELEMETRY=1
. ./recipe.sh
results '0 1 2 3 bf16' '0 1 no'
