"""Writes what a program can see of its start, and then waits for a signal."""

import json
import multiprocessing
import os
import signal
import sys
import traceback

were_imported = [name for name in ("early", "late", "mine", "probed") if name in sys.modules]
os.environ["SETTING"] = "set by the program"


def in_worker(queue):
    queue.put([__name__, os.environ["MUSTER_ATTEMPT"]])


def main():
    import importlib.util

    import early
    import mine

    first_variables = dict(os.environ)
    importlib.util.find_spec("probed")
    seen = {
        "argv": sys.argv,
        "command": open("/proc/self/cmdline").read(),
        "path": sys.path,
        "main": [sorted(globals()), __file__, __spec__ and __spec__.name, type(__loader__).__name__],
        "stack": [frame.name for frame in traceback.extract_stack()],
        "signals": [str(signal.getsignal(s)) for s in (signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)],
        "blocked": list(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
        "files": sorted(os.listdir("/proc/self/fd")),
        "priority": [os.nice(0), open("/proc/self/oom_score_adj").read()],
        "library": [early.SETTING, os.environ["FROM_LIBRARY"], mine.__name__, sys.customized],
        "names": sorted(first_variables.keys()),
        "search": os.environ["PYTHONPATH"],
    }
    workers = {}
    for method in "fork", "spawn":
        context = multiprocessing.get_context(method)
        queue = context.SimpleQueue()
        context.Process(target=in_worker, args=(queue,)).start()
        workers[method] = queue.get()
    importlib.import_module("late")
    signal.signal(signal.SIGUSR1, lambda *_: sys.exit(17))
    with open(os.environ["MUSTER_PROGRESS"], "w") as file:
        file.write("1")
    print(json.dumps({"Same": seen, "Imported": were_imported, "Workers": workers, "Variables": first_variables, "Pid": os.getpid()}))
    while True:
        signal.pause()


if __name__ == "__main__":
    main()
