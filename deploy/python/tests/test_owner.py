"""A client inside a job uses the login of the job's owner, and no other."""

import os
import tempfile
import unittest
import warnings
from pathlib import Path
from unittest import mock

from harness import PATIENCE, SERVERS, cli, eventually, token

import muster

FOREIGN = "mt1-" + "0" * 78 + "@" + SERVERS


class InsideJob(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enter(tempfile.TemporaryDirectory()))
        (self.home / "muster").mkdir()
        self.logins = self.home / "muster/logins"
        self.own, self.colleagues = token("nb-owner", "operator"), token("nb-colleague", "operator")
        script = "echo $MUSTER_TOKEN >new; mv new pass; exec sleep 600"
        with muster.Client(token=self.own) as outside:
            self.name = outside.submit(["sh", "-c", script], name="nb-%j", cwd=self.home).name
        self.addCleanup(cli, "cancel", self.name)
        eventually((self.home / "pass").exists)
        self.rank_pass = (self.home / "pass").read_text().strip()
        variables = {"MUSTER_TOKEN": self.rank_pass, "MUSTER_WORLD": self.name, "MUSTER_SERVERS": SERVERS}
        self.enter(mock.patch.dict(os.environ, variables, XDG_CONFIG_HOME=str(self.home)))
        self.enter(warnings.catch_warnings())
        warnings.simplefilter("error", RuntimeWarning)
        self.client = self.enter(muster.Client())

    def enter(self, context):
        self.addCleanup(context.__exit__, None, None, None)
        return context.__enter__()

    def test_with_the_owners_login(self) -> None:
        self.logins.write_text("\n".join([self.own, self.colleagues, FOREIGN]))
        (project := self.home / "project").mkdir()
        (project / "run").write_text("echo $MUSTER_TOKEN")
        events = self.client.watch(name := self.name + "-child")
        child = self.client.submit(["sh", "run"], name=name, upload=project)
        self.assertEqual(child.wait(PATIENCE), 0)
        self.assertEqual(child.view().owner, "nb-owner")
        self.assertNotIn(self.rank_pass, [str(line) for line in child.logs()])
        self.assertIn(child.name, [job.job for job in self.client.list_jobs()])
        self.assertEqual(next(events).world, child.name)
        self.assertTrue(self.client.submit(["true"], after_any=self.name).cancel())
        self.assertEqual(self.client.call(muster.api.WhoAmIRequest()).name, f"rank 0 of {self.name}")
        with muster.Client(token=self.rank_pass) as chosen, self.assertRaises(muster.Denied):
            chosen.hosts()

    def test_without_it(self) -> None:
        self.logins.write_text(self.colleagues)
        for upload in None, self.home / "muster":
            with self.assertRaisesRegex(muster.Denied, "no valid login of the job's owner nb-owner; set MUSTER_TOKEN_FILE"):
                self.client.submit(["true"], upload=upload)
        with self.assertWarnsRegex(RuntimeWarning, "only what the pass"):
            self.assertEqual([job.job for job in self.client.list_jobs("*")], [self.name])
        self.assertEqual(self.client.world(self.name).owner, "nb-owner")

        (copy := self.home / "copy").write_text(self.own)
        with mock.patch.dict(os.environ, MUSTER_TOKEN_FILE=str(copy)), muster.Client() as remedied:
            remedied.hosts()

        # The same client follows a login that comes, ends and is renewed.
        self.logins.write_text(self.own)
        self.client.hosts()
        cli("access", "revoke", "nb-owner")
        for _ in range(2):
            self.assertRaisesRegex(muster.Denied, "revoked", self.client.hosts)
        self.logins.write_text(token("nb-owner", "operator"))
        self.client.hosts()
