"""Reads PyTorch's Flight Recorder, whose interface is private.

Each backend has a recorder. Its status has the counts of each group, and takes microseconds to
read. Its entries are the last operations, and take up to a tenth of a second, during which the
interpreter is locked and NCCL's recorder queries the GPU. So they are read rarely.

    backend        its status counts          a batch of sends and receives is
    gloo           all operations             not recorded, nor is a single one
    nccl           collectives or transfers   parts that never complete, and a closing entry
    hooked ones    all operations, from 0     parts that complete at once, whatever the peer does

The hooked ones are recorded by FlightRecorderHook. From PyTorch 2.15 on, a program that asks for
"nccl" gets one of them, nccl2.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:  # a Python that is too old for these must still say why it is not watched
    Entry = dict[str, Any]
    # The numbers of the last enqueued and the last completed operation of each group; 0 = none.
    Status = dict[str, tuple[int, int]]

MAX_ANSWER = 32 << 20
# The number of entries that a recorder keeps, unless the user has chosen one.
ENTRIES = 2000
# These backends record by themselves. Each has a function that reads its recorder.
NATIVE = {"gloo": "_dump_fr_trace_json", "nccl": "_dump_nccl_trace_json", "xccl": "_dump_xccl_trace_json"}


class UnreadableError(Exception):
    """Its text tells the user why the process is not watched."""


def switched_on(name: str) -> str:
    """Return the variable that turns a setting of NCCL on, as getCvarBool reads it; else ""."""
    variable = "TORCH_" + name if "TORCH_" + name in os.environ else name
    return variable if os.environ.get(variable, "").lower() in ("1", "y", "yes", "t", "true") else ""


def backends_of(world: Any) -> list[tuple[str, str, Any]]:
    """Return the name, the type of device and the object of each backend of each group."""
    backends = []
    for group in world.pg_names.copy():
        for device in group._device_types:
            with suppress(AttributeError, RuntimeError):  # a plugin need not have a name
                backend = group._get_backend(device)
                backends.append((backend.name(), device.type, backend))
    return backends


class Recorder:
    def __init__(self) -> None:
        torch = sys.modules["torch"]
        native = torch._C._distributed_c10d
        self._dumps = {backend: getattr(native, name) for backend, name in NATIVE.items() if hasattr(native, name)}
        self._last_status: dict[str, tuple[bytes, Status]] = {}
        self._version = torch.__version__
        # Older entries are of destroyed groups, whose names and numbers are used again.
        self.since_ns = 0
        if not self._dumps:
            raise UnreadableError(f"PyTorch {torch.__version__} has no Flight Recorder that Muster can read; use 2.10 or newer")

    def enable(self) -> None:
        """PyTorch reads this setting when it creates its first group."""
        new, old = "TORCH_FR_BUFFER_SIZE", "TORCH_NCCL_TRACE_BUFFER_SIZE"
        given = next((name for name in (new, old) if name in os.environ), "")
        if not given:
            os.putenv(new if "gloo" in self._dumps else old, str(ENTRIES))
        elif os.environ[given] == "0":
            raise UnreadableError(f"{given}=0 turns PyTorch's Flight Recorder off; unset it")

    def _add_hooked(self, backend: str) -> None:
        def dump(with_entries: bool, only_active: bool) -> Any:
            return self._dumps["gloo"](with_entries, only_active, backend=backend)

        with suppress(KeyError, TypeError):  # before 2.15, that function takes no backend
            dump(False, False)
            self._dumps[backend] = dump

    def statuses(self, backends: set[str]) -> dict[str, Status]:
        """Return the status of each recorder that has one. backends are those in use."""
        for backend in backends.difference(self._dumps, NATIVE):
            self._add_hooked(backend)
        statuses = {backend: self.status(backend) for backend in self._dumps}
        return {backend: status for backend, status in statuses.items() if status}

    def blind_spot(self, backends: set[str], statuses: dict[str, Status]) -> str:
        """Return why the program could make progress without any sign of it; else ""."""
        working = backends - {"fake"}
        blocking = switched_on("NCCL_BLOCKING_WAIT")
        for backend in sorted(working - {"gloo"} or working):  # beside another one, Gloo only assists
            if any(completed for _, completed in statuses.get(backend, {}).values()):
                continue
            if backend not in self._dumps:
                return f"PyTorch {self._version} does not record the backend {backend}; use gloo or nccl, or a newer PyTorch"
            # Without a watchdog nothing retires the entries either. They keep pointing at events
            # that are freed or used again, so reading them is neither safe nor telling.
            if blocking and backend.startswith("nccl") and backend in statuses:
                return f"with {blocking}, PyTorch does not record the end of a collective; unset it"
            if backend not in (*NATIVE, "nccl2"):
                return f"PyTorch has recorded no end of a collective of the backend {backend}, and may never do so"
        return ""

    def _dump(self, backend: str, with_entries: bool) -> bytes:
        answer: bytes = self._dumps[backend](with_entries, False) if backend in self._dumps else b"{}"
        if len(answer) > MAX_ANSWER:
            raise UnreadableError(f"the Flight Recorder has answered with {len(answer) >> 20} MiB; lower TORCH_FR_BUFFER_SIZE")
        return answer

    def status(self, backend: str) -> Status:
        answer = self._dump(backend, False)
        if backend not in self._last_status or self._last_status[backend][0] != answer:
            offset = 0 if backend in NATIVE else 1
            counts = {
                group: (int(status["last_enqueued_collective"]) + offset, max(int(status["last_completed_collective"]) + offset, 0))
                for group, status in json.loads(answer).get("pg_status", {}).items()
            }
            self._last_status[backend] = answer, counts
        return self._last_status[backend][1]

    def entries(self) -> list[Entry]:
        """Return one for each operation or batch of all backends, the oldest first."""
        recorded = [entry for backend in self._dumps for entry in json.loads(self._dump(backend, True)).get("entries", [])]
        current = [entry for entry in recorded if entry["time_created_ns"] >= self.since_ns]
        return sorted(fold_batches(current), key=lambda entry: entry["time_created_ns"])


def fold_batches(entries: list[Entry]) -> list[Entry]:
    """Replace each batch by its first part, with the state of its closing entry.

    All its entries have the same numbers. The closing one never counts as point-to-point, so after
    sends and receives it would pass for the previous collective.
    """
    by_numbers: dict[tuple[str, int, int], list[Entry]] = {}
    folded: set[int] = set()
    for entry in entries:
        numbers = name_of_group(entry), entry["collective_seq_id"], entry["p2p_seq_id"]
        parts = by_numbers.setdefault(numbers, [])
        closes_batch = operation_of(entry).endswith("coalesced") and not entry["input_sizes"]
        if closes_batch and parts:
            entry.update({key: parts[0][key] for key in ("profiling_name", "is_p2p", "input_sizes", "input_dtypes")})
            folded.update(map(id, parts))
            parts.clear()
        elif not is_complete(entry):
            parts.append(entry)
    return [entry for entry in entries if id(entry) not in folded]


def backend_of(entry: Entry) -> str:
    return str(entry["profiling_name"]).partition(":")[0]


def operation_of(entry: Entry) -> str:
    return str(entry["profiling_name"]).partition(":")[2]


def name_of_group(entry: Entry) -> str:
    """One group can have two backends, which count separately."""
    return f"{entry['process_group'][0]}/{backend_of(entry)}"


def members_of(entry: Entry, members: dict[str, list[int]]) -> list[int]:
    return members.get(entry["process_group"][0], [])


def is_complete(entry: Entry) -> bool:
    """Gloo only retires an entry. NCCL marks it as completed, and retires it later."""
    return bool(entry["retired"] or entry["state"] == "completed")


def may_hide_wait(entry: Entry) -> bool:
    """Return whether the operation may go on although its entry is complete."""
    return bool(entry["is_p2p"]) and backend_of(entry) not in NATIVE
