"""The charm's replay: ``python -m raftkvctl.offline.piped_replay SNAPSHOT NEW [--compact]``.

The segments come on standard input (``kvclient.archive.stream``). The result is one JSON object, with
`revision` and `is_unchecked`, or with `error` and `lacks_room`.
"""

import errno
import json
import sys
from pathlib import Path

from kvclient.archive.stream import StreamedChanges, read_parts
from raftkvctl.offline.restore import replay
from raftkvctl.options import UsageError


def run(source: str, target: str, *flags: str) -> dict[str, object]:
    changes = StreamedChanges(read_parts(sys.stdin.buffer))
    try:
        replay(Path(source), Path(target), changes, compacts="--compact" in flags)
    except UsageError as error:
        return {"error": str(error), "lacks_room": False}
    except OSError as error:
        return {"error": str(error), "lacks_room": error.errno in (errno.EFBIG, errno.ENOSPC)}
    return {"revision": changes.revision, "is_unchecked": changes.is_unchecked}


if __name__ == "__main__":
    print(json.dumps(run(*sys.argv[1:])))
