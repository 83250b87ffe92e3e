"""Runs jobs through submitit's own executor for Slurm, and prints their results."""

import os
import time

import submitit


class Square(submitit.helpers.Checkpointable):
    """Squares a number. For 2, the first attempt keeps its result and waits for the signal of its time limit."""

    result: int | None = None

    def __call__(self, number: int) -> str:
        if self.result is not None:
            return f"{self.result} from a checkpoint after {os.environ['SLURM_RESTART_COUNT']} restart"
        self.result = number**2
        if number == 2:
            time.sleep(3600)
        return str(self.result)


def describe_task() -> str:
    job = submitit.JobEnvironment()
    return f"{job.global_rank}/{job.num_tasks} is {job.local_rank} on {job.hostnames[job.node]}"


def main() -> None:
    executor = submitit.AutoExecutor(folder="logs/%j")
    print("cluster:", executor.cluster)

    executor.update_parameters(timeout_min=1, mem_gb=1, slurm_partition="all", slurm_array_parallelism=2)
    array = executor.map_array(Square(), [1, 2, 3])

    executor.update_parameters(timeout_min=10, nodes=2, tasks_per_node=2, gpus_per_node=2)
    print("tasks:", executor.submit(describe_task).results())
    print("array:", [job.result() for job in array])

    sleeper = executor.submit(time.sleep, 3600)
    sleeper.cancel()
    for job in [*array, sleeper]:
        while not job.watcher.is_done(job.job_id, mode="force"):
            time.sleep(0.2)
    print("states:", [job.state.split()[0] for job in [*array, sleeper]])


if __name__ == "__main__":
    main()
