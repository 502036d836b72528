"""Real threads in simulated time: one runs at a time, and a seed decides which.

Whatever happens "soon" may be held instead, for a while or until somebody releases it. So a thread,
a request or an entry can hang at any step, and go on at any step of another one.
"""

from __future__ import annotations

import heapq
import math
import queue
import random
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

HOLDS_S = (0.3, 3.0, 12.0, 40.0)
"""Less and more than the times after which calls, switches and primaries give up."""


class KilledError(BaseException):
    """The process of this thread has ended."""


@dataclass
class Step:
    """What happens at a time; ``run`` is None once it has."""

    at_s: float
    run: Callable[[], object] | None


class Task:
    """A thread that runs only while the scheduler waits for it."""

    def __init__(self, name: str, run: Callable[[], object], pace_s: float = 0.0) -> None:
        self.name = name
        self.pace_s = pace_s
        """What a step of it takes on average."""
        self.hold_share = 0.0
        """Of its steps, beside what hangs anyway."""
        self.is_killed = self.is_done = False
        self.error: BaseException | None = None
        self.is_ready: Callable[[], object] = lambda: False
        self.deadline_s = math.inf
        self._turn, self._back = threading.Lock(), threading.Lock()
        self._turn.acquire()
        self._back.acquire()
        threading.Thread(target=self._run, args=(run,), daemon=True).start()

    def _run(self, run: Callable[[], object]) -> None:
        self._turn.acquire()
        try:
            if not self.is_killed:
                run()
        except KilledError:
            pass
        except BaseException as error:  # noqa: BLE001 - raised where it was resumed
            self.error = error
        self.is_done = True
        self._back.release()

    def resume(self) -> None:
        self._turn.release()
        self._back.acquire()

    def pause(self) -> None:
        if not self.is_killed:
            self._back.release()
            self._turn.acquire()
        if self.is_killed:
            raise KilledError


class Scheduler:
    """Also stands for the module ``time``."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.now_s = 1000.0
        self.hold_share = 0.0
        """Of the steps that hang."""
        self.hurries_count = 0
        self.task: Task | None = None
        """The one that runs."""
        self.after_turn: Callable[[Task], None] = lambda _: None
        self._steps: list[tuple[float, int, Step]] = []
        self._held: list[Step] = []
        self._order = count()
        self._tasks: list[Task] = []
        self._waiting: list[Task] = []

    def later(self, delay_s: float, run: Callable[[], object]) -> Step:
        step = Step(self.now_s + delay_s, run)
        heapq.heappush(self._steps, (step.at_s, next(self._order), step))
        return step

    def soon(
        self, run: Callable[[], object], pace_s: float = 0.002, hold_share: float = 0
    ) -> None:
        if self.chance.random() < max(self.hold_share, hold_share):
            self._held.append(self.later(self.chance.choice(HOLDS_S), run))
        else:
            self.later(self.chance.expovariate(1 / pace_s), run)

    def release(self) -> bool:
        """Let one step go on that hangs; whether there was any."""
        self._held = [step for step in self._held if step.run is not None]
        if not self._held:
            return False
        step = self._held.pop(self.chance.randrange(len(self._held)))
        run, step.run = step.run, None
        assert run is not None
        self.later(0, run)
        return True

    def hurry(self) -> None:
        """End the pauses between looks: a look seldom meets a promotion otherwise."""
        self.hurries_count += 1

    def spawn(self, name: str, run: Callable[[], object]) -> Task:
        task = Task(name, run, self.chance.choice([0.0001, 0.002, 0.02]))
        self._tasks.append(task)
        self.soon(partial(self._resume, task))
        return task

    def kill(self, task: Task) -> None:
        task.is_killed = True
        self._resume(task)

    def close(self) -> None:
        """Leave no thread behind."""
        for task in self._tasks:
            task.is_killed = True
            if not task.is_done:
                task.resume()

    def _resume(self, task: Task) -> None:
        if task.is_done:
            return
        self.task = task
        task.resume()
        self.task = None
        if task.error is not None:
            raise task.error
        if not task.is_killed:
            self.after_turn(task)

    def run(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> None:
        end_s = self.now_s + seconds
        while self._steps and self._steps[0][0] <= end_s:
            step = heapq.heappop(self._steps)[2]
            run, step.run = step.run, None
            if run is None:
                continue
            self.now_s = step.at_s
            run()
            for task in [one for one in self._waiting if one.is_ready() or self._is_late(one)]:
                self._waiting.remove(task)
                self.soon(partial(self._resume, task), task.pace_s, task.hold_share)
            if is_over():
                return
        self.now_s = end_s

    def _is_late(self, task: Task) -> bool:
        return self.now_s >= task.deadline_s

    def wait(self, is_ready: Callable[[], object], timeout_s: float | None = None) -> bool:
        """From a task: others go on, even if it is ready at once."""
        task = self.task
        assert task is not None
        task.is_ready, task.deadline_s = is_ready, math.inf
        if timeout_s is not None:
            task.deadline_s = self.later(timeout_s, lambda: None).at_s
        while True:
            self._waiting.append(task)
            task.pause()
            if is_ready() or self._is_late(task):
                return bool(is_ready())

    def monotonic(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        """A wait that lasts is polled less often than in earnest."""
        self.wait(lambda: False, max(seconds, 0.05))


class Mailbox:
    """``queue.SimpleQueue``."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._items: deque[Any] = deque()
        self.put = self._items.append

    def get(self, timeout: float) -> Any:
        if not self._scheduler.wait(lambda: self._items, timeout):
            raise queue.Empty
        return self._items.popleft()


class Semaphore:
    """``threading.Semaphore``, and ``threading.Lock``."""

    def __init__(self, scheduler: Scheduler, value: int = 1) -> None:
        self._scheduler = scheduler
        self._value = value

    def acquire(self, timeout: float | None = None) -> bool:
        is_free = self._value > 0 or self._scheduler.wait(lambda: self._value, timeout)
        self._value -= is_free
        return is_free

    def release(self) -> None:
        self._value += 1

    def __enter__(self) -> None:
        self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()


class Event:
    """``threading.Event``."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._is_set = False

    def set(self) -> None:
        self._is_set = True

    def is_set(self) -> bool:
        return self._is_set

    def wait(self, timeout: float) -> bool:
        """The time may be over early: see ``Scheduler.hurry``."""
        scheduler, before = self._scheduler, self._scheduler.hurries_count
        scheduler.wait(lambda: self._is_set or scheduler.hurries_count != before, timeout)
        return self._is_set
