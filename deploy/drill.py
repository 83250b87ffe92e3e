#!/usr/bin/env python3
"""Checks that Muster reads the GPUs of a pool correctly, and writes an archive for a bug report.

It needs `muster` in PATH, a login, and PyTorch 2.10 or newer on the hosts or in an image. It takes
only free GPUs. The exit code is 1 if a check has failed, or if none could run.
"""

# This file is also the program of its jobs, so the hosts need no copy. A rank prints facts as
# lines of JSON, and the drill compares them with what Muster's commands say. A rank never ends by
# itself: it holds its GPU during the comparison, and a failure would count against its host.
#
# The parts: the rank, the archive, the pool and its jobs, the checks, and the command line.

from __future__ import annotations

import argparse
import ctypes
import ctypes.util
import glob
import io
import itertools
import json
import os
import platform
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, BinaryIO

# A parked process runs only the imports at the top. A rank repeats this one to report its error.
if sys.argv[1:2] == ["--rank"] and sys.argv[2] != "open":
    try:
        import torch  # type: ignore[import-not-found, unused-ignore]
    except Exception:
        pass

FACT = "drill-fact: "
# A fact with this much of a recorder is still one atomic write, so NCCL's log cannot split it.
PIECE = 1500
# The hang comes so late that Muster no longer takes it for a part of the start.
STEP_SECONDS, SLOW_STEP_SECONDS, HANG_STEP = 0.1, 0.4, 100
CULPRIT = 1
# A job that has no hosts after this time would have to wait for others.
QUEUE_SECONDS = 30
# For this long, a host may still report that a new rank is unwatched, or has no parked process.
REPORT_SECONDS = 30
HOSTS_AT_ONCE = 16
FABRIC_READY = "Completed, Success"
# The states of a GPU whose registration with the fabric is unfinished or has failed.
FABRIC_UNREADY = re.compile("Not Started|In Progress|Completed, (?!Success|N/A|Not Supported)")


# The rank


def tell(kind: str, value: object) -> None:
    fact = {"kind": kind, "rank": int(os.environ["RANK"]), "attempt": int(os.environ["MUSTER_ATTEMPT"]), "value": value}
    os.write(1, f"{FACT}{json.dumps(fact)}\n".encode())


def open_gpu(backend: str) -> str:
    """Open the GPU that LOCAL_RANK selects, and return its PCI address; "" if no library tells it.

    Muster maps faults by that address. HIP has CUDA's functions under another prefix.
    """
    is_amd = os.path.exists("/dev/kfd") and not os.path.exists("/dev/nvidiactl")
    prefix, library = ("hip", ctypes.util.find_library("amdhip64") or "libamdhip64.so") if is_amd else ("cu", "libcuda.so.1")
    try:
        driver = ctypes.CDLL(library)
    except OSError:
        if is_amd or backend == "gloo":  # PyTorch brings its own HIP, and Gloo needs no driver
            return ""
        raise

    def call(name: str, *args: object) -> None:
        code = getattr(driver, prefix + name)(*args)
        if code != 0:
            raise RuntimeError(f"{prefix}{name} has returned error {code}")

    device, context, address = ctypes.c_int(), ctypes.c_void_p(), ctypes.create_string_buffer(32)
    call("Init", 0)
    call("DeviceGet", ctypes.byref(device), int(os.environ["LOCAL_RANK"]))
    call("DevicePrimaryCtxRetain", ctypes.byref(context), device)
    call("DeviceGetPCIBusId", address, len(address), device)
    return address.value.decode().lower()


def open_nodes() -> list[str]:
    """Return the device nodes of the GPUs that this process may open."""
    opened = []
    for node in glob.glob("/dev/nvidia[0-9]*") or glob.glob("/dev/dri/renderD*"):
        with suppress(OSError):
            os.close(os.open(node, os.O_RDONLY))
            opened.append(node)
    return sorted(opened)


def nvidia_smi(*args: str) -> str:
    """Return the output of nvidia-smi, or "" if it is missing or fails."""
    try:
        return subprocess.run(["nvidia-smi", *args], capture_output=True, text=True, errors="replace", timeout=30, check=True).stdout
    except (OSError, subprocess.SubprocessError):
        return ""


def driver_topology() -> str:
    """Return the matrix of `nvidia-smi topo -m` without its legend, or "" if there is none."""
    return re.sub(r"\x1b\[[0-9;]*m", "", nvidia_smi("topo", "-m")).partition("Legend:")[0].rstrip()


def fabric_states() -> list[str]:
    """Return the distinct fabric states of the GPUs, such as "Completed, Success". An older driver refuses the query."""
    rows = nvidia_smi("--query-gpu=fabric.state,fabric.status", "--format=csv,noheader").splitlines()
    return sorted({re.sub(r"[][]", "", row).strip() for row in rows if row.strip()})


def forced_mitigations() -> list[str]:
    """Return the Spectre mitigations that are forced on this process, but not on the whole machine."""
    with open("/proc/self/status", errors="replace") as status:
        return [" ".join(line.split()) for line in status if line.startswith("Speculation") and "force" in line.split()]


def tell_versions() -> None:
    versions = {"python": platform.python_version(), "kernel": platform.release()}
    with suppress(OSError), open("/proc/driver/nvidia/version") as file:
        versions["driver"] = file.readline().strip()
    if "torch" in sys.modules:
        versions.update(torch=torch.__version__, cuda=torch.version.cuda, hip=torch.version.hip)
        with suppress(AttributeError):  # a build without NCCL
            versions["nccl"] = torch.cuda.nccl.version()
    tell("versions", versions)


def tell_recorders() -> None:
    for backend, function, keywords in (
        ("gloo", "_dump_fr_trace_json", {}),
        ("nccl", "_dump_nccl_trace_json", {}),
        ("nccl2", "_dump_fr_trace_json", {"backend": "nccl2"}),
    ):
        with suppress(Exception):  # each version and build has only some of them
            text = getattr(torch._C._distributed_c10d, function)(True, False, **keywords).decode()
            for start in range(0, len(text), PIECE):
                tell("recorder", [backend, text[start : start + PIECE]])


def tell_recorders_at_stop() -> None:
    """This takes a thread, since Python runs no handler while it waits in a collective."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer)
    signal.signal(signal.SIGTERM, lambda *_: None)

    def await_stop() -> None:
        os.read(reader, 1)
        tell_recorders()
        time.sleep(2)  # the exit breaks the collectives of peers, which changes their records
        os._exit(0)

    threading.Thread(target=await_stop, daemon=True).start()


def planted_hang() -> None:
    threading.Event().wait()


def train(task: str, backend: str) -> None:
    import torch.distributed as dist  # type: ignore[import-not-found, unused-ignore]

    is_watched = task in ("hang", "slow")
    if not is_watched:  # otherwise Muster must turn the recorder on
        os.environ.setdefault("TORCH_FR_BUFFER_SIZE", "2000")
    tell_recorders_at_stop()
    device = "cpu"
    if backend == "nccl":
        torch.cuda.init()  # its errors name what is missing
        device = "cuda:" + os.environ["LOCAL_RANK"]
        torch.cuda.set_device(device)
    dist.init_process_group(backend)
    rank, size = dist.get_rank(), dist.get_world_size()

    def all_reduce(length: int) -> None:
        numbers = torch.full((length,), rank + 1, device=device)
        dist.all_reduce(numbers)
        expected = size * (size + 1) // 2
        if not (numbers == expected).all().item():  # item() also waits for the GPU
            raise RuntimeError(f"the sum is not {expected}")

    all_reduce(1 << 20)
    tell("summed", True)
    if not is_watched:
        return
    fault = task if rank == CULPRIT else ""
    for step in itertools.count():
        time.sleep(SLOW_STEP_SECONDS if fault == "slow" else STEP_SECONDS)
        if fault == "hang" and step == HANG_STEP:
            planted_hang()
        all_reduce(1024)


def be_rank(task: str, backend: str, *extras: str) -> None:
    try:
        tell_versions()
        if "nodes" in extras:
            tell("nodes", open_nodes())
        if task != "open":
            train(task, backend)
        if "machine" in extras and os.environ["RANK"] == "0":  # before the GPU opens, which fails without its fabric
            tell("fabric", fabric_states())
            tell("mitigations", forced_mitigations())
            tell("topology", driver_topology())
        if "address" in extras:
            tell("address", open_gpu(backend))
    except Exception as error:
        traceback.print_exc()
        tell("error", f"{type(error).__name__}: {error!s:.400}")
    threading.Event().wait()


# The archive


class Archive:
    """Has the files for a bug report.

    Jobs get none of the caller's variables, and only chosen parts of Muster's answers come here.
    A library may still print a secret, so all text is filtered as well.
    """

    SECRET_NAME = re.compile("TOKEN|SECRET|PASS|KEY|CREDENTIAL|AUTH", re.IGNORECASE)
    SETTING_NAME = re.compile("(NCCL|GLOO|TORCH|CUDA|UCX|FI|OMP)_")
    # Muster's own credentials, and the login in a URL.
    CREDENTIAL = re.compile(r"(muster-secret-|m[tigpb])1-[\w.=+/-]{24,}|(?<=://)[^\s/@\"]+(?=@)")
    # A shorter value, such as "1" or "false", would match all over the records.
    SHORTEST_SECRET = 6

    def __init__(self, variables: list[str]) -> None:
        self._files: dict[str, str] = {}
        values = [value for name, value in os.environ.items() if self.SECRET_NAME.search(name)]
        for variable in variables:
            name, _, value = variable.partition("=")
            if self.SECRET_NAME.search(name) or not self.SETTING_NAME.match(name):
                values.append(value)
        lines = [line for value in values for line in value.splitlines() if len(line) >= self.SHORTEST_SECRET]
        quoted = [json.dumps(line)[1:-1] for line in lines]
        self._secrets = sorted(lines + quoted, key=len, reverse=True)

    def without_secrets(self, text: str) -> str:
        for secret in self._secrets:
            text = text.replace(secret, "(hidden)")
        return self.CREDENTIAL.sub("(hidden)", text)

    def append(self, name: str, content: object) -> None:
        text = content if isinstance(content, str) else json.dumps(content, indent=1) + "\n"
        self._files[name] = self._files.get(name, "") + text

    def write(self, file: BinaryIO) -> None:
        with tarfile.open(fileobj=file, mode="w:gz") as tar:
            for name, text in sorted(self._files.items()):
                data = self.without_secrets(text).encode()
                member = tarfile.TarInfo("muster-drill/" + name)
                member.size, member.mtime = len(data), int(time.time())
                tar.addfile(member, io.BytesIO(data))


# The pool and its jobs


class Failed(Exception):
    """Its text says what went wrong."""


class Skipped(Exception):
    """Its text says what the pool lacks for a check."""


interrupted = threading.Event()


def muster(*args: str, may_fail: bool = False) -> str:
    """Return the output of a command. Ctrl-C spares it, so that no submission is left in doubt."""
    command = ["muster", "--timeout", "1m", *args]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", start_new_session=True)
    if done.returncode != 0 and not may_fail:
        raise Failed(f"`muster {args[0]}` has failed: {done.stderr.strip()}")
    return done.stdout


def query(*args: str) -> Any:
    return json.loads(muster(*args, "-o", "json"))


def free_gpus(host: Any) -> int:
    """Return how many GPUs a job gets on a host without disturbing anyone."""
    spec = host["spec"]
    is_open = host.get("scheduling", {}).get("state", "STATE_UNSPECIFIED") == "STATE_UNSPECIFIED"
    if host["health"] != "HEALTH_ALIVE" or not is_open or host["unwell"] or spec["worlds"]:
        return 0
    out = [state["gpu"]["device"] for state in host["gpus"] if state["whyOut"]]
    free = set(spec["devices"]).difference(host["usedDevices"], out)
    # A job cannot choose its GPUs, so it might get the one that is used outside Muster.
    has_outsider = any(state["gpu"]["outsider"] and state["gpu"]["device"] in free for state in host["gpus"])
    if has_outsider or any(state["closesHost"] for state in host["gpus"]):
        return 0
    return max(0, min(len(free), int(spec["slots"] - host["usedSlots"])))


def facts_in(output: str) -> Iterator[Any]:
    for line in output.splitlines():
        with suppress(ValueError):  # no fact, or not all of it yet
            yield json.loads(line.partition(FACT)[2])


@dataclass
class Job:
    name: str
    hosts: list[str]
    size: int
    patience: int
    attempt: int = 1
    # The last answers of `muster logs` and `muster explain`.
    output: str = ""
    explained: Any = None

    def told(self, kind: str) -> dict[int, Any]:
        """Return a fact of the present attempt, by rank."""
        facts = facts_in(self.output)
        return {fact["rank"]: fact["value"] for fact in facts if (fact["kind"], fact["attempt"]) == (kind, self.attempt)}

    def notes(self, pattern: str = "") -> str:
        return "; ".join(note for note in self.explained["notes"] if re.search(pattern, note))

    def wait(self, what: str, find: Callable[[], Any]) -> Any:
        """Return the first result of find that is not empty. Raise if one can no longer come."""
        began = time.monotonic()
        while not interrupted.wait(1):
            waited = time.monotonic() - began
            self.explained = query("explain", self.name)
            self.output = muster("logs", self.name, may_fail=True)
            condition = self.explained["world"]["condition"]
            for rank, error in self.told("error").items():
                raise Failed(f"rank {rank}: {error}")
            if condition["status"] in ("STATUS_COMPLETED", "STATUS_FAILED", "STATUS_STOPPED"):
                raise Failed(f"{self.name} has ended: {condition['reason']}")
            found = find()
            if found:
                return found
            is_queued = self.explained["missingPlaces"] and not condition["wasLive"]
            if is_queued and waited > min(QUEUE_SECONDS, self.patience):
                raise Skipped(f"its job would have to wait: {condition['reason']} {self.notes()}")
            if waited > self.patience:
                raise Failed(f"no {what} within {self.patience} s (--patience). {self.notes() or condition['reason']}")
        raise Skipped("interrupted")

    def wait_for_all(self, kind: str) -> dict[int, Any]:
        self.wait("answer of all ranks", lambda: len(self.told(kind)) == self.size)
        return self.told(kind)

    def standbys(self) -> list[Any]:
        procs = query("ps", self.name)["worlds"][0]["procs"]
        return [proc.get("usage", {}).get("standby", {}) for proc in procs]

    def end(self, archive: Archive, folder: str) -> None:
        """Free its GPUs, and keep its records."""
        muster("cancel", self.name, may_fail=True)  # it may have ended
        muster("wait", self.name, may_fail=True)
        if self.explained:
            del self.explained["world"]["spec"]  # it has the variables and the login for the image
            archive.append(f"{folder}/explain.json", self.explained)
        output = muster("logs", self.name, may_fail=True) or self.output
        for line in output.splitlines(keepends=True):
            fact = next(facts_in(line), None)
            if fact and fact["kind"] == "recorder":
                backend, piece = fact["value"]
                archive.append(f"{folder}/recorder-{backend}-{fact['rank']}.json", piece)
            else:
                archive.append(f"{folder}/output.txt", line)


@dataclass
class Machine:
    """Has what the ranks on one host have told about it."""

    topology: str = ""
    fabric: set[str] = field(default_factory=set)
    mitigations: set[str] = field(default_factory=set)

    def learn_from(self, job: Job) -> None:
        """Add to what is known, since a job behind a fence sees only its own GPUs."""
        self.topology = job.told("topology").get(0, self.topology)
        self.fabric.update(job.told("fabric").get(0, []))
        self.mitigations.update(job.told("mitigations").get(0, []))

    def unready_fabric(self) -> list[str]:
        return sorted(filter(FABRIC_UNREADY.match, self.fabric))


@dataclass
class Pool:
    """Runs jobs with one PyTorch: that of the hosts, or that of the image."""

    options: argparse.Namespace
    archive: Archive
    in_image: bool
    # NCCL's transports between some hosts without the image. Both pools share this.
    plain_transports: dict[str, list[str]]
    # By host. Only check_gpus fills this in.
    machines: dict[str, Machine] = field(default_factory=dict)

    def free(self, least: int = 1) -> dict[str, int]:
        """Return the number of free GPUs of each host that has enough now."""
        counts = {host["name"]: free_gpus(host) for host in query("hosts", *self.options.hosts)["hosts"]}
        return {name: count for name, count in counts.items() if count >= least}

    @contextmanager
    def job(self, task: str, hosts: list[str], per_host: int, flags: str = "", extra: str = "") -> Iterator[Job]:
        options = self.options
        if interrupted.is_set():
            raise Skipped("interrupted")
        for host in query("hosts", *hosts)["hosts"]:
            if free_gpus(host) < per_host:  # a job that does not fit might preempt another
                raise Skipped(f"the GPUs of {host['name']} are no longer free")
            if self.in_image and "image" not in host["spec"]["features"]:
                raise Failed(f"{host['name']} runs no images: {host['noImages']}")
        size = len(hosts) * per_host
        args = f"--name drill-{task}-%j --procs {size} --procs-per-host {per_host} --distinct-hosts --gpus 1 {flags}".split()
        # The time limit frees the GPUs if the drill is killed.
        args += f"--time {4 * options.patience}s --priority -1000000 --grace 15s --export NONE".split()
        args += ["--hosts", ",".join(hosts)]
        variables = {variable.partition("=")[0]: variable for variable in ["NCCL_DEBUG=INFO", *options.env]}
        args += [f"--env={variable}" for variable in variables.values()]
        if self.in_image:
            args += ["--image", options.image, *(f"--mount={mount}" for mount in options.mount)]
        python = options.image_python if self.in_image else options.python
        command = [*python, "drill.py", "--rank", task, options.backend, *extra.split()]
        # --store-script would store a Python that is itself a script, such as a shim of pyenv.
        with tempfile.TemporaryDirectory() as upload:
            shutil.copyfile(__file__, os.path.join(upload, "drill.py"))
            name = muster("submit", *args, "--upload", upload, "--", *command).strip()
        job = Job(name, hosts, size, options.patience)
        try:
            yield job
        finally:
            job.end(self.archive, job.name + ("-image" if self.in_image else ""))

    def pair(self) -> tuple[list[str], int]:
        """Return the hosts for two ranks, different ones if possible, and the ranks of each."""
        free = self.free()
        if sum(free.values()) < 2:
            raise Skipped("it needs two free GPUs")
        hosts = list(free)[:2]
        return hosts, 2 // len(hosts)

    def on_each_host(self, least: int, check: Callable[[Pool, str, int], str]) -> str:
        """Run a check on each host with enough free GPUs, and join the results."""
        free = self.free(least)
        with ThreadPoolExecutor(HOSTS_AT_ONCE) as threads:
            runs = {host: threads.submit(outcome, check, self, host, count) for host, count in free.items()}
        hosts_by_result: dict[tuple[str, str], list[str]] = {}
        for host, run in runs.items():
            hosts_by_result.setdefault(run.result(), []).append(host)

        def joined(wanted: str) -> str:
            return "; ".join(f"{', '.join(hosts)}: {text}" for (word, text), hosts in hosts_by_result.items() if word == wanted)

        if joined("FAIL"):
            raise Failed(joined("FAIL"))
        if not joined("ok"):
            raise Skipped(joined("skip") or f"no host has {least} or more free GPUs")
        return joined("ok") + (f"; skipped on {joined('skip')}" if joined("skip") else "")


def outcome(check: Callable[..., str], *args: object) -> tuple[str, str]:
    try:
        return "ok", check(*args)
    except Skipped as why:
        return "skip", str(why)
    except Failed as why:
        return "FAIL", str(why)


# The checks. Each returns what it has seen, or raises Failed or Skipped.


@contextmanager
def neighbours(pool: Pool, host: str, count: int, extra: str) -> Iterator[list[Job]]:
    """Divide the free GPUs of a host between two jobs, so that one does not begin at GPU 0."""
    with ExitStack() as jobs:
        yield [jobs.enter_context(pool.job("open", [host], size, extra=extra)) for size in (1, count - 1) if size]


def compare_addresses(job: Job) -> None:
    opened = job.wait_for_all("address")
    if not all(opened.values()):
        raise Skipped("the ranks find no library of CUDA or HIP")
    given = {}
    for host in query("hosts", *job.hosts)["hosts"]:
        addresses = {state["gpu"]["device"]: state["gpu"]["pciAddress"] for state in host["gpus"]}
        for place in host["places"]:
            if place["world"] == job.name:
                given.update({rank: (device, addresses.get(device)) for rank, device in enumerate(place["devices"], place["firstRank"])})
    if len(given) != job.size:
        raise Failed(f"{job.name} has {job.size} ranks, but {len(given)} GPUs")
    for rank, (device, address) in given.items():
        if device.startswith("MIG-"):
            raise Skipped("Muster does not map instances of MIG")
        if opened[rank] != address:
            raise Failed(f"a rank was given GPU {device} at {address or 'an unknown address'}, but has opened {opened[rank]}")


def check_gpus(pool: Pool, host: str, count: int) -> str:
    with neighbours(pool, host, count, "address machine") as jobs:
        for job in jobs:
            try:
                compare_addresses(job)
            finally:  # the facts may explain the failure
                if job.told("mitigations"):
                    pool.machines.setdefault(host, Machine()).learn_from(job)
    if unready := pool.machines[host].unready_fabric():
        raise Failed(f"the fabric is not ready: {'; '.join(unready)}")
    return f"{count} of {count} ranks opened the given GPU"


def check_fence(pool: Pool, host: str, count: int) -> str:
    """Counting is enough, since check_gpus shows that a rank's own GPU is among those it opens."""
    if "gpu-fence" not in query("hosts", host)["hosts"][0]["spec"]["features"]:
        raise Skipped("the host has no fence, and `muster hosts` says why")
    with neighbours(pool, host, count, "nodes") as jobs:
        for job in jobs:
            for nodes in job.wait_for_all("nodes").values():
                if len(nodes) != job.size:
                    raise Failed(f"a job was given {job.size} of the GPUs, but can open {', '.join(nodes) or 'none'}")
    return "no other GPU opens"


def check_sum(pool: Pool, hosts: list[str], per_host: int) -> str:
    with pool.job("sum", hosts, per_host) as job:
        job.wait_for_all("summed")
    transports = sorted(set(re.findall(r"NCCL INFO .* via (P2P|SHM|NET/\w+)", job.output)))
    if not pool.in_image:
        pool.plain_transports[",".join(hosts)] = transports
    # Plugins have their own names for one network, so only the fall to sockets is a sure fault.
    plain = pool.plain_transports.get(",".join(hosts))
    if plain and "NET/Socket" in transports and "NET/Socket" not in plain:
        raise Failed(f"NCCL uses sockets, but {', '.join(plain)} without the image, which may lack the network's libraries")
    return f"all-reduce of {job.size} ranks over {', '.join(transports) or pool.options.backend}"


def check_within_host(pool: Pool, host: str, count: int) -> str:
    return check_sum(pool, [host], count)


def check_between_hosts(pool: Pool) -> str:
    free = pool.free()
    if len(free) < 2:
        raise Skipped("it needs two hosts with a free GPU")
    return f"{len(free)} hosts: " + check_sum(pool, list(free), min(free.values()))


def wait_for_parking(job: Job) -> None:
    """Wait until each rank has a parked process, or will get none. The restart then says why."""
    began = time.monotonic()

    def is_settled() -> bool:
        states = {standby.get("state") for standby in job.standbys()}
        is_overdue = time.monotonic() - began > REPORT_SECONDS
        return states == {"STATE_PARKED"} or (is_overdue and "STATE_WARMING" not in states)

    job.wait("parked processes", is_settled)


def check_warm_restart(pool: Pool) -> str:
    with pool.job("warm", *pool.pair(), "--standby --restart all", extra="address") as job:
        job.wait_for_all("address")
        wait_for_parking(job)
        pool.archive.append("parked.json", job.standbys())
        muster("world", "restart", job.name, "--all")
        job.attempt += 1
        job.wait_for_all("summed")
        job.wait("report of the start", lambda: all(standby.get("startedWarm") or standby.get("coldReason") for standby in job.standbys()))
        for standby in job.standbys():
            if standby.get("coldReason"):
                raise Failed(f"a rank has started cold: {standby['coldReason']}")
        with suppress(Skipped):  # check_gpus says why
            compare_addresses(job)
    return "both ranks started warm, and completed an all-reduce"


def wait_for_verdict(job: Job, find: Callable[[], Any]) -> Any:
    job.wait_for_all("summed")
    began = time.monotonic()

    def find_while_watched() -> Any:
        unwatched = job.notes("not watched")
        if unwatched and time.monotonic() - began > REPORT_SECONDS:
            raise Failed(unwatched)
        return find()

    return job.wait("verdict", find_while_watched)


def check_hang(pool: Pool) -> str:
    with pool.job("hang", *pool.pair(), f"--watch-collectives --hang-after 15s,start={pool.options.patience}s") as job:
        verdict: str = wait_for_verdict(job, lambda: job.notes(" entered |cause is not known"))
    if not re.search(rf"rank {CULPRIT} on \S+ never entered all_reduce .*{planted_hang.__name__}", verdict):
        raise Failed(f"rank {CULPRIT} was to hang in {planted_hang.__name__}, but the verdict is: {verdict}")
    return verdict


def check_slow_rank(pool: Pool) -> str:
    with pool.job("slow", *pool.pair(), "--watch-collectives --env TORCH_NCCL_ENABLE_TIMING=1") as job:
        slow = wait_for_verdict(job, lambda: job.explained["world"].get("slow"))
    if slow["rank"] != CULPRIT:
        raise Failed(f"rank {CULPRIT} was to be slow, but the verdict is: {slow['text']}")
    return str(slow["text"])


@dataclass
class Check:
    run: Callable[[Pool], str]
    remedy: str
    # With both a Python and an image, it runs with each. The others then use only the Python.
    runs_with_each: bool = True


CHECKS = {
    "gpus": Check(
        lambda pool: pool.on_each_host(1, check_gpus),
        "see that nvidia-smi works there and that any fabric is ready",
    ),
    "fence": Check(
        lambda pool: pool.on_each_host(1, check_fence),
        "restart the agent once /dev has all GPUs, and do not rely on the fence until this passes",
    ),
    "within-host": Check(
        lambda pool: pool.on_each_host(2, check_within_host),
        "use a PyTorch that suits the driver, and make room in /dev/shm; if --env NCCL_P2P_DISABLE=1 helps, check ACS and the IOMMU",
    ),
    "between-hosts": Check(
        check_between_hosts,
        "open the firewall between the hosts, check their --advertise, and name the network with --env NCCL_SOCKET_IFNAME=NAME",
    ),
    "warm-restart": Check(
        check_warm_restart,
        "name the interpreter itself and no wrapper, or do without --standby",
        runs_with_each=False,
    ),
    "hang": Check(
        check_hang,
        "use PyTorch 2.10 or newer; until this passes, do not combine --watch-collectives with --on-hang restart",
        runs_with_each=False,
    ),
    "slow-rank": Check(
        check_slow_rank,
        "use PyTorch 2.10 or newer, and try other --hosts; until this passes, do not act on a report of a slow rank",
        runs_with_each=False,
    ),
}
IMAGE_REMEDY = "if only the image fails, mend what `muster hosts` names, and repeat `nvidia-ctk cdi generate`; else "
# These errors fail each check that uses PyTorch, whatever that check is about.
WRONG_PYTHON = re.compile("No module named 'torch'|not compiled with CUDA")


def remedy_for(failure: str, check: Check, in_image: bool) -> str:
    if WRONG_PYTHON.search(failure):
        return "name a Python or an image whose PyTorch is built for GPUs"
    return IMAGE_REMEDY + check.remedy if in_image else check.remedy


# The command line


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--python", type=shlex.split, metavar="COMMAND", help="Python with PyTorch, by its full path on the hosts")
    add("--image", help="image with PyTorch, as for muster submit")
    add("--image-python", type=shlex.split, default="python3", metavar="COMMAND", help="Python in the image (default: python3)")
    add("--mount", action="append", default=[], help="as for muster submit; may be repeated")
    add("--env", action="append", default=[], metavar="NAME=VALUE", help="variable for the ranks, which get none of yours")
    add("--hosts", nargs="+", default=[], metavar="HOST", help="hosts to use (default: all with free GPUs)")
    add("--only", nargs="+", choices=CHECKS, default=list(CHECKS), metavar="CHECK", help="some of: " + ", ".join(CHECKS))
    add("--backend", choices=["nccl", "gloo"], default="nccl", help="gloo sums on the processors (default: nccl)")
    add("--patience", type=int, default=300, metavar="SECONDS", help="limit of each wait, also for a pull (default: 300)")
    add("--archive", default=time.strftime("muster-drill-%Y%m%d-%H%M%S.tar.gz"), metavar="FILE", help="new file for the archive")
    options = parser.parse_args()
    if not options.python and not options.image:
        parser.error("give --python, --image or both")
    if options.patience < 1:
        parser.error("--patience must be at least 1")
    if not all("=" in variable for variable in options.env):
        parser.error("--env takes NAME=VALUE")
    return options


def describe_pool(hosts: list[Any], archive: Archive) -> None:
    """Settings, labels and the jobs of others stay out."""
    servers = [{key: node[key] for key in ("version", "machineVersion")} for node in query("status")["nodes"]]
    archive.append("versions.json", {"muster": query("version"), "servers": servers})
    described = []
    for host in hosts:
        gpus = [{key: state["gpu"][key] for key in ("device", "uuid", "pciAddress", "model")} for state in host["gpus"]]
        described.append({"name": host["name"], "features": host["spec"]["features"], "free": free_gpus(host), "gpus": gpus})
    archive.append("hosts.json", described)


def describe_topologies(hosts: list[Any], machines: dict[str, Machine]) -> Iterator[str]:
    """Yield the lines that show Muster's view of the GPUs above that of the driver. Equal hosts share them."""
    names_by_text: dict[str, list[str]] = {}
    for host in hosts:
        lines = []
        for state in host["gpus"]:
            if where := state["gpu"].get("locality"):
                socket, node = where.get("socket", "unknown"), where.get("numaNode", "unknown")
                lines.append(f"GPU {state['gpu']['device']}: socket {socket}, NUMA node {node}, PCIe buses {where['pciePath']}")
        matrix = machines.get(host["name"], Machine()).topology
        if lines or matrix:
            lines = lines or ["Muster has read no positions, so jobs get the first free GPUs."]
            lines += ["nvidia-smi topo -m:", *matrix.expandtabs().splitlines()] if matrix else []
            names_by_text.setdefault("\n".join("  " + line for line in lines), []).append(host["name"])
    for text, names in names_by_text.items():
        yield f"Topology of {', '.join(names)}:\n{text}"


def describe_fabric(machine: Machine) -> str:
    if unready := machine.unready_fabric():
        return f"not ready ({'; '.join(unready)}), so CUDA cannot start; see `systemctl status nvidia-fabricmanager`"
    if FABRIC_READY in machine.fabric:
        return f"ready ({FABRIC_READY})"
    return f"none ({'; '.join(sorted(machine.fabric))})" if machine.fabric else "not reported by the driver"


def describe_mitigations(machine: Machine) -> str:
    if not machine.mitigations:
        return "none"
    return (
        f"{', '.join(sorted(machine.mitigations))}. They can slow Python down. Linux before 5.16 forces them under the seccomp filters"
        " of the systemd unit, unless it boots with spec_store_bypass_disable=prctl spectre_v2_user=prctl"
    )


def describe_machines(machines: dict[str, Machine]) -> Iterator[str]:
    """Yield the lines about fabrics and mitigations. Equal hosts share them."""
    for title, describe in ("Fabric of", describe_fabric), ("Mitigations forced on the jobs of", describe_mitigations):
        names_by_text: dict[str, list[str]] = {}
        for name in sorted(machines):
            names_by_text.setdefault(describe(machines[name]), []).append(name)
        for text, names in names_by_text.items():
            yield f"{title} {', '.join(names)}: {text}"


def describe_closed(hosts: list[Any]) -> Iterator[str]:
    """Yield why hosts give out none of their GPUs, as while a fabric is not ready. No rank can tell that."""
    for host in hosts:
        reasons = [state["whyOut"] for state in host["gpus"] if state["whyOut"]]
        if reasons and len(reasons) >= len(host["spec"]["devices"]):
            yield f"The GPUs of {host['name']} are closed: {'; '.join(dict.fromkeys(reasons))}"


def run_checks(options: argparse.Namespace, hosts: list[Any], archive: Archive) -> bool:
    """Return whether the pool has passed."""

    def say(line: str) -> None:
        archive.append("results.txt", line + "\n")
        print(archive.without_secrets(line), flush=True)

    free, total = sum(map(free_gpus, hosts)), sum(len(host["spec"]["devices"]) for host in hosts)
    say(f"Using {free} of {total} GPUs." + (" `muster hosts` shows why the others are not free." if free < total else ""))
    transports: dict[str, list[str]] = {}
    pools = [Pool(options, archive, in_image, transports) for in_image, given in ((False, options.python), (True, options.image)) if given]
    words = []
    for name in options.only:
        check = CHECKS[name]
        for pool in pools if check.runs_with_each else pools[:1]:
            word, text = outcome(check.run, pool)
            if interrupted.is_set():
                say("Interrupted.")
                return False
            text = " ".join(archive.without_secrets(text).split())
            if word == "FAIL":
                text = f"{text.rstrip('.')}. Remedy: {remedy_for(text, check, pool.in_image)}"
            title = f"{name} (image)" if pool.in_image else name
            say(f"{word:4}  {title:21}  {text}")
            words.append(word)
    machines = pools[0].machines
    for report in *describe_closed(hosts), *describe_machines(machines), *describe_topologies(hosts, machines):
        say(report)
    say(f"{words.count('ok')} passed, {words.count('FAIL')} failed, {words.count('skip')} skipped.")
    return "ok" in words and "FAIL" not in words


def main() -> int:
    options = parse_options()
    archive = Archive(options.env)
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: interrupted.set())
    try:
        hosts = query("hosts", *options.hosts)["hosts"]
        describe_pool(hosts, archive)
        file = open(options.archive, "xb")
    except (Failed, OSError) as error:
        sys.exit(f"cannot begin the drill: {error}")
    with file:
        try:
            return 0 if run_checks(options, hosts, archive) else 1
        finally:
            archive.write(file)
            print(f"For a bug report, attach {options.archive}. It has the names and addresses of hosts.")


if __name__ == "__main__":
    if sys.argv[1:2] == ["--rank"]:
        be_rank(*sys.argv[2:])
    else:
        sys.exit(main())
