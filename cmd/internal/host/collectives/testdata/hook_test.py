"""Tests how the hook reads records. made_up_torch.py of the process tests has the source of each field."""

import json
import os
import sys
import threading
import unittest
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from collectives_pace import Sampler, describe_pace, timed_marks
from collectives_position import Standstill, Trainer, describe_position
from collectives_recorder import Recorder, fold_batches, switched_on


def entries_of(text: str, backend: str = "nccl") -> list[dict[str, Any]]:
    """A word is GROUP:OPERATION:COLLECTIVES:TRANSFERS, and ends in "?" if it is incomplete. The group "save" has its own thread."""
    entries = []
    for word in text.split():
        group, operation, collectives, transfers = word.rstrip("?").split(":")
        entries.append(
            {
                "process_group": [group, ""],
                "profiling_name": f"{backend}:{operation}",
                "collective_seq_id": int(collectives),
                "p2p_seq_id": int(transfers),
                "is_p2p": operation in ("send", "recv"),
                "input_sizes": [],
                "input_dtypes": [],
                "state": "scheduled",
                "retired": not word.endswith("?"),
                "thread_id": "saver" if group == "save" else "trainer",
                "time_created_ns": len(entries),
                "timeout_ms": 600_000,
            }
        )
    return fold_batches(entries)


def trainer(is_in_collective: bool = False) -> Any:
    return SimpleNamespace(thread="trainer", other_threads={"saver"}, is_waiting=False, is_in_collective=lambda: is_in_collective)


def position(text: str, backend: str = "nccl", is_in_collective: bool = False) -> str:
    found = describe_position(entries_of(text, backend), trainer(is_in_collective), {}, 10**9)
    words = [f"{group['name'].partition('/')[0]}:{group['entered']}" + "?" * ("pending" in group) for group in found["groups"]]
    return " ".join(words + ["peer"] * found["awaits_peer"])


def waited(*samples: dict[str, tuple[int, int]]) -> int:
    sampler = Sampler()
    for now_ns, status in enumerate(samples):
        sampler.add({**sampler.status, **status}, now_ns)
    return sampler.marks[-1][2]


def blind_spot(backends: str, completed: int, takes_backend: bool = True) -> str:
    def dump(*_: bool, **keywords: str) -> bytes:
        if keywords and not takes_backend:
            raise TypeError
        return json.dumps({"pg_status": {"0": {"last_enqueued_collective": "0", "last_completed_collective": str(completed)}}}).encode()

    native = SimpleNamespace(_dump_fr_trace_json=dump, _dump_nccl_trace_json=dump)
    with patch.dict(sys.modules, torch=SimpleNamespace(__version__="2", _C=SimpleNamespace(_distributed_c10d=native))):
        recorder = Recorder()
    names = set(backends.split())
    return recorder.blind_spot(names, recorder.statuses(names))


class HookTest(unittest.TestCase):
    def test_position(self) -> None:
        for text, expected in {
            "a:barrier:1:0 a:send:1:1? a:recv:1:1? a:coalesced:1:1": "a:1",
            "a:barrier:1:0 a:send:1:1? a:recv:1:1? a:coalesced:1:1?": "a:1 peer",
            "a:barrier:1:0? a:send:1:1? a:coalesced:1:1?": "a:1?",
            "a:barrier:1:0 b:recv:0:1? a:barrier:2:0?": "a:1 peer",
            "b:barrier:1:0 a:barrier:1:0? b:barrier:2:0? a:barrier:2:0?": "b:1 a:1?",
            "b:recv:0:1? a:barrier:1:0": "a:1",
            "b:gather:1:0? a:barrier:1:0": "b:1 a:1",
            "save:gather:1:0? a:barrier:1:0 a:barrier:2:0?": "save:1 a:2?",
            "save:gather:1:0? a:barrier:1:0?": "save:1 a:1?",
            "a:barrier:1:0 save:gather:1:0?": "a:1 save:1? peer",
        }.items():
            self.assertEqual(position(text), expected, text)
        self.assertEqual(position("a:barrier:1:0? save:gather:1:0", is_in_collective=True), "save:1 a:1?")
        self.assertEqual(position("a:barrier:1:0? b:recv:0:1", "nccl2"), "a:1?")
        self.assertEqual(position("b:recv:0:1 a:barrier:1:0?", "nccl2"), "a:1? peer")

    def test_native_wait(self) -> None:
        seen, main, lock = [], threading.get_ident(), threading.Lock()

        def look() -> None:
            for _ in range(3000):
                seen.append(Trainer(main).is_waiting)
                if seen[-1]:
                    break
                threading.Event().wait(0.01)
            lock.release()

        lock.acquire()
        work = SimpleNamespace(wait=lock.acquire)
        threading.Thread(target=look).start()
        work.wait()
        self.assertTrue(seen[-1])
        self.assertFalse(Trainer(main).is_waiting)

    def test_timeout(self) -> None:
        still = Standstill()
        still.note(1, 1, 0)
        self.assertTrue(still.wants_look(2, False))
        still.look(entries_of("a:barrier:1:0?"), trainer(), [])
        self.assertEqual([still.nears_timeout(now) for now in (539, 540)], [False, True])
        still.note(2, 1, 550)
        self.assertFalse(still.nears_timeout(550))
        self.assertEqual([still.wants_look(now, False) for now in (560, 570)], [False, True])
        still.look(entries_of("save:gather:1:0? a:barrier:1:0"), trainer(), [])
        self.assertFalse(still.is_waiting or still.nears_timeout(590))

    def test_blind_spots(self) -> None:
        self.assertEqual(blind_spot("gloo nccl nccl2 fake", -1), "")
        self.assertIn("does not record the backend nccl2", blind_spot("gloo nccl2", 5, takes_backend=False))
        self.assertIn("backend mpi", blind_spot("mpi", -1))
        self.assertEqual(blind_spot("nccl-lazy", 0), "")
        with patch.dict(os.environ, NCCL_BLOCKING_WAIT="True"):
            self.assertIn("with NCCL_BLOCKING_WAIT", blind_spot("nccl", -1))
            self.assertEqual(blind_spot("gloo", -1), "")
            os.environ["TORCH_NCCL_BLOCKING_WAIT"] = "0"
            self.assertEqual(switched_on("NCCL_BLOCKING_WAIT"), "")

    def test_waits(self) -> None:
        self.assertEqual(waited({"save": (1, 0)}, {}, {"a": (1, 0)}, {"a": (1, 1)}, {}, {"save": (1, 1)}), 1)
        self.assertEqual(waited({"a": (2, 0)}, {"a": (2, 1)}, {}, {}, {"a": (3, 3)}), 1, "out of order")
        self.assertEqual(waited({"a": (2, 0)}, {"a": (3, 2)}, {}, {}, {"a": (3, 3)}), 4)
        timed = [{"time_created_ns": 0, "duration_ms": 1, "time_discovered_completed_ns": end * 10**9} for end in (9, 1, 2)]
        self.assertEqual([mark[2] for mark in timed_marks(timed)], [0, 0, 10**6])

    def test_step_of_fsdp(self) -> None:
        gather, reduce = "a:all_gather:0:0 ", "a:all_reduce:0:0 "
        self.assertEqual(describe_pace(entries_of((gather * 6 + (gather + reduce) * 6) * 4), {})["per_sharded_step"], 18)
        self.assertEqual(describe_pace(entries_of((gather * 4 + reduce * 40) * 4), {})["per_sharded_step"], 0, "an evaluation")


unittest.main()
