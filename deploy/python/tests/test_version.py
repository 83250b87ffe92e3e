"""Servers whose rules are older than a request needs."""

import unittest
from unittest import mock

import grpc
from fake import Server, refuse
from harness import operator

import muster
from muster import _version, api
from muster._transport import Connection

NEEDS = api.WorldSpec(needs=["fencing"])


def cluster(test: unittest.TestCase, rules: int, *binaries: int, leads: bool = True) -> Server:
    """Return the server n1 of a cluster whose nodes have binaries of some versions."""
    nodes = [api.NodeStatus(name=f"n{i + 1}", machine_version=v, term_published=leads and i == 0) for i, v in enumerate(binaries)]
    leader = api.LeaderHint(node="n1") if leads else None
    state = api.StateStatus(machine_version=rules)
    return Server(
        test,
        FindLeader=lambda *_: api.FindLeaderResponse(leader=leader, machine_version=rules),
        Status=lambda request, _: api.StatusResponse(leader=leader, state=state, nodes=nodes[:1] if request.local else nodes),
    )


class Versions(unittest.TestCase):
    def test_new_cluster(self):
        operator.create_world("needs", spec=NEEDS)
        self.assertEqual(["fencing"], list(operator.world("needs").spec.needs))

    def test_signal_to(self) -> None:
        spec = api.WorldSpec(exec=api.Exec(signal_to=api.Exec.SIGNAL_TO_GROUP))
        operator.create_world("signal-to", ["true"], on={"no": "host"}, spec=spec)
        self.addCleanup(operator.stop, "signal-to")
        self.assertEqual(api.Exec(program="true", signal_to=api.Exec.SIGNAL_TO_GROUP), operator.world("signal-to").spec.exec)

    def test_older_cluster(self) -> None:
        for server, remedy in (
            (cluster(self, 6, 6), "version 6; upgrade n1 to v1.6.0, then activate the new rules by restarting"),
            (cluster(self, 6, 7, 7, 7), "version 6; activate the new rules with 'muster cluster transfer-leader'"),
            (cluster(self, 0, 1, 1, 0, leads=False), "; start n3, then upgrade n1, n2 to v1.6.0, then activate"),
        ):
            with self.subTest(remedy=remedy):
                client = server.client()
                with self.assertRaisesRegex(muster.Refused, "the cluster is too old: .*" + remedy) as refused:
                    client.create_world("w")
                self.assertEqual(api.REASON_UNSUPPORTED, refused.exception.reason)
                self.assertEqual([], server.upserts)
                self.assertEqual("n1", client.status().nodes[0].name)

    def test_starting_server_is_not_too_old(self) -> None:
        for refuses_status in False, True:
            server = cluster(self, 0, 7, leads=False)
            reports = iter([0, 0, 7])
            server.answers["FindLeader"] = lambda *_, reports=reports: api.FindLeaderResponse(machine_version=next(reports))
            if refuses_status:
                server.answers["Status"] = lambda _, context: refuse(context, grpc.StatusCode.PERMISSION_DENIED, api.REASON_NOT_ALLOWED)
            client = server.client()
            client.create_world("w")
            client.create_world("w", spec=NEEDS)  # a fourth FindLeader would fail
            self.assertEqual(2, len(server.upserts))

    def test_new_server_explains_itself(self) -> None:
        server = cluster(self, 3, 8, 6)
        server.answers["UpsertWorld"] = lambda _, context: refuse(context, grpc.StatusCode.FAILED_PRECONDITION, api.REASON_CONTRADICTS)
        self.assertRaisesRegex(muster.Refused, "REASON_CONTRADICTS", server.client().create_world, "w", spec=NEEDS)

    def test_new_field_awaits_its_rules(self) -> None:
        server = cluster(self, 7, 8, 7)
        client = server.client()
        refusal = "the field newest requires rules of version 8, and the cluster follows version 7; upgrade n2, then activate"
        client.create_world("w")
        with mock.patch.object(_version, "_versions", lambda *_: iter([(8, "newest")])):
            self.assertRaisesRegex(muster.Refused, refusal, client.create_world, "w")
        self.assertEqual(1, len(server.upserts))

    def test_version_is_sent(self):
        # The call retries, since an earlier test may have restarted a server.
        with mock.patch.object(Connection, "call", autospec=True, side_effect=Connection.call) as call:
            found = operator._transport.call(api.FindLeaderRequest(), 30)
        connection = call.call_args.args[0]
        self.assertIn(("muster-version", str(found.machine_version)), connection._metadata())
