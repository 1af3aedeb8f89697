"""A file system that fails, fails though it has done it, or does it after it has failed.

It has HDFS's rules: `rename` replaces nothing, nothing but `make_directories` makes what is
missing.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from functools import partial
from io import BytesIO
from typing import TYPE_CHECKING, Any, BinaryIO

from flowyarn.errors import OutputError

if TYPE_CHECKING:
    from tests.sim.stream import World

#: What a directory has in place of content.
DIRECTORY = None


def parent(path: str) -> str:
    return path.rpartition("/")[0]


def unreliable(method: Callable[..., Any]) -> Callable[..., Any]:
    """Let a call fail now and then; what it was to do may be done all the same, now or later."""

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
    """A file that is there when it is closed."""

    def __init__(self, create: Callable[[bytes], None]) -> None:
        super().__init__()
        self.create = create

    def close(self) -> None:
        if not self.closed:
            data = self.getvalue()
            super().close()
            self.create(data)


class ModelFiles:
    """Implements `checkpoint.store.Files`; `published` is told of every complete checkpoint."""

    def __init__(self, world: World, published: Callable[[str, bytes], None]) -> None:
        self.world = world
        self.published = published
        self.failures = world.rng.choice((0, 0.02, 0.1, 0.2))
        self.tree: dict[str, bytes | None] = {"": DIRECTORY}

    def attempt(self, method: Callable[..., Any], *args: Any) -> None:
        """Do what nobody waits for any more."""
        try:
            method(self, *args)
        except OutputError:
            pass

    def missing(self, path: str) -> None:
        """What a path that has to exist, and does not, comes to."""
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
        self._put(target, self.tree[source])  # which may be refused: then nothing has happened
        del self.tree[source]
        for path in [one for one in self.tree if one.startswith(f"{source}/")]:
            self.tree[target + path[len(source) :]] = self.tree.pop(path)
        if target.endswith("/_metadata") and "/chk-" in target:
            self.published(source, self.tree[target] or b"")

    def move_away(self, path: str, target: str) -> None:
        self.rename(path, target)

    @unreliable
    def remove(self, path: str) -> None:
        for one in [one for one in self.tree if one == path or one.startswith(f"{path}/")]:
            del self.tree[one]

    @unreliable
    def exists(self, path: str) -> bool:
        return path in self.tree

    @unreliable
    def names(self, path: str) -> list[str]:
        return sorted(one.rpartition("/")[2] for one in self.tree if one and parent(one) == path)

    def open(self, path: str) -> BinaryIO:
        return BytesIO(self.read(path))

    def open_new(self, path: str) -> BinaryIO:
        return NewFile(partial(self.create, path))

    @unreliable
    def read(self, path: str) -> bytes:
        content = self.tree.get(path)
        if content is None:
            raise OutputError(f"{path} is no file")
        return content
