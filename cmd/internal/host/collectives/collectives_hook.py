"""The sitecustomize of a Python program with --watch-collectives.

It runs in each Python of the job, so it imports nothing, and uses no recent syntax.
"""

import os
import sys

ARCHIVE = os.path.dirname(__file__)
# Each process group is created by this function of this module.
MODULE, CREATE = "torch.distributed.distributed_c10d", "_new_process_group_helper"


def watch(c10d: object) -> None:
    """Start the thread of this process, unless it runs."""
    for name in "collectives_recorder", "collectives_pace", "collectives_position", "collectives_reporter":
        if name not in sys.modules:
            module = type(sys)(name)
            exec(globals()["__loader__"].get_code(name), vars(module))
            sys.modules[name] = module
    sys.modules["collectives_reporter"].start(c10d)


class Lookout:
    """A finder that finds nothing. PyTorch imports many modules after MODULE, so it can wrap CREATE in time."""

    is_done = False

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        c10d = sys.modules.get(MODULE)
        if self.is_done or not hasattr(c10d, CREATE):
            return
        self.is_done = True
        create = getattr(c10d, CREATE)

        def create_watched(*args: object, **keywords: object) -> object:
            try:
                watch(c10d)
            except Exception:
                pass  # the program runs unwatched, and its host reports that
            return create(*args, **keywords)

        vars(create_watched)["__wrapped__"] = create
        setattr(c10d, CREATE, create_watched)


def customize() -> None:
    """Run the sitecustomize that this one has displaced. PYTHONPATH stays, for the program's workers."""
    sys.path[:] = [path for path in sys.path if path != ARCHIVE]
    this = sys.modules.pop(__name__)
    sys.modules["site"].execsitecustomize()
    sys.modules.setdefault(__name__, this)  # the import that runs this file expects one


sys.meta_path.insert(0, Lookout())
customize()
