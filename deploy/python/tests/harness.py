"""The cluster that TestPython in cmd/testing/e2e/process provides."""

import contextlib
import os
import subprocess
import sys
import time

import muster

PATIENCE = 30
SERVERS = os.environ["TEST_SERVERS"]


def cli(*args, check=True):
    """Run a command as root of the cluster."""
    command = [os.environ["TEST_MUSTER"], "--servers", SERVERS, "--secret-file", "secret", *args]
    done = subprocess.run(command, capture_output=True, text=True)
    assert not (check and done.returncode), done.stderr
    return done.stdout.strip() if check else done.returncode == 0


def token(name, role):
    return cli("access", "add", name, "--role", role, "--lasting") + "@" + SERVERS


@contextlib.contextmanager
def leader(fault):
    """Kill or pause the leader for the time of a block."""
    input(fault + "\n")
    try:
        yield
    finally:
        input("repair\n")


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not hold in time"
        time.sleep(0.05)


def renewed(member):
    """Wait until a leader has acknowledged a report that the member sends from now on."""
    now = muster._member._now()
    eventually(lambda: member._contact > now or member.error)
    assert not member.error, member.error


def host(world, program, **options):
    """Run a Python program on the host."""
    command = [sys.executable, "-c", "import muster, os, pathlib, time\n" + program]
    operator.create_world(world, command, cwd=os.getcwd(), grace=PATIENCE, **options)


cli("login", cli("access", "add", "ann", "--role", "operator"))
operator = muster.Client()
