"""The modules of the package import each other in no circle, not even for annotations or inside a function."""

import ast
import graphlib
import unittest
from pathlib import Path


def siblings(source):
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and node.level == 1:
            found |= {node.module} if node.module else {name.name for name in node.names}
    return found


def order(sources):
    return list(graphlib.TopologicalSorter({name: siblings(source) for name, source in sources.items()}).static_order())


class Imports(unittest.TestCase):
    def setUp(self):
        self.sources = {path.stem: path.read_text(encoding="utf-8") for path in Path(__file__).parents[1].glob("muster/*.py")}

    def test_no_circle(self):
        self.assertCountEqual(order(self.sources), self.sources)

    def test_planted_circles(self):
        for planted in "if TYPE_CHECKING:\n    from ._client import Client", "def late():\n    from . import _client":
            with self.subTest(planted), self.assertRaises(graphlib.CycleError):
                order(self.sources | {"_job": planted})
