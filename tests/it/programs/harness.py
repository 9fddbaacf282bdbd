"""What the Python programs share. A file of them is run with the port of a server and, optionally, the programs to run."""

import asyncio
import faulthandler
import inspect
import os
import sys
import time
import traceback

PORT = int(sys.argv[1])
URL = f"redis://127.0.0.1:{PORT}"
# Seconds after which a program counts as hanging.
PATIENCE = 120


def wait_for(what):
    """Calls `what` until it returns something true, and returns that."""
    while not (found := what()):
        time.sleep(0.05)
    return found


def run(names):
    """Runs each function of the main file, then ends the process with all its worker threads."""
    own = [name for name, value in names.items() if inspect.isfunction(value) and value.__module__ == "__main__"]
    for name in sys.argv[2:] or own:
        faulthandler.dump_traceback_later(PATIENCE, exit=True)
        try:
            if inspect.iscoroutine(result := names[name]()):
                asyncio.run(result)
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        print(name, "works", flush=True)
    print("all good", flush=True)
    os._exit(0)
