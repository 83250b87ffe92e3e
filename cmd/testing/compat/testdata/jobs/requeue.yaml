name: long
private: true
export: NONE
cwd: /data
time: 4h
requeue-at-limit: 3
log-file: /data/logs/%x-%r.out
backoff: 2s-1m
roles:
  trainer:
    command: train
    on-failure: restart-job
    max-restarts: 4
    restart-window: 1d
    give-up-on: [2, 64]
  judge:
    command: judge
    on-failure: restart-job
    log-file: /data/judge.out
