"""Output of etcdctl and raftkvctl without what differs from run to run."""

from __future__ import annotations

import re


def _begun_with(match: re.Match[str]) -> str:
    """Seconds that are left, as they were given: a multiple of ten."""
    return f"{match[1]}{-(-int(match[2]) // 10) * 10}"


class Normal:
    """What differs from run to run gets the number of its first appearance."""

    def __init__(self) -> None:
        self.numbers: dict[int, int] = {}
        self.count = 0

    def text(self, data: bytes) -> str:
        text = data.decode("utf-8", "backslashreplace")
        text = re.sub(r"\b([0-9a-f]{11,16}|[0-9]{17,20})\b", self._number, text)
        text = re.sub(r"[0-9.]+(µs|ms)\b", "TOOK", text)
        text = re.sub(r"[0-9T:.-]{19,}Z", "TIME", text)
        text = re.sub(r"(ttl\":|TTL: )([0-9]+)", _begun_with, text)
        text = re.sub(r"(InUse\" ?: ?|raft(Applied)?Index\": ?)[0-9]+", r"\1N", text)
        text = re.sub(r"(dbSize\": ?|DBSize\" ?: ?)[0-9]+|\b[0-9.]+ [kM]?B\b", r"\1SIZE", text)
        text = re.sub(r"\d+%", "N%", text)
        return re.sub(r" +", " ", re.sub(r"-{3,}|─+", "-", text))

    def _number(self, match: re.Match[str]) -> str:
        # An ID is shown in hexadecimal here and in decimal there. Digits alone may be either.
        word = match.group(0)
        readings = {int(word, 16), int(word, 10 if word.isdigit() else 16)}
        if readings.isdisjoint(self.numbers):
            self.numbers.update(dict.fromkeys(readings, self.count))
            self.count += 1
        return f"ID{next(self.numbers[one] for one in readings if one in self.numbers)}"
