name: workers
export: NONE
cwd: /data
gpus: 2
no-torchrun: true
command: train
