"""The parts of a submitter's surroundings that travel with a job."""

import hashlib
import os
import unittest
from unittest import mock

from fake import Server, directory
from harness import PATIENCE, operator
from test_submit import inside


class Submitter(unittest.TestCase):
    def test_ulimits_follow_export(self) -> None:
        for export, is_sent in ("ALL", True), ("PATH", True), ("none", False):
            with self.subTest(export=export):
                server = Server(self)
                server.client().submit(["true"], export=export)
                request = server.upserts.pop()
                self.assertEqual(is_sent, request.spec.HasField("ulimits"))
                self.assertEqual(request, server.command("submit", "--export", export, "--", "true"))

    def test_umask_reaches_an_array(self) -> None:
        self.addCleanup(os.umask, os.umask(0o067))
        self.assertEqual(0, operator.submit(["sh", "-c", "test $(umask) = 0067"], array=[0]).wait(PATIENCE))

    def test_variables_of_a_rank_stay_behind(self) -> None:
        server = Server(self)
        variables = {
            "MUSTER_CHOSEN": ",".join(hashlib.sha256(pair).hexdigest()[:12] for pair in (b"A=stays", b"B=stays")),
            "A": "stays",
            "B": "own",
            "PMIX_RANK": "stays",
            "OMPI_MCA_ess": "stays",
            "OMPI_FILE_LOCATION": "stays",
            "PMIX_MCA_gds": "own",
            "HFI_NO_BACKTRACE": "1",
            "OMPI_MCA_plm_rsh_agent": "stays mpirun launch",
            "OMPI_MCA_ras": "stays",
            "PYTHONPATH": "/proc/self/fd/62:own",
        }
        with mock.patch.dict(os.environ, variables):
            server.client().submit(["true"])
            request = server.upserts.pop()
            self.assertEqual(request, server.command("submit", "--", "true"))
        sent = [pair for pair in os.fsdecode(request.spec.environment.variables).split("\0") if pair.partition("=")[0] in variables]
        self.assertEqual(["B=own", "PMIX_MCA_gds=own", "PYTHONPATH=own"], sent)

    def test_parent_of_a_link(self) -> None:
        server, top = Server(self), directory(self)
        client = server.client()
        for path in "/shared/src/sub", "/shared/data", "/data", "/beside":
            os.makedirs(top + path)
        os.symlink("shared/src", top + "/project")
        cases = {"../data": "/shared/data", "sub/../../later": "/shared/later", "sub/..": "/project", "../beside": "/beside"}
        with inside(top + "/project"):
            for cwd, want in cases.items():
                client.submit(["true"], cwd=cwd)
                self.assertEqual(top + want, server.upserts.pop().spec.exec.working_directory)
