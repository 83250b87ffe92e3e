x-small: &small {cpus: 500m, memory: 1G}
name: rl
primary: [trainer]
replace: true
export: {RATE: 0.10}
cwd: /data
time: 12h
env: {A: top, B: top}
roles:
  prepare:
    <<: *small
    command: [prepare, --rate, 0.10]
    time: null
    shape: [2, 3]
    devices: 1
    on-failure: keep
    mpi: true
  trainer:
    command: train --seed "$RANK"
    after: prepare
    procs: 8
    procs-per-host: 4
    distinct-hosts: true
    same: rack
    on: {zone: east}
    needs: [fencing]
    gpus: 2
    max-processes: 500
    env: [B=role]
    label: {stage: two}
    on-failure: restart-job
    max_restarts: 5
    warn: USR1@5m
    stop-signal: INT
    signal-to: group
    master-port: 7000
    ready: join
    jax: true
    grace: 40s
    lease: 20s
    report-interval: 3s
    delivery-timeout: 30s
    start-timeout: 7m
    eviction: 8m
  rollout:
    command: python3 rollout.py ${trainer.address}:${trainer.port}
    after: {trainer: live}
    replicas: 4
    min-replicas: 2
    procs: "2:6"
    procs-per-host: 2
    grow-after: 9m
    preemptible: true
    standby: true
    restart: all
    restart-window: 1d
    backoff: 2s-1m
    give-up-on: [2, 64]
    replace-after: 50s
    finish-within: 4m
    hang-after: 5m,start=20m
    on-hang: restart
