"""The keywords image and mounts, up to the request that they make."""

import json
import os
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

from fake import Server, directory

import muster
from muster import api

DIGEST = "sha256:" + "1" * 64
IMAGE = "127.0.0.1:1/lab/train@" + DIGEST  # a digest needs no registry


class Images(unittest.TestCase):
    def setUp(self) -> None:
        def submit(request: Any, _: Any) -> api.SubmitJobResponse:
            request.ClearField("meta")
            self.server.upserts.append(request)
            return api.SubmitJobResponse(job=request.spec.job, generation=1, changed=True)

        self.server = Server(self, SubmitJob=submit)
        self.client = self.server.client()
        self.dir = Path(directory(self))
        (self.dir / "config.json").write_text(json.dumps({"auths": {"127.0.0.1:1": {"username": "ann", "password": "of the test"}}}))
        patch = mock.patch.dict(os.environ, DOCKER_CONFIG=str(self.dir))
        patch.start()
        self.addCleanup(patch.stop)

    def replace_command(self, script: str) -> None:
        (self.dir / "muster").write_text("#!/bin/sh\n" + script)
        (self.dir / "muster").chmod(0o700)
        os.environ["PATH"] = str(self.dir)

    def test_same_request_as_the_command(self) -> None:
        self.client.submit(image=IMAGE)
        self.assertEqual(["MUSTER_IMAGE_CREDENTIALS"], [v.name for v in self.server.upserts[0].spec.exec.secrets])
        self.assertEqual(self.server.upserts.pop(), self.server.command("submit", "--image", IMAGE))
        self.client.submit(image=Path("stubs"), mounts=Path("data"), array="0-3")
        self.assertEqual(self.server.upserts.pop(), self.server.command("submit", "--image=./stubs", "--mount=data", "--array=0-3"))

    def test_same_request_as_a_file(self) -> None:
        roles = {"entry": {}, "other": {"command": "a", "mount": "/b:/in"}, "bare": {"command": "a", "image": None}}
        job = {"name": "j", "cwd": "/", "image": IMAGE, "mount": ["/a:/in:ro", "/c"], "roles": roles}
        (self.dir / "job.json").write_text(json.dumps(job))
        self.client.submit_job(job)
        self.assertEqual(self.server.upserts.pop(), self.server.command("submit", "-f", str(self.dir / "job.json")))

    def test_open_cluster_gets_no_login(self) -> None:
        self.server.answers["Status"] = lambda *_: api.StatusResponse()
        self.client.create_world("w", image=IMAGE)
        self.assertFalse(self.server.upserts.pop().spec.exec.secrets)
        private = {"name": IMAGE, "digest": DIGEST, "needs_credentials": True, "credentials": "{}"}
        self.replace_command(f"echo '{json.dumps(private)}'")
        self.assertRaisesRegex(muster.Refused, "needs your login", self.client.create_world, "w", image=IMAGE)

    def test_roles_share_one_look_up(self) -> None:
        self.replace_command(f"""echo call >>"$0.log"; echo '{json.dumps({"name": IMAGE, "digest": DIGEST})}'""")
        self.client.submit_job(image=IMAGE, roles={"a": {}, "b": {"mounts": "/data"}})
        self.assertEqual("call\n", (self.dir / "muster.log").read_text())

    def test_again_takes_the_present_login(self) -> None:
        stored = api.WorldSpec(world="w", exec=api.Exec(image=api.Image(name=IMAGE, digest=DIGEST)))
        self.server.answers["View"] = lambda *_: api.ViewResponse(worlds=[api.WorldView(world="w", generation=1, spec=stored)])
        self.client.run_again("w")
        self.assertIn(b"of the test", self.server.upserts.pop().image_logins[0].credentials.value)

    def test_bad_input(self) -> None:
        submit = self.client.submit
        self.assertRaisesRegex(ValueError, "need an image", submit, ["a"], mounts=["/data"])
        self.assertRaisesRegex(ValueError, "image: it is empty", submit, image="")
        self.assertRaisesRegex(ValueError, "is not SOURCE", submit, image=IMAGE, mounts=["/a:b"])
        self.assertRaisesRegex(TypeError, "is a mapping", submit, image=IMAGE, mounts={"/a": "/b"})
        self.assertRaisesRegex(muster.ImageError, "^image .*absent.sif.*no such file", submit, image="./absent.sif")
        os.environ["PATH"] = str(self.dir)
        self.assertRaisesRegex(muster.ConfigError, "cannot run the muster command", submit, image=IMAGE)
        self.replace_command("exit 2")
        self.assertRaisesRegex(muster.ConfigError, "too old", submit, image=IMAGE)
        self.assertEqual([], self.server.upserts)
