"""A simulated file system whose failed operations may still take effect, even later.

As in HDFS, `rename` never overwrites, and only `make_directories` creates missing parents.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from functools import partial
from io import BytesIO
from typing import TYPE_CHECKING, Any, BinaryIO

from flowyarn.errors import OutputError

if TYPE_CHECKING:
    from tests.sim.stream import World

#: The content value that marks a directory.
DIRECTORY = None


def parent(path: str) -> str:
    return path.rpartition("/")[0]


def unreliable(method: Callable[..., Any]) -> Callable[..., Any]:
    """Make a method fail at random. A failed call may still take effect, immediately or later."""

    @functools.wraps(method)
    def call(self: ModelFiles, *args: Any) -> Any:
        rng = self.world.rng
        if self.world.faulty() and rng.random() < self.failures:
            fate = rng.choice(("not done", "done", "done later", "done later"))
            if fate == "done":
                self.attempt(method, *args)
            elif fate == "done later":
                self.world.later(rng.randrange(1, 100), self.attempt, method, *args)
            raise OutputError(f"{method.__name__} {args[0]}: no answer")
        return method(self, *args)

    return call


class NewFile(BytesIO):
    """A file that is created only when it is closed."""

    def __init__(self, create: Callable[[bytes], None]) -> None:
        super().__init__()
        self.create = create

    def close(self) -> None:
        if not self.closed:
            data = self.getvalue()
            super().close()
            self.create(data)


class ModelFiles:
    """An in-memory `checkpoint.store.Files` that calls `published` for each completed
    checkpoint.
    """

    def __init__(self, world: World, published: Callable[[str, bytes], None]) -> None:
        self.world = world
        self.published = published
        self.failures = world.rng.choice((0, 0.02, 0.1, 0.2))
        self.tree: dict[str, bytes | None] = {"": DIRECTORY}

    def attempt(self, method: Callable[..., Any], *args: Any) -> None:
        """Run an operation that was reported as failed, ignoring `OutputError`."""
        try:
            method(self, *args)
        except OutputError:
            pass

    def missing(self, path: str) -> None:
        """Raise the error for a required path that does not exist."""
        raise OutputError(f"{path} does not exist")

    def _put(self, path: str, content: bytes | None) -> None:
        if path in self.tree:
            raise OutputError(f"{path} exists")
        if parent(path) not in self.tree:
            self.missing(parent(path))
        self.tree[path] = content

    @unreliable
    def make_directory(self, path: str) -> None:
        self._put(path, DIRECTORY)

    @unreliable
    def make_directories(self, path: str, mode: int | None = None) -> None:
        while path not in self.tree:
            self.tree[path] = DIRECTORY
            path = parent(path)

    @unreliable
    def create(self, path: str, data: bytes) -> None:
        self._put(path, data)

    @unreliable
    def rename(self, source: str, target: str) -> None:
        if source not in self.tree:
            raise OutputError(f"{source} does not exist")
        self._put(target, self.tree[source])  # If this call fails, nothing has changed.
        del self.tree[source]
        for path in [entry for entry in self.tree if entry.startswith(f"{source}/")]:
            self.tree[target + path[len(source) :]] = self.tree.pop(path)
        if target.endswith("/_metadata") and "/chk-" in target:
            self.published(source, self.tree[target] or b"")

    def move_away(self, path: str, target: str) -> None:
        self.rename(path, target)

    @unreliable
    def remove(self, path: str) -> None:
        for entry in [
            entry for entry in self.tree if entry == path or entry.startswith(f"{path}/")
        ]:
            del self.tree[entry]

    @unreliable
    def exists(self, path: str) -> bool:
        return path in self.tree

    @unreliable
    def names(self, path: str) -> list[str]:
        return sorted(
            entry.rpartition("/")[2] for entry in self.tree if entry and parent(entry) == path
        )

    def open(self, path: str) -> BinaryIO:
        return BytesIO(self.read(path))

    def chunks(self, path: str) -> Iterator[bytes]:
        yield self.read(path)

    def open_new(self, path: str) -> BinaryIO:
        return NewFile(partial(self.create, path))

    @unreliable
    def read(self, path: str) -> bytes:
        content = self.tree.get(path)
        if content is None:
            raise OutputError(f"{path} is not a file")
        return content
