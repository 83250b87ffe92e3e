"""Follows reference/sessions.md without an SDK. The argument is the API's descriptor set."""

import os
import queue
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, message_factory, text_format

# The part of google.rpc.Status that the page describes.
STATUS = """name: "status.proto" syntax: "proto3"
message_type { name: "Any"
  field { name: "type_url" number: 1 type: TYPE_STRING } field { name: "value" number: 2 type: TYPE_BYTES } }
message_type { name: "Status" field { name: "details" number: 3 label: LABEL_REPEATED type_name: ".Any" } }"""
FILES = descriptor_pb2.FileDescriptorSet.FromString(Path(sys.argv[1]).read_bytes()).file
TYPES = message_factory.GetMessages([*FILES, text_format.Parse(STATUS, descriptor_pb2.FileDescriptorProto())])
SERVERS = ["127.0.0.1:7380", "127.0.0.1:7381", "127.0.0.1:7382"]


def enum_name(message: Any, field: str) -> str:
    return message.DESCRIPTOR.fields_by_name[field].enum_type.values_by_number[getattr(message, field)].name


def connect(address: str) -> grpc.Channel:
    credentials = grpc.ssl_channel_credentials(Path("ca.pem").read_bytes())
    options = [("grpc.ssl_target_name_override", "muster"), ("grpc.use_local_subchannel_pool", 1)]
    return grpc.secure_channel(address, credentials, options)


def metadata(role: str) -> list[tuple[str, str]]:
    return [("authorization", "Bearer " + Path(f"{role}.token").read_text().strip())]


def call(address: str, service: str, method: str, role: str = "proc", **fields: Any) -> Any:
    request = TYPES[f"muster.v1.{method}Request"](**fields).SerializeToString()
    with connect(address) as channel:
        response = channel.unary_unary(f"/muster.v1.{service}/{method}")(request, metadata=metadata(role))
    return TYPES[f"muster.v1.{method}Response"].FromString(response)


def refusal(error: grpc.RpcError) -> Any:
    status = TYPES["Status"].FromString(dict(error.trailing_metadata())["grpc-status-details-bin"])
    (detail,) = [d for d in status.details if d.type_url.endswith("/muster.v1.Refusal")]
    return TYPES["muster.v1.Refusal"].FromString(detail.value)


def refused(action: Callable[[], Any]) -> str:
    try:
        action()
    except grpc.RpcError as error:
        return enum_name(refusal(error), "reason")
    raise AssertionError("the server accepted the request")


class Member:
    def __init__(self, rank: int, **previous: int) -> None:
        self.nonce = os.urandom(16)
        request = {"world": "pair", "rank": rank, "key": f"key-{rank}", "nonce": self.nonce, **previous}
        try:
            self.joined = call(LEADER, "MemberService", "Join", **request)
        except grpc.RpcError as error:
            stale = refusal(error)
            assert enum_name(stale, "reason") == "REASON_STALE", stale
            self.joined = call(LEADER, "MemberService", "Join", issued=stale.number, **request)
        self.proc = self.joined.proc

    def open(self, address: str) -> "Member":
        self.seq = 0
        self.requests: queue.Queue[bytes | None] = queue.Queue()
        self.channel = connect(address)
        session = self.channel.stream_stream("/muster.v1.MemberService/Session")
        self.responses = session(iter(self.requests.get, None), metadata=metadata("proc"))
        member = {"proc": self.proc, "nonce": self.nonce, "highest_order": self.joined.highest_order}
        self.send(hello={"epoch": self.joined.epoch, "members": [member]})
        return self

    def send(self, **body: Any) -> None:
        self.requests.put(TYPES["muster.v1.SessionRequest"](**body).SerializeToString())

    def receive(self, body: str) -> Any:
        for data in self.responses:
            response = TYPES["muster.v1.SessionResponse"].FromString(data)
            if response.WhichOneof("body") == body:
                return getattr(response, body)
        raise AssertionError(f"the session ended without {body}")

    def report(self, **fields: Any) -> None:
        self.seq += 1
        self.send(report={"seq": self.seq, **fields})
        assert self.receive("acked_seq") == self.seq

    def heartbeat(self, world: str = "pair") -> None:
        self.report(alive=[{"world": world, "runs": bytes([self.proc.rank, 1])}])

    def verdict(self) -> str:
        return enum_name(self.receive("verdicts").verdicts[0], "kind")


# Steps 1 and 2: find the leader, and join.
LEADER = call(SERVERS[0], "ClusterService", "FindLeader").leader.address
assert "REASON_NOT_ALLOWED" == refused(
    lambda: call(LEADER, "MemberService", "Join", role="reader", world="pair", key="key", nonce=os.urandom(16))
)
first = Member(0)

# Step 3: open the session.
follower = next(address for address in SERVERS if address != LEADER)
assert first.open(follower).receive("redirect").address == LEADER
assert sorted(first.open(LEADER).receive("welcome").servers) == SERVERS

# Step 4: send reports.
assert refused(lambda: first.heartbeat(world="")) == "REASON_INVALID"
first.open(LEADER).receive("welcome")
first.heartbeat()
first.report(reports=[{"proc": first.proc, "failed_actors": [{"actor": "counter", "cause": "overflow"}]}])
first.report(reports=[{"proc": first.proc, "recovered_actors": [{"actor": "counter"}]}])

# Steps 6 and 7: stay silent until the lease expires, and return on a new connection.
assert first.verdict() == "KIND_EXPIRED"
first.channel.close()
assert first.open(LEADER).verdict() == "KIND_EXPIRED"
first = Member(0, generation=first.joined.generation, epoch=first.joined.epoch)
first.open(LEADER).heartbeat()

# Messages between members.
second = Member(1)
second.open(LEADER).heartbeat()
ends = {"from": {"proc": first.proc, "actor": "a"}, "to": {"proc": second.proc, "actor": "b"}}
first.send(post={"stream": 7, "seq": 1, "payload": b"ping", **ends})
assert second.receive("post").payload == b"ping"
second.send(receipt={"from": first.proc, "by": second.proc, "stream": 7, "seq": 1, "delivery": "DELIVERY_DELIVERED"})
assert enum_name(first.receive("receipt"), "delivery") == "DELIVERY_DELIVERED"

# Step 8: finish.
second.report(reports=[{"proc": second.proc, "health": "HEALTH_COMPLETED"}])

# Step 5: follow an order.
first.heartbeat()
stop = subprocess.Popen(["./muster", "world", "stop", "pair", "--wait"])
order = first.receive("order")
first.send(confirm={"proc": first.proc, "highest_order": order.id})
first.send(stop_result={"proc": first.proc, "operation": order.stop.operation})
assert first.verdict() == "KIND_ENDED"
assert stop.wait() == 0
