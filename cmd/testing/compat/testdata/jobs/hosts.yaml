name: chosen
export: NONE
cwd: /data
after-failure: [first]
after-namesakes: true
avoid-hosts: [gpu03]
error-file: /data/logs/%x-%r.err
roles:
  trainer:
    command: train
    hosts: [gpu01, gpu02]
    whole-hosts: true
    watch-collectives: true
  judge:
    command: judge
    avoid-hosts: [gpu01]
    error-file: /data/judge.err
