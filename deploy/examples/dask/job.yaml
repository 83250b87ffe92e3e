# A Dask cluster for one computation. The scheduler and the workers never exit by themselves, so
# only the driver is primary. Dask has no authentication here: use it on a network that you trust.
upload: .
time: 10m
roles:
  scheduler:
    command: ${PYTHON:-python3} -m dask scheduler --host "$MASTER_ADDR" --port "$MASTER_PORT" --no-dashboard --dashboard-address "$MASTER_ADDR:0"
  worker:
    command: ${PYTHON:-python3} -m dask worker ${scheduler.address}:${scheduler.port} --nthreads 1 --no-nanny --no-dashboard
    replicas: 2
    min-replicas: 1
    restart: all
    after: {scheduler: live}
  driver:
    command: ${PYTHON:-python3} driver.py ${scheduler.address}:${scheduler.port}
    after: {scheduler: live}
primary: [driver]
