"""Computes on two workers that dask-jobqueue submits, and cancels them."""

import os

from dask_jobqueue import SLURMCluster
from distributed import Client


def main() -> None:
    scheduler = {"dashboard_address": None}
    cluster = SLURMCluster(cores=1, memory="1GB", queue="all", walltime="00:10:00", log_directory="logs", scheduler_options=scheduler)
    with cluster, Client(cluster) as client:
        cluster.scale(jobs=2)
        client.wait_for_workers(2)
        jobs = client.run(os.getenv, "SLURM_JOB_ID").values()
        print("the workers are its jobs:", sorted(jobs) == sorted(job.job_id for job in cluster.workers.values()))
        print("sum:", sum(client.gather(client.map(abs, range(-4, 0)))))


if __name__ == "__main__":
    main()
