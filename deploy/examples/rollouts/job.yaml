# Reinforcement learning in small. The job completes with the trainer, and then stops the workers.
upload: .
time: 10m
roles:
  trainer:
    command: ${PYTHON:-python3} trainer.py
  rollout:
    command: ${PYTHON:-python3} rollout.py ${trainer.address} ${trainer.port} --crash 1
    replicas: 3
    min-replicas: 2
    restart: all
    after: {trainer: live}
primary: [trainer]
