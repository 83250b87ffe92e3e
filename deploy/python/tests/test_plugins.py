"""The needs of the plugins, as far as they show without submitit and Hydra. Long tests use the real ones."""

import os
import runpy
import sys
import unittest
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import muster

SOURCE = Path(__file__).parents[1]


class Plugins(unittest.TestCase):
    def test_checkout_has_an_entry_point_of_the_wheel(self):
        (entry,) = metadata.Distribution.at(SOURCE / "muster_checkout.dist-info").entry_points
        self.assertIn(f'{entry.name} = "{entry.value}"', (SOURCE / "pyproject.toml").read_text())

    def test_export_selects_among_the_gpus_of_the_job(self):
        class Helper:
            local_rank = 1
            export = original = mock.Mock()

        with mock.patch.dict(sys.modules, {"submitit.helpers": SimpleNamespace(TorchDistributedEnvironment=Helper)}):
            runpy.run_module("muster._submitit_torch")["adapt_export"]()
        for listed, selects, left in ("6,7", True, "7"), ("6,7", False, "6,7"), ("7", True, "7"), ("", True, ""):
            with self.subTest(listed), mock.patch.dict(os.environ, CUDA_VISIBLE_DEVICES=listed, HIP_VISIBLE_DEVICES=listed):
                helper = Helper()
                self.assertIs(helper.export(set_cuda_visible_devices=selects), helper)
                self.assertEqual((os.environ["CUDA_VISIBLE_DEVICES"], os.environ["HIP_VISIBLE_DEVICES"]), (left, left))
                Helper.original.assert_called_with(helper, set_cuda_visible_devices=False, overwrite=True)

    @mock.patch.dict(os.environ, MUSTER_RANK="1", MUSTER_WORLD_SIZE="2", WORLD_SIZE="16")
    def test_position_without_torchrun(self):
        self.assertEqual((muster.rank(), muster.world_size()), (1, 2))
