"""A server on loopback that records requests, for answers that a real cluster gives only by chance."""

import os
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from google.protobuf.any_pb2 import Any as Detail

import muster
from muster import api


class Server(grpc.GenericRpcHandler):
    """It ends with its test. answers has a function for each method; the default answer is empty."""

    def __init__(self, test: unittest.TestCase, **answers: Callable[[Any, Any], Any]) -> None:
        self.test = test
        self.upserts: list[api.UpsertWorldRequest] = []
        self.answers = {
            "FindLeader": lambda *_: api.FindLeaderResponse(machine_version=8),
            "Status": lambda *_: api.StatusResponse(nodes=[api.NodeStatus(security=api.Security(secured=True))]),
            "View": lambda *_: api.ViewResponse(number=1),
            "FindJob": lambda request, _: api.FindJobResponse(job=api.JobSummary(job=request.name)),
            "UpsertWorld": self.upsert,
            **answers,
        }
        server = grpc.server(ThreadPoolExecutor(4), [self])
        self.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        test.addCleanup(server.stop, None)

    def service(self, details: Any) -> Any:
        name = details.method.rpartition("/")[2]
        request, response = getattr(api, name + "Request"), getattr(api, name + "Response")
        handler = grpc.stream_unary_rpc_method_handler if name == "UploadArchive" else grpc.unary_unary_rpc_method_handler
        return handler(self.answers.get(name, lambda *_: response()), request.FromString, response.SerializeToString)

    def upsert(self, request: api.UpsertWorldRequest, _: Any) -> api.UpsertWorldResponse:
        request.ClearField("meta")
        self.upserts.append(request)
        return api.UpsertWorldResponse(world=request.spec.world, generation=1, changed=True)

    def client(self, *others: "Server", timeout: float = 30) -> muster.Client:
        client = muster.Client([self.address, *(other.address for other in others)], insecure=True, timeout=timeout)
        self.test.addCleanup(client.close)
        return client

    def command(self, *args: str) -> api.UpsertWorldRequest:
        """Return the request that a command sends, without the fields that only the command sets."""
        command = [os.environ["TEST_MUSTER"], "--servers", self.address, "--insecure", *args]
        done = subprocess.run(command, capture_output=True, text=True)
        self.test.assertEqual(0, done.returncode, done.stderr)
        request = self.upserts.pop()
        request.ClearField("number_if_taken")
        if isinstance(request, api.SubmitJobRequest):
            request.ClearField("keep_job_restart")  # no server reads it
        return request


def directory(test: unittest.TestCase) -> str:
    made = tempfile.TemporaryDirectory()
    test.addCleanup(made.cleanup)
    return os.path.realpath(made.name)


def refuse(context: Any, code: grpc.StatusCode, reason: int) -> None:
    """End a call with a refusal, as a real server encodes it."""
    detail = Detail()
    detail.Pack(api.Refusal(reason=reason))
    context.set_trailing_metadata([("grpc-status-details-bin", api._Status(details=[detail.SerializeToString()]).SerializeToString())])
    context.abort(code, api.Reason.Name(reason))
