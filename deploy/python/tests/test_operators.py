"""The calls of Client, and their errors."""

import gc
import hashlib
import os
import subprocess
import unittest
from pathlib import Path
from unittest import mock

import grpc

import fake
import muster
from harness import PATIENCE, SERVERS, eventually, operator, token
from muster import api
from muster._transport import Connection


def lose_answer(kind):
    """Lose the answer to the first request of a kind."""
    real, lost = Connection.call, []

    def call(connection, request, timeout):
        answer = real(connection, request, timeout)
        if isinstance(request, kind) and not lost:
            lost.append(answer)
            raise ConnectionResetError
        return answer

    return mock.patch.object(Connection, "call", call)


class Operators(unittest.TestCase):
    def test_remembered_servers(self):
        """Python and the command line find the cluster through the file that the other has written."""
        first, gone = SERVERS.split(",")[0], "127.0.0.1:1"
        command = [os.environ["TEST_MUSTER"], "world", "list"]
        python, command_line = lambda: list(muster.Client().worlds()), lambda: subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        for write, read in (python, command_line), (command_line, python):
            with mock.patch.dict(os.environ, MUSTER_SERVERS=first):
                write()
            written = Path("muster/servers", hashlib.sha256(first.encode()).hexdigest()[:16])
            # As if the only configured server had been replaced.
            written.with_name(hashlib.sha256(gone.encode()).hexdigest()[:16]).write_text(written.read_text().replace(first, gone, 1))
            written.unlink()
            with mock.patch.dict(os.environ, MUSTER_SERVERS=gone):
                read()
        self.assertEqual(muster.Client(gone).servers, [gone])

    def test_refusal_after_a_lost_answer(self):
        """Only a refusal that is certainly the remembered one means "not applied"."""
        for reason, unknown in (api.REASON_NOT_FOUND, True), (api.REASON_REQUEST_ID_REUSED, True), (api.REASON_CONTRADICTS, False):
            answers = [(grpc.StatusCode.FAILED_PRECONDITION, reason), (grpc.StatusCode.UNAVAILABLE, api.REASON_OUTCOME_UNKNOWN)]
            server = fake.Server(self, Stop=lambda _, context, left=answers: fake.refuse(context, *left.pop()))
            with self.assertRaises(muster.Refused) as caught:
                server.client().stop("w")
            self.assertEqual((reason, unknown), (caught.exception.reason, caught.exception.outcome_unknown))

    def test_life_of_a_world(self):
        operator.cordon("a", reason="repair")
        self.assertEqual([(h.name, h.scheduling.reason) for h in operator.hosts()], [("a", "repair")])
        with lose_answer(api.UpsertWorldRequest):
            self.assertTrue(operator.create_world("life", ["sleep", "100"], labels={"b": "1", "a": "2"}, restart="all").changed)
        self.assertEqual([w.world for w in operator.worlds(labels={"a": "2"})], ["life"])
        self.assertEqual(operator.explain("life").missing_count, 1)
        with self.assertRaisesRegex(muster.Timeout, "pending"):
            operator.wait("life", "live", timeout=0)
        operator.uncordon("a")
        operator.wait("life", "live", timeout=PATIENCE)
        with lose_answer(api.SignalRequest), self.assertRaises(muster.Unavailable) as caught:
            operator.signal("life", 18)
        self.assertTrue(caught.exception.outcome_unknown)
        operator.restart("life", all=True)
        eventually(lambda: operator.world("life").attempt == 2)
        operator.stop("life")
        operator.wait("life", "ended", timeout=PATIENCE)
        ended = operator.procs("life", generation=operator.world("life").generation)
        self.assertEqual([(p.machine, p.health) for p in ended], [("a", api.HEALTH_STOPPED)])
        self.assertEqual(operator.run_again("life").condition.status, api.STATUS_STARTING)
        self.assertEqual(len(operator.world("life").labels), 2)
        operator.stop("life")
        operator.wait("life", "ended", timeout=PATIENCE)
        self.assertEqual(operator.delete_world("life").generations, 2)

    def test_close_releases_connections(self):
        before = len(os.listdir("/proc/self/fd"))
        for _ in range(20):
            with muster.Client() as client:
                client.hosts()
        gc.collect()
        eventually(lambda: len(os.listdir("/proc/self/fd")) < before + 10)
        self.assertRaisesRegex(muster.Unavailable, "closed", client.hosts)

    def test_learns_the_servers(self):
        with muster.Client(SERVERS.split(",")[0]) as client:
            client.hosts()
            self.assertCountEqual(client.servers, SERVERS.split(","))

    def test_errors(self):
        reader = token("bob", "reader")
        operator.create_world("one")
        for kind, reason, call in [
            (muster.NotFound, api.REASON_NOT_FOUND, lambda: operator.explain("none")),
            (muster.NotFound, api.REASON_NOT_FOUND, lambda: operator.stop("none")),
            (muster.NotFound, api.REASON_NOT_FOUND, lambda: operator.wait("none")),
            (muster.Refused, api.REASON_CONTRADICTS, lambda: operator.create_world("one", procs=2)),
            (muster.Refused, api.REASON_INVALID, lambda: operator.create_world("a b")),
            (muster.Denied, api.REASON_NOT_ALLOWED, lambda: muster.Client(token=reader).stop("one")),
            (muster.Denied, api.REASON_UNKNOWN_CALLER, muster.Client(SERVERS, token=reader[:30] + "0" * 52).status),
            (muster.Untrusted, None, muster.Client(SERVERS, token="mt1-" + "0" * 78).status),
            (muster.Unavailable, None, lambda: muster.Client("127.0.0.1:1", timeout=0.1).stop("one")),
            (muster.ConfigError, None, lambda: muster.Client(token="mi1-" + reader[4:])),
            (muster.ConfigError, None, lambda: muster.Client("host:no-port")),
            (muster.ConfigError, None, muster.join),
        ]:
            with self.subTest(kind=kind, reason=reason):
                with self.assertRaises(kind) as caught:
                    call()
                self.assertEqual(getattr(caught.exception, "reason", None), reason)
                self.assertFalse(caught.exception.outcome_unknown)
                self.assertNotIn(reader[30:82], str(caught.exception))
