"""Runs one job through Toil, and prints the number that the job had."""

import os

from toil.common import Toil
from toil.job import Job


def job_number() -> str:
    return os.environ["SLURM_JOB_ID"]


if __name__ == "__main__":
    options = Job.Runner.getDefaultArgumentParser().parse_args()
    with Toil(options) as workflow:
        print(workflow.start(Job.wrapFn(job_number, memory="1G", disk="1M")))
